/**
 * Controls the manager process from essaimd. Adopts a running process or starts one, follows its state, and restarts it
 * if it ends.
 *
 * The process is detached: it has its own session and writes to a log file. So it survives a SIGKILL of essaimd, and is
 * found again by its local socket, which returns its pid. A manager in phase FAILED keeps running to report its error.
 * It ends by itself if a new start may help. A process of another version transfers leadership and is replaced.
 */
import type { ChildProcess } from 'node:child_process'
import { mkdirSync, rmSync } from 'node:fs'
import path from 'node:path'
import type { Client } from '@grpc/grpc-js'
import { computeBackoffMs, type BackoffSchedule } from '../../shared/base/backoff.ts'
import { bestEffortSync } from '../../shared/base/best-effort.ts'
import { endsWithin, sleep, sleepUnlessAborted, type Clock } from '../../shared/base/clock.ts'
import { ignoreFailedRequest, messageOf, unavailable } from '../../shared/base/errors.ts'
import { watchDirectory } from '../../shared/base/directory-watch.ts'
import type { Faults } from '../../shared/base/faults.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import type { Logger } from '../../shared/base/logger.ts'
import {
  identify,
  isAlive,
  isComputing,
  signalProcess,
  type ProcessIdentity,
} from '../../shared/base/process-identity.ts'
import { LocalManagerService, ManagerState } from '../../../proto/gen/local.ts'
import { pathExists, readRecord } from '../../shared/base/read-state.ts'
import { Waiters } from '../../shared/base/waiters.ts'
import { callUnary, openLocalChannel, serverStream } from '../../manager/rpc/index.ts'
import type { ServiceDefinitionOf, RpcReply, RpcRequest } from '../../manager/rpc/contract.ts'
import { takeCrashNote, toSignalCrash } from '../process/crash-note.ts'
import { toCrashFile, writeManagerConfiguration, type ManagerConfiguration } from './configuration.ts'
import { ManagerHealth } from './health.ts'
import { EXIT_DIRECTORY_TAKEN, launchManager, managerProgramDigest, maybeRotateLog } from './launch.ts'

/** A running process responds immediately, unless the machine is overloaded. */
const RESPONSE_TIMEOUT_MS = 2_000
/**
 * Timeout for a running process to respond before it counts as hung and is killed. On an overloaded machine, a healthy
 * one can take many seconds, and a restart would take longer.
 */
const HUNG_AFTER_MS = 30_000
/**
 * Node normally starts in 0.3 s, but may take many seconds on an overloaded machine. Starting a second process would
 * not help.
 */
const START_TIMEOUT_MS = 60_000
const LOG_CHECK_MS = 3_600_000
const RESTART_BACKOFF: BackoffSchedule = { firstMs: 100, maxMs: 10_000 }
/** After a process has run this long, the backoff starts again at its first value. */
const HEALTHY_AFTER_MS = 60_000
/** The process itself ends after 4 s at the latest. */
const STOP_TIMEOUT_MS = 4_500
const CALL_TIMEOUT_MS = 30_000
const LEAVE_TIMEOUT_MS = 8_000

export interface SupervisorComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
}

export interface SupervisorOptions {
  readonly execRoot: string
  /** Log file of the process. */
  readonly logFile: string
}

interface FoundProcess {
  readonly process: ProcessIdentity
  /** See `managerProgramDigest`. */
  readonly program: string
}

export class ManagerSupervisor {
  readonly health: ManagerHealth
  readonly #components: SupervisorComponents
  readonly #options: SupervisorOptions
  readonly #listeners = new Set<(state: ManagerState | undefined) => void>()
  readonly #waiters = new Waiters<ManagerState>()
  #channel: Client | undefined
  #state: ManagerState | undefined
  #process: ProcessIdentity | undefined
  #failure = ''
  #stopping: AbortController | undefined
  #loop: Promise<void> | undefined

  constructor(components: SupervisorComponents, options: SupervisorOptions) {
    this.#components = components
    this.#options = options
    this.health = new ManagerHealth(components, async () => {
      if (this.#state === undefined) return []
      const options = { timeoutMs: RESPONSE_TIMEOUT_MS }
      return (await callUnary(this.channel(), LocalManagerService.getFaults, {}, options)).faults
    })
  }

  static socketPath(execRoot: string): string {
    return path.join(execRoot, 'manager.sock')
  }

  static pidFile(execRoot: string): string {
    return path.join(execRoot, 'manager.pid')
  }

  get running(): boolean {
    return this.#stopping !== undefined
  }

  /** The last known state. Undefined while there is no process. */
  get state(): ManagerState | undefined {
    return this.#state
  }

  /** Why the process is not running. '' while it runs. */
  get failure(): string {
    return this.#failure
  }

  get pid(): number | undefined {
    return this.#process?.pid
  }

  /** Returns the channel for the control API. It is valid while the supervisor runs. */
  channel(): Client {
    this.#channel ??= openLocalChannel(this.#socket)
    return this.#channel
  }

  /** Calls the listener with each new state, or undefined when the process has exited. */
  onState(listener: (state: ManagerState | undefined) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  /** Adopts or starts the process, and keeps it running until `stop` or `detach`. */
  async start(
    configuration: ManagerConfiguration,
    options: { readonly forceNewCluster?: boolean } = {},
  ): Promise<void> {
    if (this.#stopping) return
    mkdirSync(this.#options.execRoot, { recursive: true })
    const file = await writeManagerConfiguration(configuration)
    const stopping = new AbortController()
    this.#stopping = stopping
    const rotation = this.#components.clock.every(LOG_CHECK_MS, () =>
      bestEffortSync('rotate the log of the manager', () => maybeRotateLog(this.#options.logFile)),
    )
    stopping.signal.addEventListener('abort', () => rotation.clear())
    this.#loop = this.#superviseAll(file, options.forceNewCluster === true, stopping.signal)
  }

  /** Resolves with the first matching state. Rejects with the signal's reason. */
  waitFor(matches: (state: ManagerState) => boolean, signal: AbortSignal): Promise<ManagerState> {
    const state = this.#state
    return state && !signal.aborted && matches(state) ? Promise.resolve(state) : this.#waiters.next(matches, signal)
  }

  call<M extends ServiceDefinitionOf[string]>(
    method: M,
    request: RpcRequest<M>,
    signal?: AbortSignal,
  ): Promise<RpcReply<M>> {
    return callUnary(this.channel(), method, request, { timeoutMs: CALL_TIMEOUT_MS, ...(signal ? { signal } : {}) })
  }

  /** Returns the messages of a streaming method. The sender waits for the reader. */
  stream<M extends ServiceDefinitionOf[string]>(
    method: M,
    request: RpcRequest<M>,
    signal: AbortSignal,
  ): AsyncIterable<RpcReply<M>> {
    return serverStream(this.channel(), method, request, signal)
  }

  /** Asks the other managers to remove this one from the Raft group. Does not fail if they refuse. */
  async leaveGroup(): Promise<void> {
    if (!this.#process) return
    try {
      await callUnary(this.channel(), LocalManagerService.leave, {}, { timeoutMs: LEAVE_TIMEOUT_MS })
    } catch (error) {
      this.#components.logger.warn({ error: messageOf(error) }, 'cannot leave the raft group cleanly')
    }
  }

  /** Asks the process to exit, and kills it after a timeout. */
  async stop(options: { readonly transferLeadership: boolean }): Promise<void> {
    await this.#endLoop()
    const found =
      this.#process ??
      (await this.#findProcess(RESPONSE_TIMEOUT_MS))?.process ??
      processOfFile(ManagerSupervisor.pidFile(this.#options.execRoot))
    if (found) await this.#end(found, options)
    this.#closeChannel()
    this.#process = undefined
    this.#failure = ''
    this.health.noteStop()
    this.#set(undefined)
  }

  /** Leaves the process running for the next essaimd to adopt. */
  async detach(): Promise<void> {
    await this.#endLoop()
    this.#closeChannel()
  }

  get #socket(): string {
    return ManagerSupervisor.socketPath(this.#options.execRoot)
  }

  async #endLoop(): Promise<void> {
    this.#stopping?.abort(new Error('the supervisor is stopping'))
    this.#stopping = undefined
    await this.#loop
    this.#loop = undefined
  }

  async #superviseAll(file: string, forceNewCluster: boolean, signal: AbortSignal): Promise<void> {
    const { clock, logger } = this.#components
    let starts = 0
    let force = forceNewCluster
    const ended = (): boolean => signal.aborted
    // The process may have exited while essaimd did not run.
    this.#takeCrashNote()
    while (!ended()) {
      const startedAtMs = clock.monotonicMs()
      starts += 1
      try {
        await this.#adoptOrStart(file, force, signal)
        force = false
        this.health.noteStart()
        await this.#follow(signal)
      } catch (error) {
        if (ended()) return
        this.#failure = messageOf(error)
        logger.warn({ error: this.#failure, starts }, 'cannot start the manager process; retrying')
      }
      if (ended()) return
      this.#takeCrashNote()
      this.#set(undefined)
      if (clock.monotonicMs() - startedAtMs > HEALTHY_AFTER_MS) starts = 1
      await sleepUnlessAborted(clock, computeBackoffMs(RESTART_BACKOFF, starts), signal)
    }
  }

  #takeCrashNote(): void {
    this.health.noteCrash(takeCrashNote(toCrashFile(this.#options.execRoot)))
  }

  async #adoptOrStart(file: string, forceNewCluster: boolean, signal: AbortSignal): Promise<void> {
    const { logger } = this.#components
    const found = forceNewCluster ? undefined : await this.#awaitResponse(signal)
    signal.throwIfAborted()
    if (found?.program === managerProgramDigest()) {
      this.#process = found.process
      logger.info({ pid: found.process.pid }, 'manager process adopted')
      return
    }
    if (found) {
      logger.info({ pid: found.process.pid }, 'replacing the manager process of another build')
      await this.#end(found.process, { transferLeadership: true })
      this.#closeChannel()
    }
    // A process that does not respond still holds the lock on the state directory, so no new process could start.
    // If Node.js hangs at its start, there is no pid file yet.
    const hung = processOfFile(ManagerSupervisor.pidFile(this.#options.execRoot)) ?? this.#process
    if (hung) await this.#kill(hung)
    await this.#launch(file, forceNewCluster, signal)
  }

  /** Does the same as `#findProcess`, and tells `health` about a process that runs but does not respond. */
  async #awaitResponse(signal: AbortSignal): Promise<FoundProcess | undefined> {
    const { clock } = this.#components
    const search = this.#findProcess(HUNG_AFTER_MS, signal)
    try {
      if (await endsWithin(clock, RESPONSE_TIMEOUT_MS, search)) return await search
      this.health.isSilent = true
      const found = await search
      const hung = found ? undefined : processOfFile(ManagerSupervisor.pidFile(this.#options.execRoot))
      // A process that waits for its disk, or that somebody has stopped, shows no bug.
      if (hung) this.health.noteCrash({ text: 'has hung, and essaimd has restarted it', isBug: isComputing(hung) })
      return found
    } finally {
      this.health.isSilent = false
    }
  }

  /** Returns the process that responds on the socket. */
  async #findProcess(timeoutMs: number, signal?: AbortSignal): Promise<FoundProcess | undefined> {
    const channel = openLocalChannel(this.#socket)
    try {
      const options = { timeoutMs, ...(signal ? { signal } : {}) }
      const state = await callUnary(channel, LocalManagerService.getState, {}, options).catch(ignoreFailedRequest)
      const found = state && identify(state.pid)
      return found && { process: found, program: state.program }
    } finally {
      channel.close()
    }
  }

  async #launch(file: string, forceNewCluster: boolean, signal: AbortSignal): Promise<void> {
    const { logFile } = this.#options
    // A killed process leaves its socket file. Remove it, because the new file shows that the new process is ready.
    rmSync(this.#socket, { force: true })
    const appeared = fileAppears(this.#socket, AbortSignal.any([signal, AbortSignal.timeout(START_TIMEOUT_MS)]))
    try {
      const child = launchManager({ configurationFile: file, forceNewCluster, logFile })
      child.once('exit', (_code, exitSignal) => this.health.noteCrash(toSignalCrash(exitSignal)))
      // Store the process now, so that `stop` can end it even if this start is aborted.
      this.#process = child.pid === undefined ? undefined : identify(child.pid)
      await Promise.race([
        appeared.promise,
        awaitExit(child).then((code) =>
          Promise.reject(unavailable('manager-ended', `the manager process exited: ${code}; see ${logFile}`)),
        ),
      ])
      this.#components.logger.info({ pid: child.pid }, 'manager process started')
    } finally {
      appeared.cancel()
    }
  }

  /** Follows the state until the process exits. */
  async #follow(signal: AbortSignal): Promise<void> {
    // Open a new channel. The old one may be in backoff and delay the connection.
    this.#closeChannel()
    const method = LocalManagerService.watch
    const serialize = method.requestSerialize as (value: object) => Buffer
    const stream = this.channel().makeServerStreamRequest(
      method.path,
      serialize,
      (bytes) => ManagerState.decode(bytes),
      {},
    )
    const onAbort = (): void => stream.cancel()
    signal.addEventListener('abort', onAbort, { once: true })
    try {
      await new Promise<void>((resolve, reject) => {
        stream.on('data', (state: ManagerState) => this.#set(state))
        stream.on('error', reject)
        stream.on('end', resolve)
      })
    } catch (error) {
      if (!signal.aborted)
        this.#components.logger.warn({ error: messageOf(error) }, 'manager process no longer responds')
    } finally {
      signal.removeEventListener('abort', onAbort)
    }
  }

  async #end(found: ProcessIdentity, options: { readonly transferLeadership: boolean }): Promise<void> {
    try {
      await callUnary(this.channel(), LocalManagerService.stop, options, { timeoutMs: RESPONSE_TIMEOUT_MS })
    } catch (error) {
      this.#components.logger.warn({ error: messageOf(error) }, 'manager process does not respond')
      signalProcess(found, 'SIGTERM')
    }
    if (!(await this.#waitForEnd(found, STOP_TIMEOUT_MS))) await this.#kill(found)
  }

  async #kill(found: ProcessIdentity): Promise<void> {
    signalProcess(found, 'SIGKILL')
    await this.#waitForEnd(found, STOP_TIMEOUT_MS)
  }

  /**
   * Waits for the end of a process. It polls, because the kernel does not report the end of an adopted process, which
   * is not our child.
   */
  async #waitForEnd(found: ProcessIdentity, limitMs: number): Promise<boolean> {
    const { clock } = this.#components
    const deadlineMs = clock.monotonicMs() + limitMs
    while (isAlive(found)) {
      if (clock.monotonicMs() >= deadlineMs) return false
      await sleep(clock, 20)
    }
    return true
  }

  #closeChannel(): void {
    this.#channel?.close()
    this.#channel = undefined
  }

  #set(state: ManagerState | undefined): void {
    if (state) this.#failure = ''
    if (this.#state === state) return
    this.#state = state
    this.#components.faults.notify('listeners of the manager state', this.#listeners, state)
    if (state) this.#waiters.notify(state)
  }
}

function awaitExit(child: ChildProcess): Promise<string> {
  return new Promise((resolve) => {
    child.once('error', (error) => resolve(messageOf(error)))
    child.once('exit', (code, signal) =>
      resolve(
        code === EXIT_DIRECTORY_TAKEN
          ? 'another manager process uses its directory'
          : (signal ?? `code ${String(code)}`),
      ),
    )
  })
}

function processOfFile(file: string): ProcessIdentity | undefined {
  const found = readRecord(file, (text) => JSON.parse(text) as ProcessIdentity).value
  return found && isAlive(found) ? found : undefined
}

/** Resolves when a file is created that does not exist yet. Its directory must exist. */
function fileAppears(file: string, signal: AbortSignal): { readonly promise: Promise<void>; cancel(): void } {
  const { promise, resolve, reject } = Promise.withResolvers<undefined>()
  const onChange = (): void => {
    try {
      if (pathExists(file)) resolve(undefined)
    } catch (error) {
      reject(error)
    }
  }
  const cancel = watchDirectory(path.dirname(file), onChange, file)
  signal.addEventListener(
    'abort',
    () => reject(unavailable('manager-start-timeout', 'the manager process did not start in time')),
    { once: true },
  )
  // If the launch fails, nobody waits for this promise. Its rejection must not crash the process.
  void whenSettled(promise)
  return { promise, cancel }
}
