/**
 * Implements `depends_on`, the order in which a stack's services are deployed.
 *
 * A service is deployed once its dependencies are started, healthy or completed, as the condition says. All replicas of
 * a dependency must fulfil the condition. As in Compose, the order only applies to deployments, not to later restarts.
 */
import { failedPrecondition, invalidArgument } from '../../base/errors.ts'
import type { StackSession } from './session.ts'
import type { Dependency } from '../../compose/stack.ts'
import type { ServiceObject, TaskObject } from '../swarm-types.ts'
import { finalTasks, hasFailed, slotKeyOf } from '../service/outcome.ts'

/** Docker's interval for reading the state of a service. */
const POLL_MS = 200
/** Waits longer than this are reported to the user. Most images need less time. */
const REPORT_AFTER_MS = 2_000

/**
 * Sorts services so that dependencies come first. Otherwise keeps the given order.
 * @throws invalid-argument for a dependency cycle
 */
export function startOrder(
  names: readonly string[],
  dependencies: ReadonlyMap<string, readonly Dependency[]>,
): readonly string[] {
  const order = new Set<string>()
  const visit = (name: string, path: readonly string[]): void => {
    if (order.has(name)) return
    if (path.includes(name))
      throw invalidArgument(
        'compose-file',
        `dependency cycle detected: ${[...path.slice(path.indexOf(name)), name].join(' -> ')}`,
      )
    for (const { service } of dependencies.get(name) ?? []) visit(service, [...path, name])
    order.add(name)
  }
  for (const name of names) visit(name, [])
  return [...order]
}

/**
 * Resolves when the dependency fulfils its condition. Waits without a time limit while this is still possible.
 * @throws failed-precondition `dependency-failed` when the condition cannot be fulfilled any more
 */
export async function untilReady(session: StackSession, { service: name, condition }: Dependency): Promise<void> {
  if (condition === 'in-order') return
  for (let polls = 0; ; polls += 1) {
    const [services, tasks] = await Promise.all([
      session.json<ServiceObject[]>('GET', '/services', { query: { filters: { name: [name] }, status: true } }),
      // A migration that has completed in its previous version does not count.
      session.json<TaskObject[]>('GET', '/tasks', { query: { filters: { service: [name], '_up-to-date': ['true'] } } }),
    ])
    const service = services.find(({ Spec }) => Spec.Name === name)
    if (service === undefined)
      throw failedPrecondition('dependency-failed', `dependency failed to start: service ${name} was removed`)
    const state = stateOf(condition, service, tasks)
    if (state === 'ready') return
    if (state !== 'waiting')
      throw failedPrecondition('dependency-failed', `dependency failed to start: service ${name} ${state.failed}`)
    if (polls === REPORT_AFTER_MS / POLL_MS) session.say(`Waiting for service ${name} (${condition})`)
    await session.sleep(POLL_MS)
  }
}

const STARTED: readonly string[] = ['starting', 'running', 'complete']

/**
 * Returns whether a dependency fulfils its condition. A task is `running` only once it is healthy; before, it is
 * `starting`.
 */
export function stateOf(
  condition: Dependency['condition'],
  service: ServiceObject,
  tasks: readonly TaskObject[],
): 'ready' | 'waiting' | { readonly failed: string } {
  const { Mode } = service.Spec
  const job = Mode?.ReplicatedJob !== undefined || Mode?.GlobalJob !== undefined
  const current = job
    ? tasks.filter((task) => task.JobIteration?.Index === service.JobStatus?.JobIteration.Index)
    : tasks
  const wanted =
    Mode?.Replicated?.Replicas ??
    Mode?.ReplicatedJob?.TotalCompletions ??
    Math.max(1, service.ServiceStatus?.DesiredTasks ?? 1)
  const having = (states: readonly string[]): number =>
    new Set(
      current
        .filter((task) => states.includes(task.Status.State))
        .map((task) => ((task.Slot ?? 0) > 0 ? String(task.Slot) : task.NodeID)),
    ).size
  if (condition === 'service_completed_successfully') {
    if (having(['complete']) >= wanted) return 'ready'
  } else if (having(condition === 'service_healthy' ? ['running', 'complete'] : STARTED) >= wanted) return 'ready'
  // After a failed update, the remaining tasks are not replaced.
  const { State: update = '', Message: message = update } = service.UpdateStatus ?? {}
  if (update.endsWith('paused')) return { failed: `did not become ${condition}: ${message}` }
  const failure = finalTasks(current, slotKeyOf(service)).find(hasFailed)
  if (failure !== undefined)
    return { failed: `did not become ${condition}: ${failure.Status.Err ?? failure.Status.State}` }
  return 'waiting'
}
