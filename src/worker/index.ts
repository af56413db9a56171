/**
 * The worker runs the tasks that the cluster assigns to this node.
 *
 * Guarantees:
 * - Tasks keep running while no manager responds, also across restarts of the process. Their status is reported later.
 * - A task's state only advances, with three exceptions. A supervised task returns to STARTING when it cannot serve,
 *   and to READY when it is halted. A user can revive one that has ended (docs/design/stops.md).
 * - Assignments older than the last accepted ones are refused.
 * - The worker never writes secrets or registry credentials to the disk (`dependencies/`, `state/agent-store.ts`).
 * - A task starts only after the data plane has the network state that was assigned with it.
 *
 * Callers must:
 * - provide a data root that nothing else uses;
 * - call `start` after the start of the engine and the data plane, and `stop` before they stop. Containers keep
 *   running;
 * - call `leave` before `stop` if the node leaves the cluster.
 */
export { describeNode } from './describe-node.ts'
export { containerExecutor } from './executor/container-executor.ts'
export { containerRequest, containerSpec, imagesOf, userNamespaceOf } from './executor/container-request.ts'
export { memoryFiles } from './executor/memory-files.ts'
export type { Executor, TaskController } from './executor/contract.ts'
export type { CreateWorkerFeature } from './features/contract.ts'
export { httpRoutes } from './features/http-routes.ts'
export { taskLogs } from './features/log-publisher.ts'
export { pressureRelief } from './features/pressure-relief.ts'
export { taskLinks } from './features/task-links.ts'
export { usageReports } from './features/usage-reporter.ts'
export type { ExecutorContext, NodeWorker, WorkerComponents } from './contract.ts'
export { createWorker } from './worker.ts'
export type { NodeFaults } from './tasks/node-faults.ts'
export type { ReplicaCommands } from './tasks/replica.ts'
