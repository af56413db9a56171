/**
 * The worker runs the tasks that the cluster assigns to this node.
 *
 * Guarantees:
 * - Tasks keep running while no manager responds, also across restarts of the process. Their status is reported later.
 * - A task runs at most once on this node, and its state only advances. Assignments older than the last accepted ones
 *   are refused.
 * - The worker never writes secrets or registry credentials to the disk.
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
