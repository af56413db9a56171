/** Keeps a deployer from using up the cluster. */
import { UpdateState, type Service, type ServiceSpec } from '../../proto/gen/objects.ts'
import { MAX_RUNS_AT_ONCE } from '../base/cluster-defaults.ts'
import { limitsOf, mayDeploy, refusal, stackOwning, type Deployer } from './users.ts'

/** For all stacks of a user. Secrets and configs are in the memory of every manager, with up to 1 MB each. */
const MAX_OBJECTS = { service: 100, network: 30, secret: 100, config: 100 }
/** Every task carries its spec to a node. */
const MAX_SPEC_CHARACTERS = 128 * 1024
/** The completed tasks of a job stay in the store. */
const MAX_COMPLETIONS_PER_TASK = 10

export function judgeCount({ user, facts }: Deployer, kind: keyof typeof MAX_OBJECTS): void {
  const count = [...facts.list(kind)].filter((object) => mayDeploy(user, stackOwning(object))).length
  if (count >= MAX_OBJECTS[kind])
    throw refusal(user, '', `have more than ${MAX_OBJECTS[kind]} ${kind}s`, { advice: 'remove those that are unused' })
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
 */
export function judgeResources(
  { user, facts }: Deployer,
  before: Service | undefined,
  after: Service,
  isRestored = false,
): void {
  const nodes = [...facts.list('node')].length
  const others = [...facts.list('service')].filter((each) => each.id !== after.id && mayDeploy(user, stackOwning(each)))
  for (const { key, field, noun, option } of RESOURCES) {
    const usedBy = (service: Service | undefined, ifUnlimited: number): number => {
      const { limits, reservations } = service?.spec?.task?.resources ?? {}
      const each = key === 'tasks' ? 1 : Math.max(limits?.[key] || ifUnlimited, reservations?.[key] ?? 0)
      return service === undefined ? 0 : each * countTasks(service, nodes) || 0
    }
    const [limit, wanted] = [limitsOf(user)[key], usedBy(after, isRestored ? 0 : Infinity)]
    if (wanted === Infinity && limit < Infinity)
      throw refusal(user, field, `run a service without a limit of ${noun}`, { advice: 'set deploy.resources.limits' })
    const total = others.reduce(
      (sum, service) => sum + Math.max(usedBy(service, 0), usedBy(rolledBack(service), 0)),
      wanted,
    )
    if (total <= limit || wanted <= usedBy(before, 0)) continue
    const needed = key === 'memoryBytes' ? `${Math.ceil(total / 2 ** 20)}M` : key === 'tasks' ? total : total / 1e9
    throw refusal(user, field, `exceed its limit of ${noun}`, { option: `${option} ${needed}` })
  }
}
