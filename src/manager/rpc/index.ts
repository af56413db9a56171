/**
 * The manager's gRPC servers and clients.
 *
 * - `ControlServer` (port 2377, mutual TLS) and `LocalServer` (unix socket, only for root) serve `MountedService`s.
 *   `mount` combines a generated definition with its handlers.
 * - Each method has a rule in `authorisation.ts`: who may call it, and whether the leader serves it. A server does not
 *   start if a rule is missing. Calls for the leader are forwarded with the identity of the original client.
 * - Clients that are not nodes never reach grpc-js. `join-server.ts` serves them the methods for joining.
 * - Errors are transferred with code, facts and hint (`status.ts`).
 *
 * The caller must close its channels and give each call a timeout.
 */
export { callUnary, serverStream, openLocalChannel, openManagerChannel } from './client.ts'
export { mount } from './contract.ts'
export type { RpcCaller, Handlers, MessageSink, MountedService, ServiceDefinitionOf } from './contract.ts'
export { RotatingCredentials, type CredentialSource, type NodeCredentials } from '../../shared/peer/credentials.ts'
export {
  ChannelManagerCaller,
  LeaderProxy,
  type Leadership,
  type LeaderView,
  type ManagerCaller,
} from './leader-proxy.ts'
export { ControlServer, LocalServer } from './server.ts'
export { fromServiceError, toGrpcStatus } from './status.ts'
