/** Finds the stacks that a problem affects, for the targets of alerts that follow only some stacks. Pure. */
import { TaskState, type Task, type Volume } from '../../../../proto/gen/objects.ts'
import type { Problem } from '../../../../proto/gen/status.ts'
import { ownerOf } from '../../../shared/base/stack-labels.ts'
import { EVERY_STACK } from '../../../shared/problems/alert-targets.ts'
import type { Checks } from '../../../shared/problems/index.ts'
import { listDomainRequests } from '../../http-routes/http-services.ts'
import type { ReadView } from '../../store/contract.ts'
import { mayRun, stateOf } from '../../task-rules/task-life.ts'
import { servicesUsing } from '../../volumes/mounts.ts'

/** These may have one node as their subject, but the leader, the network and each proxy serve all stacks. */
const CLUSTER_WIDE_KINDS: readonly string[] = ['no-majority', 'network', 'proxy', 'proxy-limit']
/** With a node as their subject, these are faults of containers outside services. */
const CONTAINER_KINDS: readonly string[] = ['crash-loop', 'out-of-memory']

/** Sets `stacks` in each problem. In doubt, a problem affects all stacks. */
export function withAffectedStacks(view: ReadView, problems: readonly Problem[], checks: Checks): readonly Problem[] {
  const hasDomain = problems.some(({ subject }) => subject?.type === 'domain')
  const requests = hasDomain ? checks.list('certificates', () => listDomainRequests(view)) : []
  const domains = Map.groupBy(requests, ({ name }) => name)
  const listStacks = ({ kind, subject, sinceMs, covers }: Problem): readonly string[] | undefined => {
    if (subject === undefined || CLUSTER_WIDE_KINDS.includes(kind)) return undefined
    const { type, id, name, stack } = subject
    switch (type) {
      case 'node':
        if (CONTAINER_KINDS.includes(kind)) return []
        return checks.run('alerts', () => listStacksOfNode(view, id, sinceMs), { type, id })
      case 'volume':
        return checks.run('alerts', () => listStacksOfVolume(view, view.get('volume', id)), { type, id })
      case 'domain': {
        // One problem stands for all names that have failed for the same reason.
        const names = [name, ...covers.map((covered) => covered.replace('certificate/', ''))]
        const users = names.flatMap((each) => domains.get(each) ?? [])
        return users.length === 0 ? undefined : users.map((user) => user.stack)
      }
      case 'network':
        return stack === '' ? undefined : []
      default:
        return type === 'cluster' ? undefined : []
    }
  }
  return problems.map((problem) => {
    const named = [problem.subject, ...problem.services].map((subject) => subject?.stack ?? '')
    const stacks = new Set([...named, ...(listStacks(problem) ?? [EVERY_STACK])])
    return { ...problem, stacks: [...stacks].filter((stack) => stack !== '') }
  })
}

/** @param sinceMs when the problem began, or 0. A task that has left the node since then counts too */
function listStacksOfNode(view: ReadView, nodeId: string, sinceMs: number): readonly string[] {
  // A node that is down cannot report the end of its tasks. So they stay in the store after they were replaced.
  const isAffected = (task: Task): boolean =>
    mayRun(task) || stateOf(task) === TaskState.ORPHANED || (sinceMs > 0 && (task.status?.appliedAtMs ?? 0) >= sinceMs)
  const hasData = ({ nodeId: ownerId, replication }: Volume): boolean =>
    ownerId === nodeId || replication?.copies.some((copy) => copy.nodeId === nodeId) === true
  const tasks = [...view.tasks({ nodeId })].filter(isAffected)
  return [
    ...tasks.map(({ serviceAnnotations }) => ownerOf(serviceAnnotations?.labels)),
    ...[...view.list('volume')].filter(hasData).flatMap((volume) => listStacksOfVolume(view, volume)),
  ]
}

/** A stack may mount an external volume, which belongs to another stack or to none. */
function listStacksOfVolume(view: ReadView, volume: Volume | undefined): readonly string[] {
  if (volume === undefined) return []
  const users = servicesUsing(view, volume).map(({ spec }) => ownerOf(spec?.annotations?.labels))
  return [ownerOf(volume.labels), ...users]
}
