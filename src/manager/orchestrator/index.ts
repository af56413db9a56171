/**
 * The leader's loops that create, replace and remove tasks, so that each service matches its spec.
 *
 * Begin with `slot/index.ts`, which decides on one slot, and `service-loop.ts`, which runs that for a whole service.
 * `update.ts` paces a rolling update, and decides on its rollback. docs/design/slots.md has the whole picture.
 *
 * They need no state besides the store, so a new leader can continue at any time. A slot never has two tasks that are
 * both meant to stay. A task that receives connections is withdrawn before it is halted or terminated.
 *
 * They create tasks in state NEW, set `desiredState` and `withdrawing`, and set the states REJECTED and ORPHANED. They
 * also write the update status of a service, and its spec in an automatic rollback or a change of containment.
 *
 * Other parts change the remaining states. The allocator moves tasks from NEW to PENDING, and the scheduler from
 * PENDING to ASSIGNED. This includes tasks with the desired state READY, and tasks of global services, which have a
 * node from the start. Agents report all later states. When a task cannot proceed, the allocator or scheduler writes
 * the reason to `status.error`, and the orchestrators read it.
 *
 * Start the loops only when this manager is the leader and has applied all entries from before its term. After `stop`
 * resolves, they write nothing more.
 */
import type { LeaderLoop } from '../store/index.ts'
import { createReservationEnforcer } from './reservation-enforcer.ts'
import { ContainmentLoop } from './containment.ts'
import { createWithdrawalLoop, type WithdrawalTracker } from './withdrawal.ts'
import { createGlobalJobOrchestrator, createReplicatedJobOrchestrator } from './job.ts'
import { createGlobalOrchestrator } from './global.ts'
import { OptionalMoveLoop } from './optional-move-loop.ts'
import { createOrphanMarker, createTaskReaper } from './reaper.ts'
import { createReplicatedOrchestrator } from './replicated.ts'
import type { LoopComponents } from './service-loop.ts'
import type { ClusterUsage } from '../loop/usage.ts'
import { createSupervisionLoop } from './supervision-loop.ts'

export interface OrchestrationComponents extends LoopComponents {
  readonly programmed: WithdrawalTracker
  /** Without it, no task moves by itself. */
  readonly usage?: ClusterUsage
}

/** Returns all loops except `ShutdownLoop`. Start them together on a new leader. */
export function createOrchestration(components: OrchestrationComponents): readonly LeaderLoop[] {
  const { usage } = components
  return [
    createReplicatedOrchestrator(components),
    createGlobalOrchestrator(components),
    createReplicatedJobOrchestrator(components),
    createGlobalJobOrchestrator(components),
    ...(usage ? [new OptionalMoveLoop({ ...components, usage })] : []),
    createWithdrawalLoop(components),
    createSupervisionLoop(components),
    createReservationEnforcer(components),
    new ContainmentLoop(components),
    createTaskReaper(components),
    createOrphanMarker(components),
  ]
}

export { createTaskReaper } from './reaper.ts'
export { ShutdownLoop } from './shutdown-loop.ts'
export { newTask } from './task-factory.ts'
