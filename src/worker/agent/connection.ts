/** Opens gRPC connections to a manager with the node's certificate. */
import { ChannelCredentials, connectivityState, type ChannelOptions, type ClientDuplexStream } from '@grpc/grpc-js'
import {
  DispatcherClient,
  type AgentFrame,
  type DispatcherFrame,
  type HeartbeatReply,
  type HeartbeatRequest,
} from '../../../proto/gen/dispatcher.ts'
import { MAX_ALLOWANCE_MS } from '../../shared/base/delay-allowance.ts'
import type { NodeCredentials } from '../../shared/peer/credentials.ts'
import { MANAGER_NAME_OPTIONS, managerChannelCredentials } from '../../shared/peer/grpc.ts'

export type AgentCredentials = NodeCredentials

/**
 * Provides the credentials for each new connection, and renews them in time. Undefined means plain text, for tests on
 * the loopback interface.
 */
export interface CredentialsProvider {
  current(): AgentCredentials | undefined
  /**
   * Receives the root CA and the role that the cluster has for this node, at the start of each session and after each
   * change. The provider compares them with its certificate. `renewNow` requests a new certificate in any case.
   */
  renew(notice: { readonly rootCaPem: string; readonly role: number; readonly renewNow: boolean }): void
}

/** Assignment frames are about 1 MiB. The size limits of secrets and configs keep them well below this. */
const MAX_MESSAGE_BYTES = 8 * 1_048_576

const OPTIONS: ChannelOptions = {
  'grpc.max_receive_message_length': MAX_MESSAGE_BYTES,
  'grpc.max_send_message_length': MAX_MESSAGE_BYTES,
  'grpc.keepalive_time_ms': 10_000,
  // Heartbeats find a dead manager. A shorter timeout here would end the sessions that their allowance protects.
  'grpc.keepalive_timeout_ms': MAX_ALLOWANCE_MS,
  'grpc.enable_retries': 0,
  'grpc.initial_reconnect_backoff_ms': 100,
  'grpc.max_reconnect_backoff_ms': 1_000,
  // Each client has its own connection, so that heartbeats never wait behind assignments.
  'grpc.use_local_subchannel_pool': 1,
  'grpc.service_config_disable_resolution': 1,
}

/** A connection to the dispatcher of one manager. */
export interface DispatcherLink {
  session(): ClientDuplexStream<AgentFrame, DispatcherFrame>
  heartbeat(): ClientDuplexStream<HeartbeatRequest, HeartbeatReply>
  isConnected(): boolean
  close(): void
}

/**
 * Opens a connection. Errors are reported by its streams. Production uses `connectDispatcher`, and the simulator has
 * its own function.
 */
export type ConnectDispatcher = (address: string, credentials: AgentCredentials | undefined) => DispatcherLink

export const connectDispatcher: ConnectDispatcher = (address, credentials) => {
  const client = dispatcherClient(address, credentials)
  return {
    session: () => client.session(),
    heartbeat: () => client.heartbeat(),
    isConnected: () => client.getChannel().getConnectivityState(false) === connectivityState.READY,
    close: () => client.close(),
  }
}

export function dispatcherClient(address: string, credentials: AgentCredentials | undefined): DispatcherClient {
  if (credentials === undefined) return new DispatcherClient(address, ChannelCredentials.createInsecure(), OPTIONS)
  return new DispatcherClient(address, managerChannelCredentials(credentials), { ...OPTIONS, ...MANAGER_NAME_OPTIONS })
}
