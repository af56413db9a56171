/** Prevents a delegated stack from exhausting the cluster's resources. Each `deployer` here is its account. */
import { MountType, Service, TaskState, UpdateState } from '../../../proto/gen/objects.ts'
import type { Config, Secret, ServiceSpec, Task } from '../../../proto/gen/objects.ts'
import { MAX_CONCURRENT_RUNS, LOG_ROTATION } from '../base/cluster-defaults.ts'
import { ownerOf, STACK_LABEL } from '../base/stack-labels.ts'
import { MAX_MOUNTED_VOLUMES } from '../volumes/volume-limits.ts'
import { sizeBytes } from '../base/units.ts'
import { hasRunEnded } from '../service-spec/runs.ts'
import { refusal } from './refusals.ts'
import { containerIn, type Annotated } from '../service-spec/lookups.ts'
import { limitsOf, mayDeploy, stackOwning, type Deployer } from './users.ts'

/** Each secret or config takes up to 1 MB of every manager's memory. */
const MAX_OBJECTS = { service: 100, network: 30, secret: 100, config: 100 }
const MAX_PAYLOAD_BYTES = 32 << 20
const MAX_LABEL_CHARACTERS = 16 * 1024
/**
 * Limits the secrets and configs of one task. Each is a mount, and a file in the node's memory that the task's own
 * memory limit does not cover.
 */
const MAX_FILES = 200
const MAX_FILE_BYTES = 32 << 20
/**
 * Up to this total size, a task's files do not count against the stack's memory limit. Otherwise tasks that use the
 * whole limit could not even mount a password.
 */
const FREE_FILE_BYTES = 1 << 20
/** The maximum size of one task's expanded templates (src/worker/executor/memory-files.ts). */
const TEMPLATE_BYTES = 16 << 20
const PAGE_BYTES = 4_096
/** Specs are limited because every task carries its spec to a node. */
const MAX_SPEC_CHARACTERS = 128 * 1024
/** This many completions of a job count as one task, because completed tasks stay in the store. */
const MAX_COMPLETIONS_PER_TASK = 10
/** The limit for one task's logs: `max-size` times `max-file`. */
const MAX_LOG_BYTES = 2 ** 30
/**
 * The number of volumes allowed for each task in the stack's task limit. Volumes need a limit because they are objects
 * in the store, and outlive their services.
 */
const VOLUMES_PER_TASK = 10
const MIN_VOLUMES = 1_000

/**
 * Checks that the stack may have one more object of this kind.
 * @throws permission-denied `not-granted`
 */
export function checkObjectCount({ user, facts }: Deployer, kind: keyof typeof MAX_OBJECTS): void {
  const count = [...facts.list(kind)].filter((object) => mayDeploy(user, stackOwning(object))).length
  if (count >= MAX_OBJECTS[kind])
    throw refusal(user, '', `have more than ${MAX_OBJECTS[kind]} ${kind}s`, { advice: 'remove those that are unused' })
}

/**
 * Limits the size of the labels of a network, secret or config. `checkSpecSize` covers the labels of a service.
 * @throws permission-denied `not-granted`
 */
export function checkLabelSize({ user }: Deployer, { spec }: Annotated): void {
  if (JSON.stringify(spec?.annotations?.labels ?? {}).length > MAX_LABEL_CHARACTERS)
    throw refusal(user, 'Labels', 'store more than 16 KiB of labels', { advice: 'put large values into configs' })
}

/**
 * Limits the total size of the stack's secrets and configs.
 * @throws permission-denied `not-granted`
 */
export function checkPayloadSize({ user, facts }: Deployer, added: Secret | Config): void {
  const own = [...facts.list('secret'), ...facts.list('config')].filter((each) => mayDeploy(user, stackOwning(each)))
  if ([added, ...own].reduce((bytes, { spec }) => bytes + (spec?.data.length ?? 0), 0) > MAX_PAYLOAD_BYTES)
    throw refusal(user, 'Data', 'have more than 32 MiB of secrets and configs', {
      advice: 'remove those that are unused',
    })
}

function listFiles({ facts }: Deployer, { spec }: Service): readonly (Secret | Config | undefined)[] {
  const { secrets = [], configs = [] } = containerIn(spec?.task) ?? {}
  return [
    ...secrets.map(({ objectId }) => facts.get('secret', objectId)),
    ...configs.map(({ objectId }) => facts.get('config', objectId)),
  ]
}

function countFileBytes(files: ReturnType<typeof listFiles>): number {
  const pages = files.reduce((count, file) => count + Math.ceil((file?.spec?.data.length ?? 0) / PAGE_BYTES), 0)
  return pages * PAGE_BYTES + (files.some((file) => file?.spec?.templating?.name === 'golang') ? TEMPLATE_BYTES : 0)
}

/**
 * Limits the number and size of the secrets and configs that one task mounts.
 * @throws permission-denied `not-granted`
 */
export function checkFileSize(deployer: Deployer, service: Service): void {
  const files = listFiles(deployer, service)
  if (files.length <= MAX_FILES && countFileBytes(files) <= MAX_FILE_BYTES) return
  const action = `give a task more than ${MAX_FILES} secrets and configs, or more than 32 MiB of them`
  throw refusal(deployer.user, 'TaskTemplate.ContainerSpec', action, { advice: 'put the files into the image' })
}

/**
 * Limits the size of a task's logs. A deployer may keep a larger size that an admin has set.
 * @throws permission-denied `not-granted`
 */
export function checkLogSize({ user }: Deployer, before: ServiceSpec | undefined, after: ServiceSpec): void {
  const isKept = before !== undefined && computeLogBytes(after) <= computeLogBytes(before)
  if (isKept || computeLogBytes(after) <= MAX_LOG_BYTES) return
  throw refusal(user, 'TaskTemplate.LogDriver.Options', 'keep more than 1 GiB of logs for a task', {
    advice: 'lower max-size or max-file',
  })
}

function computeLogBytes({ task }: ServiceSpec): number {
  const { name = '', options = {} } = task?.logDriver ?? {}
  if (name === 'none') return 0
  const defaultFiles = name === 'json-file' && 'max-size' in options ? '1' : LOG_ROTATION['max-file']
  const fileBytes = sizeBytes(options['max-size'] ?? LOG_ROTATION['max-size']) ?? Infinity
  return fileBytes * Number(options['max-file'] ?? defaultFiles)
}

/** Returns the maximum number of concurrent tasks of a service, allowing for its scaling and schedule labels. */
function countTasks(service: Service, nodes: number): number {
  const overlaps = service.spec?.annotations?.labels['essaim.schedule.overlap']?.trim() === 'allow'
  return countTasksOfRun(service, nodes) * (overlaps ? MAX_CONCURRENT_RUNS : 1)
}

function countTasksOfRun({ spec }: Service, nodes: number): number {
  const mode = spec?.mode?.mode
  const byLabels = Object.entries(spec?.annotations?.labels ?? {})
    .filter(([key]) => /^(essaim\.scale\.m(in|ax)|swarm\.cronjob\.replicas)$/i.test(key))
    .map(([, value]) => Number(value) || 0)
  if (mode?.$case === 'replicated') return Math.max(mode.value.replicas, ...byLabels)
  if (mode?.$case !== 'replicatedJob') return nodes
  const { maxConcurrent, totalCompletions } = mode.value
  return Math.max(maxConcurrent || totalCompletions, totalCompletions / MAX_COMPLETIONS_PER_TASK, ...byLabels)
}

export const volumesOf = (service: Service | undefined): readonly string[] =>
  (containerIn(service?.spec?.task)?.mounts ?? []).flatMap(({ type, source }) =>
    type === MountType.VOLUME && source !== '' ? source : [],
  )

/**
 * Limits the volumes of a service and of its stack. A change that needs no new volume is always allowed.
 * @throws permission-denied `not-granted`
 */
export function checkVolumeCount(deployer: Deployer, before: Service | undefined, after: Service): void {
  const { user, facts } = deployer
  const nodes = [...facts.list('node')].length
  const countCopies = (service: Service | undefined, source: string): number => {
    const tasks = service ? countTasks(service, nodes) : 0
    return source.includes('.Task.Slot') ? tasks : Math.min(tasks, nodes)
  }
  const known = new Set(volumesOf(before))
  const sources = volumesOf(after)
  const field = 'TaskTemplate.ContainerSpec.Mounts'
  if (sources.length > Math.max(MAX_MOUNTED_VOLUMES, known.size))
    throw refusal(user, field, `mount more than ${MAX_MOUNTED_VOLUMES} volumes`, {
      advice: 'use subpaths of one volume',
    })
  const added = sum(
    sources.map((each) => Math.max(0, countCopies(after, each) - (known.has(each) ? countCopies(before, each) : 0))),
  )
  if (added === 0) return
  // Count the volumes that the specs need, because the scheduler may not have created them yet.
  const required = [...facts.list('service')]
    .filter((service) => mayDeploy(user, stackOwning(service)))
    .flatMap((service) => volumesOf(service).map((source) => countCopies(service, source)))
  checkVolumeLimit(deployer, field, added, sum(required))
}

/**
 * Checks that `added` more volumes fit within the stack's limit.
 * @param required the number of volumes that the stack's services already need
 * @throws permission-denied `not-granted`
 */
export function checkVolumeLimit({ user, facts }: Deployer, field: string, added: number, required = 0): void {
  const stored = [...facts.list('volume')].filter(({ labels }) => mayDeploy(user, ownerOf(labels))).length
  const total = Math.max(stored, required) + added
  const limit = Math.max(limitsOf(user).tasks * VOLUMES_PER_TASK, MIN_VOLUMES)
  const option = `--limit-tasks ${Math.ceil(total / VOLUMES_PER_TASK)}`
  if (total > limit) throw refusal(user, field, `have more than ${limit} volumes`, { option })
}

const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0)

const RESOURCES = [
  { key: 'tasks', field: 'Mode', noun: 'tasks', option: '--limit-tasks' },
  { key: 'memoryBytes', field: 'TaskTemplate.Resources.Limits.MemoryBytes', noun: 'memory', option: '--limit-memory' },
  { key: 'nanoCpus', field: 'TaskTemplate.Resources.Limits.NanoCPUs', noun: 'CPU', option: '--limit-cpu' },
] as const

/**
 * Limits the size of a spec. Call this before any other work on the spec, because that work blocks the leader.
 * @throws permission-denied `not-granted`
 */
export function checkSpecSize({ user }: Deployer, spec: ServiceSpec): void {
  const text = JSON.stringify(spec)
  const { name = '', labels = {} } = spec.annotations ?? {}
  const uses = (placeholder: string): number => text.split(placeholder).length - 1
  // Assume the worst case: each template that refers to a label expands to all labels.
  const expanded = uses('.Service.Name') * name.length + uses('.Service.Labels') * JSON.stringify(labels).length
  if (text.length + expanded > MAX_SPEC_CHARACTERS)
    throw refusal(user, '', 'store a service of more than 128 KiB', { advice: 'put large values into configs' })
}

/**
 * Returns the service as it would be after its running update fails, or undefined if no update is running. That spec
 * counts against the limits too, because the leader rolls back without checking them.
 */
const rolledBack = (service: Service): Service | undefined =>
  service.updateStatus?.state === UpdateState.UPDATING ? { ...service, spec: service.previousSpec } : undefined

/**
 * Checks a service against the task, memory and CPU limits of its stack. A change that uses no more than before
 * passes, so that a stack can scale down after a limit was lowered.
 * @param isRestored true if the service returns to an earlier spec, which an admin may have written without limits
 * @throws permission-denied `not-granted`
 */
export function checkResourceLimits(
  deployer: Deployer,
  before: Service | undefined,
  after: Service,
  isRestored = false,
): void {
  const { user, facts } = deployer
  const nodes = [...facts.list('node')].length
  const oneOffs = [...facts.tasks({ serviceId: '' })].filter(
    (task) => task.oneOff && task.desiredState < TaskState.REMOVE && !hasRunEnded(task),
  )
  const others = [...facts.list('service'), ...oneOffs.map(toSingleReplica)].filter(
    (each) => each.id !== after.id && mayDeploy(user, stackOwning(each)),
  )
  for (const { key, field, noun, option } of RESOURCES) {
    const usedBy = (service: Service | undefined, ifUnlimited: number): number => {
      const { limits, reservations } = service?.spec?.task?.resources ?? {}
      const each = key === 'tasks' ? 1 : Math.max(limits?.[key] || ifUnlimited, reservations?.[key] ?? 0)
      if (service === undefined) return 0
      const fileBytes = key === 'memoryBytes' ? countFileBytes(listFiles(deployer, service)) : 0
      return (each + (fileBytes > FREE_FILE_BYTES ? fileBytes : 0)) * countTasks(service, nodes) || 0
    }
    const limit = limitsOf(user)[key]
    const required = usedBy(after, isRestored ? 0 : Infinity)
    if (required === Infinity && limit < Infinity)
      throw refusal(user, field, `run a service without a limit of ${noun}`, { advice: 'set deploy.resources.limits' })
    const total = others.reduce(
      (used, service) => used + Math.max(usedBy(service, 0), usedBy(rolledBack(service), 0)),
      required,
    )
    if (total <= limit || required <= usedBy(before, 0)) continue
    const needed = key === 'memoryBytes' ? `${Math.ceil(total / 2 ** 20)}M` : key === 'tasks' ? total : total / 1e9
    throw refusal(user, field, `exceed its limit of ${noun}`, { option: `${option} ${needed}` })
  }
}

/** Converts a one-off task to a service with one replica, so that it can be counted against the limits. */
export function toSingleReplica({ id, spec, serviceAnnotations }: Task): Service {
  const annotations = { labels: { [STACK_LABEL]: ownerOf(serviceAnnotations?.labels) } }
  return Service.fromPartial({
    id,
    spec: { annotations, task: spec, mode: { mode: { $case: 'replicated', value: { replicas: 1 } } } },
  })
}
