/**
 * Calls the manager's gRPC service for the API's routes, with promises and async iterables.
 *
 * Errors have the HTTP status that dockerd uses, and for calls that dockerd has, its message (`rpc error: code = … desc
 * = …`). As in dockerd, "not found" errors keep their own message. On a node that is not a manager, every call fails
 * with `not-a-manager`.
 */
import { Metadata, type Client, type ServiceError } from '@grpc/grpc-js'
import { ControlService } from '../../proto/gen/control.ts'
import type { Clock } from '../shared/base/clock.ts'
import { EssaimError, type ErrorClass } from '../shared/base/errors.ts'
import { ALLOW_STALE_KEY, FORWARDED_CALLER_KEY } from '../shared/peer/authorisation.ts'
import type { ControlClient } from '../shared/peer/control-client.ts'

export type { ControlClient }

export interface ControlClientComponents {
  /**
   * Returns the channel to this node's manager, or undefined while the node is not a manager. Called for each request.
   */
  channel(): Client | undefined
  /** Resolves when the manager can respond. Each call waits for this, because a manager may have just started. */
  ready?(signal?: AbortSignal): Promise<void>
  /** Converts a gRPC error to the error that the manager threw (`fromServiceError` in the manager's rpc directory). */
  errorOf(error: unknown): EssaimError
  readonly clock: Clock
  /** Makes all calls on behalf of this viewer or deployer. `images` may grow between calls. */
  readonly user?: { readonly userId: string; readonly images: readonly string[] }
}

export interface ControlClientOptions {
  /** Timeout for calls with a single response. It must be longer than the election of a new leader. */
  readonly timeoutMs: number
}

const DEFAULT_CONTROL_TIMEOUT_MS = 20_000

const allowingStale = new WeakSet<AbortSignal>()

/** Lets this node's manager serve the reads that are made with a request's signal, also without a majority. */
export function allowStaleReads(signal: AbortSignal): void {
  allowingStale.add(signal)
}

export function createControlClient(
  components: ControlClientComponents,
  options: ControlClientOptions = { timeoutMs: DEFAULT_CONTROL_TIMEOUT_MS },
): ControlClient {
  const calls = Object.keys(ControlService).map((key) => {
    const method = ControlService[key as keyof ControlClient]
    const call = (request: unknown, signal?: AbortSignal): unknown =>
      method.responseStream
        ? streamed(components, method, request, signal)
        : unary(components, options, method, request, signal)
    return [key, call]
  })
  return Object.fromEntries(calls) as ControlClient
}

interface Method {
  readonly path: string
  readonly requestSerialize: (value: never) => Buffer
  readonly responseDeserialize: (value: Buffer) => unknown
}

function channelOf({ channel }: ControlClientComponents): Client {
  const client = channel()
  if (client === undefined) throw notAManager()
  return client
}

function metadataFor({ user }: ControlClientComponents, signal?: AbortSignal): Metadata {
  const metadata = new Metadata()
  if (signal !== undefined && allowingStale.has(signal)) metadata.set(ALLOW_STALE_KEY, '1')
  if (user !== undefined) metadata.set(FORWARDED_CALLER_KEY, JSON.stringify({ kind: 'user', ...user }))
  return metadata
}

async function unary(
  components: ControlClientComponents,
  options: ControlClientOptions,
  method: Method,
  request: unknown,
  signal?: AbortSignal,
): Promise<unknown> {
  await components.ready?.(signal)
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted()
    const onAbort = (): void => call.cancel()
    const call = channelOf(components).makeUnaryRequest(
      method.path,
      method.requestSerialize as (value: unknown) => Buffer,
      method.responseDeserialize,
      request,
      metadataFor(components, signal),
      { deadline: components.clock.wallMs() + options.timeoutMs },
      (error: ServiceError | null, reply: unknown) => {
        signal?.removeEventListener('abort', onAbort)
        if (error === null) resolve(reply)
        else
          reject(
            signal?.aborted === true ? (signal.reason as Error) : asDaemonError(components.errorOf(error), method.path),
          )
      },
    )
    signal?.addEventListener('abort', onAbort, { once: true })
  })
}

async function* streamed(
  components: ControlClientComponents,
  method: Method,
  request: unknown,
  signal?: AbortSignal,
): AsyncGenerator<unknown, void> {
  await components.ready?.(signal)
  signal?.throwIfAborted()
  const call = channelOf(components).makeServerStreamRequest(
    method.path,
    method.requestSerialize as (value: unknown) => Buffer,
    method.responseDeserialize,
    request,
    metadataFor(components),
    {},
  )
  const onAbort = (): void => call.cancel()
  signal?.addEventListener('abort', onAbort, { once: true })
  try {
    for await (const reply of call) yield reply
  } catch (error) {
    throw signal?.aborted === true ? (signal.reason as Error) : asDaemonError(components.errorOf(error), method.path)
  } finally {
    signal?.removeEventListener('abort', onAbort)
    call.cancel()
  }
}

function notAManager(): EssaimError {
  return new EssaimError({
    class: 'unavailable',
    code: 'not-a-manager',
    message:
      'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to swarm and try again.',
    retryable: false,
  })
}

/** The name of the gRPC status, and the HTTP status that dockerd returns for it. */
const NAMED: Readonly<Partial<Record<ErrorClass, readonly [name: string, status: number]>>> = {
  'invalid-argument': ['InvalidArgument', 400],
  'already-exists': ['AlreadyExists', 409],
  'failed-precondition': ['FailedPrecondition', 400],
  'permission-denied': ['PermissionDenied', 403],
  'not-implemented': ['Unimplemented', 501],
  'resource-exhausted': ['ResourceExhausted', 500],
  'deadline-exceeded': ['DeadlineExceeded', 500],
  'out-of-range': ['OutOfRange', 400],
}
/** These errors get no prefix `rpc error:`, because dockerd reports them itself, without a gRPC call. */
const PLAIN_CODES = ['no-leader', 'not-a-manager', 'not-granted']
/** Scripts match the prefix in errors about these objects of dockerd. Elsewhere it would only hide the message. */
const DOCKER_CALL =
  /\/(?:(?:Create|Get|List|Update|Remove)(?:Cluster|Node|Service|Task|Network|Secret|Config)s?|Logs|Attach)$/
const AMBIGUOUS = /-ambiguous$/
/** The messages of grpc-js when the other side ends during a call. */
const CONNECTION_ENDED = /^(Connection dropped|Received RST_STREAM with code 0|read ECONNRESET)/

/**
 * Returns the error with dockerd's message and HTTP status. Keeps its code and facts.
 *
 * @param path of the gRPC method that failed
 */
export function asDaemonError(error: EssaimError, path: string): EssaimError {
  if (error.class === 'not-found' || PLAIN_CODES.includes(error.code) || AMBIGUOUS.test(error.code)) return error
  if (error.code === 'rpc-failed' && CONNECTION_ENDED.test(error.message)) {
    const message = 'a manager stopped or lost its connection during the call; a change may or may not have been made'
    return new EssaimError({ class: 'unavailable', code: error.code, message, cause: error })
  }
  // dockerd's managers return an error without a status here. gRPC reports it as "Unknown".
  const [name, status] =
    error.code === 'out-of-sequence' ? ['Unknown', 500] : (NAMED[error.class] ?? [undefined, undefined])
  if (name === undefined) return error
  return new EssaimError({
    class: error.class,
    code: error.code,
    message: DOCKER_CALL.test(path) ? `rpc error: code = ${name} desc = ${error.message}` : error.message,
    facts: { ...error.facts, status },
    retryable: error.retryable,
    cause: error,
    ...(error.hint === undefined ? {} : { hint: error.hint }),
  })
}
