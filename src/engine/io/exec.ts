/** Runs additional processes in containers, for `docker exec` and health probes. */
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { bestEffort, bestEffortSync } from '../../shared/base/best-effort.ts'
import { endsWithin } from '../../shared/base/clock.ts'
import { conflict, invalidArgument, notFound } from '../../shared/base/errors.ts'
import { newLocalId } from '../../shared/base/ids.ts'
import type { ExecCreateRequest, ExecInspect } from '../../shared/api-types/containers.ts'
import {
  giveStreams,
  hangUpSession,
  killProbe,
  resizeTerminal,
  StreamHub,
  type OutputChunk,
  type Subscription,
} from '../../runtime/container/index.ts'
import {
  planCapabilities,
  processCapabilities,
  resolveUser,
  specJson,
  type AccountFiles,
} from '../../runtime/spec/index.ts'
import type { OciProcess, OciSpec } from '../../runtime/oci/runtime-spec.ts'
import { ownerOnHost } from '../../runtime/userns/index.ts'
import type { Container } from '../container.ts'
import { bundleDirectory, cgroupOf, shortDigest, type EngineContext } from '../context.ts'
import type { AttachedStreams } from '../contract.ts'
import { mergeEnvironment } from '../create/create-request.ts'
import { linkEnvironment } from '../network/links.ts'
import { accountsOf } from '../files/running-root.ts'
import { environment } from '../lifecycle/spec-input.ts'
import { execError, exitCodeOfExecFailure } from '../lifecycle/start-error.ts'
import { createInput } from './output.ts'

/** Number of execs per container that are kept besides the running ones. Beyond it, the oldest is removed. */
const KEPT_EXECS = 64
/** How long a resize waits for an exec to start. dockerd waits equally long before it reports an error. */
const RESIZE_TIMEOUT_MS = 10_000
/** A command that outlasts its hang-up for this long is killed. */
const HANG_UP_GRACE_MS = 5_000

interface Exec {
  readonly id: string
  readonly container: Container
  readonly request: ExecCreateRequest
  readonly hub: StreamHub
  state: 'created' | 'running' | 'ended'
  exitCode: number | null
  pid: number
  /** Resolves when the exit code is known. */
  readonly done: Promise<undefined>
  readonly finish: () => void
  /** Resolves when the command has started, so that its terminal exists. If the start fails, only `done` resolves. */
  readonly began: PromiseWithResolvers<undefined>
}

export interface ExecStartOptions {
  readonly detach: boolean
  readonly tty: boolean
  readonly height?: number
  readonly width?: number
  /** Ends the command when its client leaves, or ends the input. */
  readonly hangsUp?: boolean
  /** Aborts a start that has not finished. */
  readonly deadline?: AbortSignal
}

export class ExecTable {
  readonly #context: EngineContext
  readonly #execs = new Map<string, Exec>()

  constructor(context: EngineContext) {
    this.#context = context
  }

  /** Creates an exec. @throws conflict if the container is not running */
  async create(container: Container, request: ExecCreateRequest): Promise<string> {
    requireRunning(container)
    if (!request.Cmd?.length) throw invalidArgument('no-command', 'No exec command specified')
    // Check the user now. During `start`, an error could reach the client only as output of the command.
    if (request.User) resolveUser(request.User, [], await accountsOf(this.#context, container))
    // The container may have ended meanwhile.
    requireRunning(container)
    const id = newLocalId()
    this.#forgetOldest(container)
    const { promise, resolve } = Promise.withResolvers<undefined>()
    this.#execs.set(id, {
      id,
      container,
      request,
      hub: new StreamHub(),
      state: 'created',
      exitCode: null,
      pid: 0,
      done: promise,
      finish: () => resolve(undefined),
      began: Promise.withResolvers<undefined>(),
    })
    container.execIds.add(id)
    this.#context.events.container(container, `exec_create: ${request.Cmd.join(' ')}`, { execID: id })
    return id
  }

  #forgetOldest(container: Container): void {
    const idle = [...container.execIds].filter((id) => this.#execs.get(id)?.state !== 'running')
    for (const id of idle.slice(0, 1 - KEPT_EXECS)) {
      this.#execs.delete(id)
      container.execIds.delete(id)
    }
  }

  /**
   * Resolves when no command in the container is running or starting. The kernel kills them together with the
   * container's first process, and conmon then reports it.
   */
  async allEnded(container: Container): Promise<void> {
    await Promise.all(this.running(container).flatMap((id) => this.#execs.get(id)?.done ?? []))
  }

  forgetContainer(container: Container): void {
    for (const id of container.execIds) {
      const exec = this.#execs.get(id)
      exec?.hub.finish()
      this.#execs.delete(id)
    }
    container.execIds.clear()
  }

  /** Returns the ids that `inspect` of the container shows. */
  running(container: Container): readonly string[] {
    return [...container.execIds].filter((id) => this.#execs.get(id)?.state === 'running')
  }

  #get(id: string): Exec {
    const exec = this.#execs.get(id)
    if (!exec) throw notFound('no-such-exec', `No such exec instance: ${id}`)
    return exec
  }

  /** @throws conflict `exec-ended`, `exec-running`, `container-not-running`, `container-paused` */
  async start(id: string, options: ExecStartOptions, signal: AbortSignal): Promise<AttachedStreams | undefined> {
    const exec = this.#get(id)
    if (exec.state === 'ended') throw conflict('exec-ended', `Error: Exec command ${id} has already run`)
    if (exec.state === 'running') throw conflict('exec-running', `Error: Exec command ${id} is already running`)
    const { request } = exec
    const tty = request.Tty ?? false
    const streamNames = options.detach
      ? []
      : [
          ...(request.AttachStdout ? ['stdout' as const] : []),
          ...(request.AttachStderr || tty ? ['stderr' as const] : []),
        ]
    const subscription = options.detach ? undefined : exec.hub.subscribe(streamNames)
    try {
      await this.#run(exec, options)
    } catch (error) {
      subscription?.close()
      throw error
    }
    if (!subscription) return undefined
    const left = Promise.withResolvers<undefined>()
    if (options.hangsUp) void left.promise.then(() => bestEffort('hang up an exec', () => this.#hangUp(exec)))
    return attached(exec, subscription, signal, () => left.resolve(undefined))
  }

  async #hangUp(exec: Exec): Promise<void> {
    if (exec.state !== 'running') return
    const { clock } = this.#context.options
    const processes = (): readonly number[] => this.#listProcesses(exec.container)
    hangUpSession(exec.pid, processes())
    if (!(await endsWithin(clock, HANG_UP_GRACE_MS, exec.done))) await killProbe(exec.pid, processes, clock)
  }

  #listProcesses(container: Container): readonly number[] {
    return this.#context.cgroups.processes(cgroupOf(this.#context, container))
  }

  async #run(exec: Exec, options: ExecStartOptions): Promise<void> {
    const { container, request } = exec
    exec.state = 'running'
    const directory = join(bundleDirectory(this.#context, container.id), 'x', shortDigest(exec.id))
    const specPath = join(directory, 'process.json')
    let release = (): void => undefined
    try {
      // This failure needs an exit code too, because docker treats a missing one as 0.
      requireRunning(container)
      const spec = this.#process(exec, options, await accountsOf(this.#context, container, options.deadline))
      const { remapped } = container.progress
      const hostUser = remapped && ownerOnHost(spec.user, remapped)
      while (container.thawed) await container.thawed
      const start = Promise.race([exec.began.promise, exec.done])
      container.execStarts.add(start)
      void start.then(() => container.execStarts.delete(start))
      mkdirSync(directory, { recursive: true, mode: 0o700 })
      writeFileSync(specPath, specJson(spec), { mode: 0o600 })
      const launch = this.#context.runtime(container.facts.hostConfig.Runtime).exec({
        containerId: container.id,
        directory,
        specPath,
        terminal: request.Tty ?? false,
        stdin: request.AttachStdin ?? false,
        signal: options.deadline,
        onExit: (exitCode) => {
          this.#ended(exec, directory, exitCode)
        },
      })
      release = launch.release
      await launch.attachable
      if (hostUser) giveStreams(await launch.monitor, hostUser)
      if (exec.hub.hasClients || !options.detach) exec.hub.connect(directory)
      launch.release()
      exec.pid = await launch.started
      exec.began.resolve(undefined)
      this.#context.events.container(container, `exec_start: ${(request.Cmd ?? []).join(' ')}`, { execID: exec.id })
    } catch (thrown) {
      release()
      const error = execError(thrown, request.Cmd?.[0] ?? '')
      exec.state = 'ended'
      exec.exitCode = exitCodeOfExecFailure(error)
      exec.hub.finish()
      exec.finish()
      removeFiles(directory)
      throw error
    }
  }

  #ended(exec: Exec, directory: string, exitCode: number | undefined): void {
    // If conmon disappears, there is no exit code. 255 is what Docker shows for a lost container.
    exec.exitCode = exitCode ?? 255
    exec.state = 'ended'
    exec.hub.finish()
    exec.finish()
    removeFiles(directory)
    this.#context.events.container(exec.container, 'exec_die', { execID: exec.id, exitCode: String(exec.exitCode) })
  }

  #process(exec: Exec, options: ExecStartOptions, accounts: AccountFiles): OciProcess {
    const { container, request } = exec
    const { config } = container.facts
    const spec = JSON.parse(
      readFileSync(join(bundleDirectory(this.#context, container.id), 'config.json'), 'utf8'),
    ) as OciSpec
    const user = resolveUser(request.User || config.User, container.facts.hostConfig.GroupAdd ?? [], accounts)
    const tty = request.Tty ?? false
    const linked = linkEnvironment(container, this.#context.options.plane, this.#context.containerIndex)
    const requested = {
      privileged: container.facts.hostConfig.Privileged || (request.Privileged ?? false),
      add: container.facts.hostConfig.CapAdd ?? [],
      drop: container.facts.hostConfig.CapDrop ?? [],
    }
    const height = options.height ?? request.ConsoleSize?.[0] ?? 0
    const width = options.width ?? request.ConsoleSize?.[1] ?? 0
    return {
      terminal: tty,
      ...(tty && height > 0 && width > 0 ? { consoleSize: { height, width } } : {}),
      user: {
        uid: user.uid,
        gid: user.gid,
        ...(spec.process.user.umask !== undefined && { umask: spec.process.user.umask }),
        ...(user.additionalGids.length > 0 ? { additionalGids: user.additionalGids } : {}),
      },
      args: request.Cmd ?? [],
      env: environment(
        [...mergeEnvironment(linked, config.Env), ...(request.Env ?? [])],
        config.Hostname,
        tty,
        user.home,
      ),
      cwd: request.WorkingDir || config.WorkingDir || '/',
      capabilities: processCapabilities(planCapabilities(requested, this.#context.kernel.capabilities), user.uid),
      rlimits: spec.process.rlimits ?? [],
      noNewPrivileges: spec.process.noNewPrivileges ?? false,
      oomScoreAdj: container.oomScoreAdj ?? spec.process.oomScoreAdj ?? 0,
      ...(spec.process.apparmorProfile === undefined ? {} : { apparmorProfile: spec.process.apparmorProfile }),
    }
  }

  /** @throws conflict `exec-not-running` */
  async resize(id: string, height: number, width: number): Promise<void> {
    const exec = this.#get(id)
    // Clients send the size as soon as they are connected, which may be before the terminal exists.
    if (exec.pid === 0 && exec.state !== 'ended') {
      const begun = Promise.race([exec.began.promise, exec.done])
      await endsWithin(this.#context.options.clock, RESIZE_TIMEOUT_MS, begun)
    }
    if (exec.pid === 0 || exec.state === 'ended')
      throw conflict('exec-not-running', `Exec command ${id} is not running`)
    await resizeTerminal(
      join(bundleDirectory(this.#context, exec.container.id), 'x', shortDigest(exec.id)),
      height,
      width,
    )
  }

  /** @throws not-found `no-such-exec` */
  inspect(id: string): ExecInspect {
    const exec = this.#get(id)
    const [entrypoint = '', ...args] = exec.request.Cmd ?? []
    return {
      ID: id,
      Running: exec.state === 'running',
      ExitCode: exec.exitCode,
      ProcessConfig: {
        tty: exec.request.Tty ?? false,
        entrypoint,
        arguments: args,
        privileged: exec.request.Privileged ?? false,
        ...(exec.request.User ? { user: exec.request.User } : {}),
      },
      OpenStdin: exec.request.AttachStdin ?? false,
      OpenStderr: exec.request.AttachStderr ?? false,
      OpenStdout: exec.request.AttachStdout ?? false,
      CanRemove: exec.state === 'ended',
      ContainerID: exec.container.id,
      DetachKeys: exec.request.DetachKeys ?? '',
      Pid: exec.pid,
    }
  }

  /**
   * Runs a command to its end. Kills it with its children if `signal` aborts, and returns its output until then.
   *
   * @throws conflict `container-not-running`, `container-paused`; invalid-argument `no-command`
   */
  async probe(
    container: Container,
    command: readonly string[],
    limitBytes: number,
    signal: AbortSignal,
  ): Promise<{ readonly exitCode: number; readonly output: string }> {
    const id = await this.create(container, { Cmd: command, AttachStdout: true, AttachStderr: true })
    const exec = this.#get(id)
    const kill = (): void => {
      const processes = (): readonly number[] => this.#listProcesses(container)
      if (exec.pid > 0 && exec.state === 'running') void killProbe(exec.pid, processes, this.#context.options.clock)
    }
    signal.addEventListener('abort', kill, { once: true })
    try {
      const streams = await this.start(id, { detach: false, tty: false, deadline: signal }, signal)
      // The timeout was reached before there was a process to kill.
      if (signal.aborted) kill()
      const chunks: Buffer[] = []
      let size = 0
      for await (const { data } of streams?.output ?? []) {
        if (size < limitBytes) chunks.push(data.subarray(0, limitBytes - size))
        size += data.length
      }
      return { exitCode: exec.exitCode ?? 255, output: Buffer.concat(chunks).toString('utf8') }
    } finally {
      signal.removeEventListener('abort', kill)
      this.#execs.delete(id)
      container.execIds.delete(id)
    }
  }
}

/** The directory is in the container's bundle, so it is removed with that at the latest. */
function removeFiles(directory: string): void {
  bestEffortSync('remove the files of an exec', () => rmSync(directory, { recursive: true, force: true }))
}

/** @param onLeave is called when the client has left, or has ended the input */
function attached(exec: Exec, subscription: Subscription, signal: AbortSignal, onLeave: () => void): AttachedStreams {
  const close = (): void => {
    subscription.close()
    if (exec.request.AttachStdin) exec.hub.closeStdin()
    onLeave()
  }
  if (signal.aborted) close()
  else signal.addEventListener('abort', close, { once: true })
  return {
    tty: exec.request.Tty ?? false,
    stdin: exec.request.AttachStdin ? createInput(exec.hub, true).once('finish', onLeave) : undefined,
    output: untilDone(subscription, exec.done, signal),
    close,
  }
}

/**
 * Ends the output only when the exit code is known. Clients ask for it as soon as the output ends, but conmon reports
 * it slightly later. conmon also reports a killed command, so the wait always ends.
 */
async function* untilDone(
  subscription: Subscription,
  done: Promise<undefined>,
  signal: AbortSignal,
): AsyncGenerator<OutputChunk> {
  yield* subscription.output
  if (!signal.aborted && !subscription.closed()) await done
}

function requireRunning(container: Container): void {
  if (!container.running) throw conflict('container-not-running', `container ${container.id} is not running`)
  if (container.progress.paused)
    throw conflict('container-paused', `Container ${container.facts.name} is paused, unpause the container before exec`)
}
