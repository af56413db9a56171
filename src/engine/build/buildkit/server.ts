/**
 * BuildKit's protocol, as buildx uses it with a Docker engine: builds, their progress and the build cache.
 *
 * One build consists of several calls, which arrive in any order and carry the client's reference. `Solve` lasts as
 * long as the build. `Status` reports its progress. The client acts as the frontend: it asks for the result of a
 * Dockerfile (`frontend.Solve`) and returns that result (`Return`). The build starts only then, or when the client or
 * another build needs its result. Files, secrets and credentials come from the client's session, which is a separate
 * connection.
 */
import type { Duplex } from 'node:stream'
import { Server, ServerCredentials, type ConnectionInjector, type Metadata } from '@grpc/grpc-js'
import {
  ControlService,
  StatusResponse,
  type SolveRequest,
  type SolveResponse,
  type StatusRequest,
} from '../../../../proto/gen/buildkit.ts'
import {
  LLBBridgeService,
  type FrontendSolveRequest,
  type FrontendSolveResponse,
  type ReturnRequest,
} from '../../../../proto/gen/buildkit_frontend.ts'
import { sleep, type Clock } from '../../../shared/base/clock.ts'
import {
  canceled,
  EssaimError,
  failedPrecondition,
  hasCode,
  messageOf,
  notImplemented,
  unavailable,
} from '../../../shared/base/errors.ts'
import { untilAborted, whenSettled } from '../../../shared/base/lifecycle.ts'
import { cacheHandlers } from './cache.ts'
import { streamed, unary, type BuildkitParts, type ServedCall } from './calls.ts'
import { ClientFiles, contextOf, fetchCredentials, readSecret, sshAgentOf } from './client-files.ts'
import { ClientObjects } from './client-objects.ts'
import { CallFailure, failure, CallCancelled } from './failure.ts'
import { sendArchive, sendDirectory } from './file-send.ts'
import { BuildHistory } from './history.ts'
import { toDefinition, toJobId, toNamedContexts } from './named-contexts.ts'
import { askedBuild, cacheSources, toExport, type AskedBuild, type FrontendAttributes } from './request.ts'
import { Session } from './session.ts'
import { Trace } from './trace.ts'

/** How long a finished job is kept. If a build fails immediately, the client's `Status` call arrives after its end. */
const REMEMBERED_MS = 30_000
const BUILD_ID = 'buildkit-controlapi-buildid'

const CAPABILITIES = [
  'solve.base',
  'return',
  'proto.refarray',
  'reference.output',
  'frontend.inputs',
  'gateway.evaluate',
]

type ExporterResponse = Readonly<Record<string, string>>

interface Job {
  readonly request: SolveRequest
  /** The signal of the `Solve` call. */
  readonly signal: AbortSignal
  readonly trace: Trace
  /** Resolves when the client calls `Return`. False if there is nothing to build. */
  readonly asked: PromiseWithResolvers<boolean>
  readonly ended: PromiseWithResolvers<void>
  /** The jobs whose results are named contexts of this one, by the client's name for each. */
  readonly inputs: Map<string, Job>
  /** Options of the client's last `frontend.Solve`. */
  options?: FrontendAttributes
  /** Set when the build has started. */
  response?: Promise<ExporterResponse>
  imageId?: string
}

interface SessionBuild {
  readonly asked: AskedBuild
  readonly attributes: FrontendAttributes
  /** The images of `Job.inputs`. */
  readonly inputs: ReadonlyMap<string, string>
  readonly session: Session
  readonly trace: Trace
  readonly signal: AbortSignal
}

export class BuildkitServer {
  readonly #parts: BuildkitParts
  readonly #server = new Server({ 'grpc.enable_channelz': 0 })
  readonly #injector: ConnectionInjector
  readonly #jobs: ClientObjects<Job>
  readonly #sessions: ClientObjects<Session>
  readonly #history: BuildHistory
  readonly #attached = new Set<Session>()

  constructor(parts: BuildkitParts) {
    this.#parts = parts
    this.#jobs = new ClientObjects(parts.clock, 'job')
    this.#sessions = new ClientObjects(parts.clock, 'session')
    this.#history = new BuildHistory(parts)
    const { logger } = parts
    this.#server.addService(ControlService, {
      solve: unary(logger, (call, request: SolveRequest) => this.#solve(call, request)),
      status: streamed(logger, (call, request: StatusRequest, write: (response: StatusResponse) => Promise<void>) =>
        this.#status(call, request, write),
      ),
      ...cacheHandlers(parts),
      ...this.#history.handlers(),
    })
    this.#server.addService(LLBBridgeService, {
      ping: unary(logger, async () => ({
        frontendCapabilities: CAPABILITIES.map((id) => ({ id, enabled: true })),
      })),
      solve: unary(logger, (call, request: FrontendSolveRequest) => this.#frontendSolve(call, request)),
      evaluate: unary(logger, (call) => this.#evaluate(call)),
      return: unary(logger, (call, request: ReturnRequest) => this.#return(call, request)),
    })
    this.#injector = this.#server.createConnectionInjector(ServerCredentials.createInsecure())
  }

  /** Serves a client's gRPC calls on a connection that was upgraded to HTTP/2. */
  serve(connection: Duplex): void {
    this.#injector.injectConnection(connection)
  }

  /**
   * Accepts the connection on which a client serves its session.
   * @param id the client's id for the session
   * @param directoryKey identifies the directory that the client builds, the same in each session; '' if unknown
   * @returns when the client has disconnected
   */
  async attach(id: string, directoryKey: string, connection: Duplex): Promise<void> {
    const session = new Session(connection, directoryKey)
    this.#attached.add(session)
    this.#sessions.add(id, session)
    await closeWhenSilent(session, this.#parts.clock)
    this.#sessions.remove(id, session)
    this.#attached.delete(session)
  }

  stop(): void {
    for (const session of this.#attached) session.close()
    this.#injector.destroy()
    this.#server.forceShutdown()
  }

  async #solve({ signal }: ServedCall, request: SolveRequest): Promise<SolveResponse> {
    const { clock } = this.#parts
    const job: Job = {
      request,
      signal,
      inputs: new Map(),
      trace: new Trace(clock),
      asked: Promise.withResolvers(),
      ended: Promise.withResolvers(),
    }
    // A rejection may come when nobody waits for this promise. It must not crash the process.
    void whenSettled(job.asked.promise)
    signal.addEventListener('abort', () => job.asked.reject(signal.reason), { once: true })
    this.#jobs.add(request.ref, job)
    try {
      if (request.definition.length > 0 || Object.keys(request.frontendInputs).length > 0)
        throw notImplemented(
          'no-such-frontend',
          "builds in BuildKit's low-level form (LLB) are not supported: this engine builds Dockerfiles",
        )
      if (request.frontend !== '') job.options = frontendOptions(request.frontend, request.frontendAttributes)
      else if (!(await job.asked.promise)) return { exporterResponse: {} }
      return { exporterResponse: await this.#buildOnce(job) }
    } finally {
      job.ended.resolve()
      clock.after(REMEMBERED_MS, () => this.#jobs.remove(request.ref, job))
    }
  }

  /**
   * Builds an image for Docker clients older than buildx. They send options with `POST /build` and read the progress
   * from its response.
   * @param follow receives each encoded `StatusResponse`.
   * @returns the image's id.
   * @throws failed-precondition `build-failed`
   */
  async build(
    sessionId: string,
    asked: AskedBuild,
    context: FrontendAttributes,
    follow: (status: Uint8Array) => Promise<void>,
    call: AbortSignal,
  ): Promise<string> {
    const trace = new Trace(this.#parts.clock)
    await trace.read((response) => follow(StatusResponse.encode(response).finish()))
    const session = await this.#sessions.get(sessionId, call)
    try {
      return await this.#buildImage({
        asked,
        attributes: context,
        inputs: new Map(),
        session,
        trace,
        signal: AbortSignal.any([call, session.signal]),
      })
    } catch (cause) {
      throw failedPrecondition('build-failed', messageOf(cause), { cause })
    }
  }

  #buildOnce(job: Job): Promise<ExporterResponse> {
    const { request, options, trace } = job
    if (options === undefined) throw failedPrecondition('no-dockerfile', 'the client has not asked for a Dockerfile')
    job.response ??= this.#history.record(request.ref, options, trace, () => this.#build(job, options))
    return job.response
  }

  async #buildInput([name, job]: readonly [string, Job]): Promise<readonly [string, string]> {
    await this.#buildOnce(job)
    return [name, job.imageId ?? '']
  }

  async #build(job: Job, attributes: FrontendAttributes): Promise<ExporterResponse> {
    const { request, trace, signal: call } = job
    const { tags, files } = toExport(request)
    const asked = askedBuild(attributes, tags, cacheSources(request), request.entitlements)
    const session = await this.#sessions.get(request.session, call)
    const signal = AbortSignal.any([call, session.signal])
    const building = [...job.inputs].map((input) => this.#buildInput(input))
    const inputs = new Map(await untilAborted(Promise.all(building), signal))
    const id = await this.#buildImage({ asked, attributes, inputs, session, trace, signal })
    job.imageId = id
    if (files !== undefined) return await this.#sendFiles(id, files, session, trace, signal)
    return {
      'containerimage.digest': id,
      'containerimage.config.digest': id,
      ...(tags.length === 0 ? {} : { 'image.name': tags.join(',') }),
    }
  }

  /** Builds the image. @returns its id. @throws CallFailure */
  async #buildImage({ asked, attributes, inputs, session, trace, signal }: SessionBuild): Promise<string> {
    const files = new ClientFiles(session, trace, asked.dockerfile)
    trace.stopWaitingOn(signal)
    try {
      const id = await this.#parts.builder.build(
        {
          ...asked,
          context: contextOf(attributes, session, files, signal),
          contexts: toNamedContexts(attributes, inputs, (name) => files.named(name)),
          credentials: (registry, abort) => fetchCredentials(session, registry, abort),
          secret: (name, abort) => readSecret(session, name, abort),
          sshAgent: (name, abort) => sshAgentOf(session, name, abort),
        },
        trace,
        signal,
      )
      await trace.finish()
      return id
    } catch (error) {
      if (signal.aborted) throw new CallCancelled(await trace.fail(canceled('build-cancelled', 'context canceled')))
      const line =
        error instanceof EssaimError && typeof error.facts['line'] === 'number'
          ? error.facts['line']
          : (trace.failedStep?.line ?? 0)
      throw failure(await trace.fail(error), { ...files.shown, line })
    }
  }

  async #sendFiles(
    id: string,
    output: 'local' | 'tar',
    session: Session,
    trace: Trace,
    signal: AbortSignal,
  ): Promise<Readonly<Record<string, string>>> {
    const tree = await this.#parts.builder.open(id)
    try {
      await trace.within(output === 'local' ? 'exporting to client directory' : 'exporting to client tarball', () =>
        (output === 'local' ? sendDirectory : sendArchive)(session, tree.directory, signal),
      )
      return {}
    } finally {
      tree.close()
    }
  }

  async #status(
    { signal }: ServedCall,
    { ref }: StatusRequest,
    write: (response: StatusResponse) => Promise<void>,
  ): Promise<void> {
    const stored = this.#jobs.has(ref) ? undefined : this.#history.logOf(ref)
    for (const response of stored ?? []) await write(response)
    if (stored !== undefined) return
    const { trace, ended } = await this.#jobs.get(ref, signal)
    const stop = await trace.read(write)
    signal.addEventListener('abort', stop, { once: true })
    await ended.promise
    stop()
  }

  async #frontendSolve(
    { signal, metadata }: ServedCall,
    request: FrontendSolveRequest,
  ): Promise<FrontendSolveResponse> {
    const job = await this.#jobs.get(jobOf(metadata), signal)
    if (request.definition.length > 0) throw notImplemented('no-such-frontend', 'this engine only builds Dockerfiles')
    job.options = frontendOptions(request.frontend, request.frontendOptions)
    for (const [name, definition] of Object.entries(request.frontendInputs))
      job.inputs.set(name, await this.#jobs.get(toJobId(name, definition), signal))
    return { result: { reference: { id: 'dockerfile', definition: toDefinition(job.request.ref) } } }
  }

  async #evaluate({ signal, metadata }: ServedCall): Promise<object> {
    await this.#buildOnce(await this.#jobs.get(jobOf(metadata), signal))
    return {}
  }

  async #return({ signal, metadata }: ServedCall, { result, error }: ReturnRequest): Promise<object> {
    const job = await this.#jobs.get(jobOf(metadata), signal)
    if (error !== undefined && error.code !== 0) job.asked.reject(new CallFailure(error))
    else job.asked.resolve((result?.reference?.id ?? '') !== '')
    return {}
  }
}

const jobOf = (metadata: Metadata): string => String(metadata.get(BUILD_ID)[0] ?? '')

/** Checks the frontend and returns its options. @throws not-implemented `no-such-frontend` */
function frontendOptions(frontend: string, options: FrontendAttributes): FrontendAttributes {
  if (frontend !== 'dockerfile.v0')
    throw notImplemented('no-such-frontend', `frontend ${frontend} is not supported (allowed: dockerfile.v0)`)
  const { requestid: request, ...others } = options
  if (request !== undefined)
    throw notImplemented(
      'no-such-frontend',
      `${request} is not supported: this engine builds Dockerfiles, but does not analyse them`,
    )
  return others
}

const HEALTH_PERIOD_MS = 2_000
/** Timeout for a response. A client may be busy with files for some time. */
const HEALTH_TIMEOUT_MS = 60_000

/**
 * Checks the client's health until a check fails, and then closes the session. Docker clients older than buildx leave
 * the connection open after a build, and expect the engine to notice.
 */
async function closeWhenSilent(session: Session, clock: Clock): Promise<void> {
  // eslint-disable-next-line essaim/no-discarded-errors -- every error closes the session
  try {
    for (;;) {
      await sleep(clock, HEALTH_PERIOD_MS, session.signal)
      await checkHealth(session, clock)
    }
  } catch {
    session.close()
  }
}

async function checkHealth(session: Session, clock: Clock): Promise<void> {
  const late = new AbortController()
  const timer = clock.after(HEALTH_TIMEOUT_MS, () =>
    late.abort(unavailable('session-silent', 'the client no longer responds')),
  )
  try {
    await session.ask('/grpc.health.v1.Health/Check', new Uint8Array(), late.signal)
  } catch (error) {
    // A refusal is also a response: the client is alive.
    if (!hasCode(error, 'session-refused')) throw error
  } finally {
    timer.clear()
  }
}
