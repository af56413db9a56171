/**
 * Adapts handlers to grpc-js: identifies and authorises the client, forwards calls to the leader, and converts errors.
 */
import type {
  handleBidiStreamingCall,
  handleServerStreamingCall,
  handleUnaryCall,
  Metadata,
  Server,
  ServerWritableStream,
  UntypedHandleCall,
} from '@grpc/grpc-js'
import { EssaimError, messageOf } from '../../shared/base/errors.ts'
import { isBug, type Faults } from '../../shared/base/faults.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { ALLOW_STALE_KEY, onlyReads, refusal, ruleOf } from '../../shared/peer/authorisation.ts'
import type {
  CallContext,
  RpcCaller,
  DuplexHandler,
  MessageSink,
  MountedService,
  ServerStreamHandler,
  ServiceDefinitionOf,
  UnaryHandler,
} from './contract.ts'
import type { OpenChanges } from './open-changes.ts'
import { toGrpcStatus } from './status.ts'

type Method = ServiceDefinitionOf[string]

/** Information about a call before it is served. */
export interface IncomingCall {
  readonly metadata: Metadata
  getPeer(): string
  getPath(): string
}

/** What a server needs for a call that it has authorised. */
export interface ServingComponents {
  readonly logger: Logger
  readonly faults: Faults
  readonly openChanges: OpenChanges
  /** Returns true if a refusal may be logged now. `about` identifies the client and the reason. */
  mayWarn(about: string): boolean
  /** Serves a unary call on the leader, by forwarding it if necessary. If absent, this server serves all calls. */
  readonly onLeader?: (
    method: Method,
    request: unknown,
    call: CallContext,
    serveHere: () => Promise<unknown>,
  ) => Promise<unknown>
}

export interface AdapterComponents extends ServingComponents {
  /** Returns the client, and the manager that forwarded the call. Throws if the client is refused. */
  identify(call: IncomingCall): { readonly caller: RpcCaller; readonly forwardedBy?: string }
}

interface UnaryCall {
  readonly method: Method
  readonly handler: UnaryHandler<unknown, unknown>
  readonly request: unknown
  readonly context: CallContext
}

/** Errors of other classes than `unauthenticated` and `permission-denied` that are logged as refusals. */
const REFUSALS = ['too-many-requests', 'request-refused']

/**
 * Registers all methods of a service.
 *
 * @throws Error if a method has no authorisation rule or no handler
 */
export function addService(server: Server, service: MountedService, components: AdapterComponents): void {
  const implementation: Record<string, UntypedHandleCall> = {}
  for (const [name, method] of Object.entries(service.definition)) {
    if (!ruleOf(method.path)) throw new Error(`${method.path} is missing from the authorisation table`)
    const handler = service.handlers[name]
    if (!handler) throw new Error(`${method.path} has no handler`)
    implementation[name] = adapt(method, handler, components)
  }
  // The generated definitions have narrower types than grpc-js expects.
  server.addService(service.definition as never, implementation)
}

function adapt(
  method: Method,
  handler: (...parameters: never[]) => unknown,
  components: AdapterComponents,
): UntypedHandleCall {
  if (method.requestStream)
    return adaptDuplex(method, handler as unknown as DuplexHandler<unknown, unknown>, components)
  if (method.responseStream)
    return adaptServerStream(method, handler as unknown as ServerStreamHandler<unknown, unknown>, components)
  return adaptUnary(method, handler as unknown as UnaryHandler<unknown, unknown>, components)
}

function adaptUnary(
  method: Method,
  handler: UnaryHandler<unknown, unknown>,
  components: AdapterComponents,
): handleUnaryCall<unknown, unknown> {
  return (call, callback) => {
    const serve = async (): Promise<unknown> => {
      const context = authorise(method, call, components, createAbort(call))
      return serveUnary({ method, handler, request: call.request, context }, components)
    }
    serve().then(
      (reply) => callback(null, reply),
      (error: unknown) => {
        logFailure({ method: method.path, peer: call.getPeer() }, error, components)
        callback(toGrpcStatus(error))
      },
    )
  }
}

/** Runs the handler of an authorised call, or forwards the call to the leader. */
export function serveUnary(
  { method, handler, request, context }: UnaryCall,
  components: ServingComponents,
): Promise<unknown> {
  if (!onlyReads(method.path)) components.openChanges.add(context.signal)
  const serveHere = (): Promise<unknown> => handler(request, context)
  if (!components.onLeader || context.allowsStale || ruleOf(method.path)?.servedBy !== 'leader') return serveHere()
  return components.onLeader(method, request, context, serveHere)
}

function adaptServerStream(
  method: Method,
  handler: ServerStreamHandler<unknown, unknown>,
  components: AdapterComponents,
): handleServerStreamingCall<unknown, unknown> {
  return (call) => {
    const signal = createAbort(call)
    const serve = async (): Promise<void> => {
      const context = authorise(method, call, components, signal)
      await handler(call.request, createSink(call, signal), context)
    }
    serve().then(
      () => call.end(),
      (error: unknown) => {
        logFailure({ method: method.path, peer: call.getPeer() }, error, components)
        call.emit('error', toGrpcStatus(error))
      },
    )
  }
}

function adaptDuplex(
  method: Method,
  handler: DuplexHandler<unknown, unknown>,
  components: AdapterComponents,
): handleBidiStreamingCall<unknown, unknown> {
  return (call) => {
    // A destroyed grpc-js stream sends no status, so the client would get no error. Emitting `error` sends it.
    const destroy = call.destroy.bind(call)
    call.destroy = (error) => {
      if (!error) return destroy()
      call.emit('error', toGrpcStatus(error))
      return call
    }
    try {
      handler(call, authorise(method, call, components, createAbort(call)))
    } catch (error) {
      logFailure({ method: method.path, peer: call.getPeer() }, error, components)
      call.emit('error', toGrpcStatus(error))
    }
  }
}

function authorise(
  method: Method,
  call: IncomingCall,
  components: AdapterComponents,
  signal: AbortSignal,
): CallContext {
  const { caller, forwardedBy } = components.identify(call)
  const refused = refusal(method.path, caller)
  if (refused) throw refused
  const isLocal = forwardedBy === undefined && (caller.kind === 'local' || caller.kind === 'user')
  const allowsStale = isLocal && call.metadata.get(ALLOW_STALE_KEY).length > 0 && onlyReads(method.path)
  return { caller, signal, ...(allowsStale && { allowsStale }), ...(forwardedBy === undefined ? {} : { forwardedBy }) }
}

/** Returns the address without its port, so that a new connection does not count as a new client. */
export function hostOf(address: string): string {
  const colon = address.lastIndexOf(':')
  return colon === -1 ? address : address.slice(0, colon)
}

export function callerGone(): EssaimError {
  return new EssaimError({ class: 'canceled', code: 'caller-gone', message: 'the caller disconnected' })
}

/** grpc-js emits `cancelled` when the call ends, also after a success. */
function createAbort(call: { on(event: 'cancelled', listener: () => void): unknown }): AbortSignal {
  const controller = new AbortController()
  call.on('cancelled', () => controller.abort(callerGone()))
  return controller.signal
}

function createSink(call: ServerWritableStream<unknown, unknown>, signal: AbortSignal): MessageSink<unknown> {
  return {
    write(reply) {
      return new Promise((resolve, reject) => {
        if (signal.aborted) {
          reject(signal.reason as Error)
          return
        }
        if (call.write(reply)) {
          resolve()
          return
        }
        const onDrain = (): void => {
          signal.removeEventListener('abort', onAbort)
          resolve()
        }
        const onAbort = (): void => {
          call.off('drain', onDrain)
          reject(signal.reason as Error)
        }
        call.once('drain', onDrain)
        signal.addEventListener('abort', onAbort, { once: true })
      })
    },
  }
}

/** Logs a failed call. A bug is a fault, other internal errors are errors, and refusals are warnings. */
export function logFailure(
  call: { readonly method: string; readonly peer: string },
  error: unknown,
  { logger, faults, mayWarn }: ServingComponents,
): void {
  const facts = { ...call, error: messageOf(error) }
  if (isBug(error)) faults.note({ part: 'handling of calls' }, error)
  else if (!(error instanceof EssaimError) || error.class === 'internal')
    logger.error({ ...facts, error }, 'call failed')
  else if (!isRefusal(error)) logger.debug(facts, 'call failed')
  // A refused certificate was already logged with the connection.
  else if (error.code !== 'certificate-refused' && mayWarn(`${hostOf(facts.peer)} ${error.code}`))
    logger.warn(facts, 'call refused')
}

function isRefusal(error: EssaimError): boolean {
  return error.class === 'unauthenticated' || error.class === 'permission-denied' || REFUSALS.includes(error.code)
}
