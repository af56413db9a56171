/** Keeps a deployer from using up the cluster. */
import { MountType, Service, TaskState, UpdateState } from '../../../proto/gen/objects.ts'
import type { Config, Secret, ServiceSpec, Task } from '../../../proto/gen/objects.ts'
import { MAX_RUNS_AT_ONCE, LOG_ROTATION } from '../base/cluster-defaults.ts'
import { ownerOf, STACK_LABEL } from '../base/stack-labels.ts'
import { MAX_MOUNTED_VOLUMES } from '../base/volume-limits.ts'
import { sizeBytes } from '../base/units.ts'
import { stackAccountId } from './stack-grants.ts'
import { containerIn } from './tasks.ts'
import { limitsOf, mayDeploy, refusal, stackOwning, type Annotated, type Deployer } from './users.ts'

/** For all stacks of a user. Secrets and configs are in the memory of every manager, with up to 1 MB each. */
const MAX_OBJECTS = { service: 100, network: 30, secret: 100, config: 100 }
const MAX_PAYLOAD_BYTES = 32 << 20
const MAX_LABEL_CHARACTERS = 16 * 1024
/** A task's secrets and configs are files in its node's memory, outside of its own limit. Each is also a mount. */
const MAX_FILES = 200
const MAX_FILE_BYTES = 32 << 20
/** So much is not counted, or a password would not fit beside tasks that use the whole limit. */
const FREE_FILE_BYTES = 1 << 20
/** What the templates of one task can expand to (src/worker/executor/memory-files.ts). */
const TEMPLATE_BYTES = 16 << 20
const PAGE_BYTES = 4_096
/** Every task carries its spec to a node. */
const MAX_SPEC_CHARACTERS = 128 * 1024
/** The completed tasks of a job stay in the store. */
const MAX_COMPLETIONS_PER_TASK = 10
/** For `max-size` times `max-file` of one task. */
const MAX_LOG_BYTES = 2 ** 30
/** For each task of the user's limit. Volumes are objects of the store, and outlive their services. */
const VOLUMES_PER_TASK = 10
const MIN_VOLUMES = 1_000

export function judgeCount({ user, facts }: Deployer, kind: keyof typeof MAX_OBJECTS): void {
  const count = [...facts.list(kind)].filter((object) => mayDeploy(user, stackOwning(object))).length
  if (count >= MAX_OBJECTS[kind])
    throw refusal(user, '', `have more than ${MAX_OBJECTS[kind]} ${kind}s`, { advice: 'remove those that are unused' })
}

/** For networks, secrets and configs. The labels of a service count towards its size. */
export function judgeLabelSize({ user }: Deployer, { spec }: Annotated): void {
  if (JSON.stringify(spec?.annotations?.labels ?? {}).length > MAX_LABEL_CHARACTERS)
    throw refusal(user, 'Labels', 'store more than 16 KiB of labels', { advice: 'put large values into configs' })
}

export function judgePayloadSize({ user, facts }: Deployer, added: Secret | Config): void {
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

export function judgeFileSize(deployer: Deployer, service: Service): void {
  const files = listFiles(deployer, service)
  if (files.length <= MAX_FILES && countFileBytes(files) <= MAX_FILE_BYTES) return
  const action = `give a task more than ${MAX_FILES} secrets and configs, or more than 32 MiB of them`
  throw refusal(deployer.user, 'TaskTemplate.ContainerSpec', action, { advice: 'put the files into the image' })
}

/** A setting that an admin has chosen may stay. @throws permission-denied `not-granted` */
export function judgeLogSize({ user }: Deployer, before: ServiceSpec | undefined, after: ServiceSpec): void {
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

/** Returns how many tasks the service can have at once, also after its labels have scaled it. */
function countTasks(service: Service, nodes: number): number {
  const overlaps = service.spec?.annotations?.labels['essaim.schedule.overlap']?.trim() === 'allow'
  return countTasksOfRun(service, nodes) * (overlaps ? MAX_RUNS_AT_ONCE : 1)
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

/** A change that needs no new volume is always allowed. */
export function judgeVolumeCount(deployer: Deployer, before: Service | undefined, after: Service): void {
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
  // The scheduler may not have created them yet.
  const wanted = [...facts.list('service')]
    .filter((service) => mayDeploy(user, stackOwning(service)))
    .flatMap((service) => volumesOf(service).map((source) => countCopies(service, source)))
  judgeVolumeLimit(deployer, field, added, sum(wanted))
}

/**
 * @param wanted how many volumes the user's services need so far
 * @throws permission-denied `not-granted`
 */
export function judgeVolumeLimit({ user, facts }: Deployer, field: string, added: number, wanted = 0): void {
  const stored = [...facts.list('volume')].filter(({ labels }) => mayDeploy(user, ownerOf(labels))).length
  const total = Math.max(stored, wanted) + added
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
 * Limits the size of a spec. The leader calls this before any other work, because it serves nobody else meanwhile.
 *
 * @throws permission-denied `not-granted`
 */
export function judgeSize({ user }: Deployer, spec: ServiceSpec): void {
  const text = JSON.stringify(spec)
  const { name = '', labels = {} } = spec.annotations ?? {}
  const uses = (placeholder: string): number => text.split(placeholder).length - 1
  // Each template that names a label may stand for all of them.
  const expanded = uses('.Service.Name') * name.length + uses('.Service.Labels') * JSON.stringify(labels).length
  if (text.length + expanded > MAX_SPEC_CHARACTERS)
    throw refusal(user, '', 'store a service of more than 128 KiB', { advice: 'put large values into configs' })
}

/** Returns what the service becomes if its running update fails. The leader does that without asking again. */
const rolledBack = (service: Service): Service | undefined =>
  service.updateStatus?.state === UpdateState.UPDATING ? { ...service, spec: service.previousSpec } : undefined

/**
 * A change that uses no more than before is always allowed, so that a user can get below a lowered limit.
 *
 * @param isRestored the service gets back a spec that it had, which may be an admin's without limits
 * @throws permission-denied `not-granted`
 */
export function judgeResources(
  deployer: Deployer,
  before: Service | undefined,
  after: Service,
  isRestored = false,
): void {
  const { facts } = deployer
  const account = facts.get('user', stackAccountId(stackOwning(after)))
  // The stored user has only its own limits.
  const user = facts.get('user', deployer.user.id) ?? deployer.user
  const change = { before, after, isRestored }
  const ofStack = RESOURCES.filter(({ key }) => account?.spec?.[key])
  if (account !== undefined) judgeLimitsOf({ ...deployer, user: account }, ofStack, change)
  judgeLimitsOf({ ...deployer, user }, RESOURCES, change)
}

/** Returns a service that counts against the limits as the one-off task does. */
export function toSingleReplica({ id, spec, serviceAnnotations }: Task): Service {
  const annotations = { labels: { [STACK_LABEL]: ownerOf(serviceAnnotations?.labels) } }
  return Service.fromPartial({
    id,
    spec: { annotations, task: spec, mode: { mode: { $case: 'replicated', value: { replicas: 1 } } } },
  })
}

function judgeLimitsOf(
  deployer: Deployer,
  resources: readonly (typeof RESOURCES)[number][],
  { before, after, isRestored }: { before: Service | undefined; after: Service; isRestored: boolean },
): void {
  const { user, facts } = deployer
  const nodes = [...facts.list('node')].length
  const oneOffs = [...facts.tasks({ serviceId: '' })].filter(
    ({ oneOff, desiredState }) => oneOff && desiredState < TaskState.REMOVE,
  )
  const services = [...facts.list('service'), ...oneOffs.map(toSingleReplica)].filter(
    (each) => each.id !== after.id && mayDeploy(user, stackOwning(each)),
  )
  for (const { key, field, noun, option } of resources) {
    // A limit of a stack takes the place of a user's default, but not of a limit that an admin has given to the user.
    const counts = (service: Service): boolean =>
      Boolean(user.spec?.[key]) || !facts.get('user', stackAccountId(stackOwning(service)))?.spec?.[key]
    if (!counts(after)) continue
    const others = services.filter(counts)
    const usedBy = (service: Service | undefined, ifUnlimited: number): number => {
      const { limits, reservations } = service?.spec?.task?.resources ?? {}
      const each = key === 'tasks' ? 1 : Math.max(limits?.[key] || ifUnlimited, reservations?.[key] ?? 0)
      if (service === undefined) return 0
      const fileBytes = key === 'memoryBytes' ? countFileBytes(listFiles(deployer, service)) : 0
      return (each + (fileBytes > FREE_FILE_BYTES ? fileBytes : 0)) * countTasks(service, nodes) || 0
    }
    const limit = limitsOf(user)[key]
    const wanted = usedBy(after, isRestored ? 0 : Infinity)
    if (wanted === Infinity && limit < Infinity)
      throw refusal(user, field, `run a service without a limit of ${noun}`, { advice: 'set deploy.resources.limits' })
    const total = others.reduce(
      (used, service) => used + Math.max(usedBy(service, 0), usedBy(rolledBack(service), 0)),
      wanted,
    )
    if (total <= limit || wanted <= usedBy(before, 0)) continue
    const needed = key === 'memoryBytes' ? `${Math.ceil(total / 2 ** 20)}M` : key === 'tasks' ? total : total / 1e9
    throw refusal(user, field, `exceed its limit of ${noun}`, { option: `${option} ${needed}` })
  }
}
