/**
 * The dispatcher: the agents' sessions, on every manager.
 *
 * Guarantees:
 * - An agent first receives its complete assignments, then numbered changes. Each frame carries the store index at
 *   which it was created. An agent never receives assignments older than those it has seen. A worker receives only its
 *   own tasks and the objects that they use.
 * - A status is acknowledged when it is committed, regardless of which manager received it and of changes of the
 *   leader.
 * - A node is marked as down only after a full detection period without heartbeats. Time in which the leader itself was
 *   paused does not count.
 *
 * The caller must:
 * - mount `dispatcherServices(dispatcher)` on the control server, which authenticates clients
 * - start the dispatcher after the store is loaded
 * - report changes of the leader through `Leadership`, with `here` only when the leader's loops may run
 */
export { channelPair, type Channel } from './channel.ts'
export type { Dispatcher, DispatcherOptions, RelayConnector } from './contract.ts'
export { createDispatcher } from './dispatcher.ts'
export { grpcRelay, dispatcherServices } from './grpc.ts'
