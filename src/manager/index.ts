/**
 * A manager: the replicated store with Raft, the leader's loops, the dispatcher, the CA and the control API.
 *
 * `createManager` only combines these parts. Clock, randomness, the Raft node and the connections to other managers are
 * passed in, so that a simulation runs the same code. `src/daemon/manager/process.ts` runs the manager in its process
 * and creates the gRPC servers for `control` and `services`.
 *
 * Call `start` once, and `stop` at the end. On `events.onFatal`, terminate the process. On `events.onRemoved`, stop the
 * manager.
 */
export { createManager, type Manager, type ManagerOptions } from './manager.ts'
