/**
 * Types of the handlers for a manager's gRPC methods.
 *
 * They are derived from the generated service definitions. Handlers depend on grpc-js only for the two stream types.
 * Unary handlers do not depend on it at all, so the simulator can call them directly.
 */
import type { ServerDuplexStream } from '@grpc/grpc-js'

/** The client of a call, as verified by the transport. */
export type RpcCaller =
  /** essaimd of the same node, over the unix socket. */
  | { readonly kind: 'local' }
  /** essaimd of a manager, on behalf of a viewer or deployer. For `images`, see `Deployer` in src/shared/access. */
  | { readonly kind: 'user'; readonly userId: string; readonly images: readonly string[] }
  /** A node with a certificate of this cluster. */
  | { readonly kind: 'node'; readonly nodeId: string; readonly role: 'worker' | 'manager'; readonly address: string }
  /** A client without a certificate. */
  | { readonly kind: 'anonymous'; readonly address: string }

export interface CallContext {
  /** The original client, even if another manager forwarded the call. */
  readonly caller: RpcCaller
  /** The manager that forwarded the call. */
  readonly forwardedBy?: string
  /** True for a read whose client prefers an old response to none. This manager serves it, also without a majority. */
  readonly allowsStale?: boolean
  /** Aborts when the client disconnects or its deadline passes. */
  readonly signal: AbortSignal
}

export interface MessageSink<Reply> {
  /** Resolves when the client can receive more. Rejects when it has disconnected. */
  write(reply: Reply): Promise<void>
}

interface Method {
  readonly path: string
  readonly requestStream: boolean
  readonly responseStream: boolean
  readonly requestSerialize: (value: never) => Buffer
  readonly requestDeserialize: (value: Buffer) => unknown
  readonly responseSerialize: (value: never) => Buffer
  readonly responseDeserialize: (value: Buffer) => unknown
}

/** A generated service definition such as `ControlService` or `DispatcherService`. */
export type ServiceDefinitionOf = Readonly<Record<string, Method>>

export type RpcRequest<M extends Method> = ReturnType<M['requestDeserialize']>
export type RpcReply<M extends Method> = ReturnType<M['responseDeserialize']>

export type UnaryHandler<Request, Reply> = (request: Request, call: CallContext) => Promise<Reply>
/** The stream ends when the promise resolves. */
export type ServerStreamHandler<Request, Reply> = (
  request: Request,
  replies: MessageSink<Reply>,
  call: CallContext,
) => Promise<void>
/**
 * The handler owns the stream and must end it. `destroy(error)` ends it and sends the error with its code to the
 * client.
 */
export type DuplexHandler<Request, Reply> = (stream: ServerDuplexStream<Request, Reply>, call: CallContext) => void

export type HandlerOf<M extends Method> = M['requestStream'] extends true
  ? DuplexHandler<RpcRequest<M>, RpcReply<M>>
  : M['responseStream'] extends true
    ? ServerStreamHandler<RpcRequest<M>, RpcReply<M>>
    : UnaryHandler<RpcRequest<M>, RpcReply<M>>

/** The handlers of all methods of a service, for example `Handlers<typeof ControlService>`. */
export type Handlers<S extends ServiceDefinitionOf> = { readonly [Name in keyof S]: HandlerOf<S[Name]> }

/** A service with its handlers, to be mounted on a server. */
export interface MountedService {
  readonly definition: ServiceDefinitionOf
  readonly handlers: Readonly<Record<string, (...parameters: never[]) => unknown>>
}

/** Combines a service definition with its handlers. */
export function mount<S extends ServiceDefinitionOf>(definition: S, handlers: Handlers<S>): MountedService {
  return { definition, handlers }
}
