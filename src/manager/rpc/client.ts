/** Calls to a manager, with mutual TLS or over the local socket. */
import { Client, credentials as grpcCredentials, Metadata, type ChannelOptions } from '@grpc/grpc-js'
import { EssaimError } from '../../shared/base/errors.ts'
import type { RpcRequest, RpcReply, ServiceDefinitionOf } from './contract.ts'
import type { NodeCredentials } from '../../shared/peer/credentials.ts'
import { MANAGER_NAME_OPTIONS, managerChannelCredentials } from '../../shared/peer/grpc.ts'
import type { ExpectedIdentity } from '../../shared/peer/identity.ts'
import {
  KEEPALIVE_TIME_MS,
  KEEPALIVE_TIMEOUT_MS,
  LOCAL_KEEPALIVE_TIMEOUT_MS,
  MAX_MESSAGE_BYTES,
  MAX_REPLY_BYTES,
} from './limits.ts'
import { fromServiceError } from './status.ts'

export { managerChannelCredentials }

const CHANNEL_OPTIONS: ChannelOptions = {
  'grpc.max_receive_message_length': MAX_REPLY_BYTES,
  'grpc.max_send_message_length': MAX_MESSAGE_BYTES,
  'grpc.keepalive_time_ms': KEEPALIVE_TIME_MS,
  'grpc.keepalive_timeout_ms': KEEPALIVE_TIMEOUT_MS,
  // A restarting manager is available again in well under a second.
  'grpc.initial_reconnect_backoff_ms': 100,
  'grpc.max_reconnect_backoff_ms': 2_000,
  // Channels to the same address may have different credentials, and closing a channel must close its connection.
  'grpc.use_local_subchannel_pool': 1,
  'grpc.enable_channelz': 0,
  'grpc.enable_http_proxy': 0,
  'grpc.service_config_disable_resolution': 1,
}

/**
 * Opens a channel to a manager, which must have a manager's certificate of this swarm. It connects with the first call.
 */
export function openManagerChannel(
  address: string,
  credentials: NodeCredentials,
  expected: Pick<ExpectedIdentity, 'clusterId'> = {},
): Client {
  return new Client(address, managerChannelCredentials(credentials, expected), managerChannelOptions())
}

/** Returns the options for generated clients, which also need `managerChannelCredentials`. */
export function managerChannelOptions(): ChannelOptions {
  return { ...CHANNEL_OPTIONS, ...MANAGER_NAME_OPTIONS }
}

/** Opens a channel to the manager process of this machine. */
export function openLocalChannel(socketPath: string): Client {
  return new Client(localTarget(socketPath), grpcCredentials.createInsecure(), localChannelOptions())
}

export function localTarget(socketPath: string): string {
  return `unix:${socketPath}`
}

function localChannelOptions(): ChannelOptions {
  return {
    ...CHANNEL_OPTIONS,
    'grpc.default_authority': 'localhost',
    'grpc.keepalive_timeout_ms': LOCAL_KEEPALIVE_TIMEOUT_MS,
  }
}

export interface CallOptions {
  readonly signal?: AbortSignal
  /** Timeout of the call. */
  readonly timeoutMs: number
  readonly metadata?: Metadata
}

/** Makes a unary call. Rejects with the error that the server threw, or with `rpc-failed` if the transport failed. */
export function callUnary<M extends ServiceDefinitionOf[string]>(
  client: Client,
  method: M,
  request: RpcRequest<M>,
  options: CallOptions,
): Promise<RpcReply<M>> {
  const { signal } = options
  return new Promise((resolve, reject) => {
    if (signal?.aborted) {
      reject(signal.reason as Error)
      return
    }
    const onAbort = (): void => call.cancel()
    const call = client.makeUnaryRequest(
      method.path,
      method.requestSerialize as (value: RpcRequest<M>) => Buffer,
      method.responseDeserialize as (value: Buffer) => RpcReply<M>,
      request,
      options.metadata ?? new Metadata(),
      // grpc-js expects a wall-clock deadline. It sends a relative one.
      { deadline: new Date(Date.now() + options.timeoutMs) },
      (error, reply) => {
        signal?.removeEventListener('abort', onAbort)
        if (error) reject(signal?.aborted ? (signal.reason as Error) : fromServiceError(error))
        else if (reply === undefined)
          reject(new EssaimError({ class: 'internal', code: 'rpc-failed', message: `${method.path}: no reply` }))
        else resolve(reply)
      },
    )
    signal?.addEventListener('abort', onAbort, { once: true })
  })
}

/**
 * Yields the replies of a server stream. Replies are read only as fast as they are consumed, up to gRPC's window. Fails
 * like `callUnary`.
 * @throws invalid-argument `number-too-large`
 */
export async function* serverStream<M extends ServiceDefinitionOf[string]>(
  client: Client,
  method: M,
  request: RpcRequest<M>,
  signal: AbortSignal,
): AsyncGenerator<RpcReply<M>, void> {
  signal.throwIfAborted()
  const stream = client.makeServerStreamRequest(
    method.path,
    method.requestSerialize as (value: RpcRequest<M>) => Buffer,
    method.responseDeserialize as (value: Buffer) => RpcReply<M>,
    request,
  )
  const onAbort = (): void => stream.cancel()
  signal.addEventListener('abort', onAbort, { once: true })
  try {
    for await (const reply of stream as AsyncIterable<RpcReply<M>>) yield reply
  } catch (error) {
    throw signal.aborted ? (signal.reason as Error) : fromServiceError(error)
  } finally {
    signal.removeEventListener('abort', onAbort)
    stream.cancel()
  }
}
