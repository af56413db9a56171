/**
 * Runs crun or runc through conmon: create, start, exec and cleanup.
 *
 * The method `start` usually spawns no process. Both runtimes make the container's first process wait on a pipe in
 * their state directory (`exec.fifo`): crun's `start` writes to it, runc's reads from it. This code does the same. When
 * the pipe is missing, it runs the runtime's own `start`.
 */
import {
  closeSync,
  constants,
  openSync,
  readFileSync,
  rmSync,
  statSync,
  unlinkSync,
  writeFileSync,
  writeSync,
} from 'node:fs'
import { readFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { bestEffort, bestEffortSync } from '../../shared/base/best-effort.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { hasCode, internalError, invalidArgument, messageOf } from '../../shared/base/errors.ts'
import { untilAborted, whenSettled } from '../../shared/base/lifecycle.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { runProgram } from '../../shared/base/program.ts'
import { listIfPresent, pathExists } from '../../shared/base/read-state.ts'
import type { OciSpec } from '../oci/runtime-spec.ts'
import { specJson } from '../spec/index.ts'
import type { CgroupLeaving } from './cgroup-leaving.ts'
import { killDescendants, killQuietly } from './children.ts'
import { launchConmon, type ConmonLaunch } from './conmon.ts'
import { SealedProgram } from './sealed-program.ts'
import { SeccompFilters } from './seccomp-filters.ts'

export type RuntimeName = 'crun' | 'runc'

/** Timeout for the runtime's start and delete commands. */
const RUNTIME_TIMEOUT_MS = 30_000
/**
 * Timeout for creating a process. A container can block the runtime: it can stop the new process with a signal, and
 * runc reads its /etc/passwd, which may be a pipe.
 */
const LAUNCH_TIMEOUT_MS = 60_000
const KILL_AGAIN_MS = 1_000
/** Matches the versions before 1.1.14 and 1.2.0-rc.3. */
const RUNC_WITH_MOUNT_RACE = /^runc version (1\.0\.|1\.1\.(\d|1[0-3])(?!\d)|1\.2\.0-rc\.[12](?!\d))/

export interface CreateRequest {
  readonly id: string
  readonly name: string
  readonly bundle: string
  readonly spec: OciSpec
  readonly logPath: string
  readonly exitDirectory: string
  readonly terminal: boolean
  readonly stdin: boolean
  /** Stdin stays open when the attached client disconnects. */
  readonly leaveStdinOpen: boolean
}

export interface CreatedProcess {
  /** Pid of the container's first process. */
  readonly pid: number
  /** Pid of the container's conmon. */
  readonly monitorPid: number
}

export interface ExecRequest {
  readonly containerId: string
  /** Directory of this exec. It holds the process spec, pid file and attach socket. */
  readonly directory: string
  readonly specPath: string
  readonly terminal: boolean
  readonly stdin: boolean
  readonly onExit: (exitCode: number | undefined) => void
  /** Cancels the start. It has no effect once the command runs. */
  readonly signal?: AbortSignal | undefined
}

export class OciRuntime {
  readonly name: RuntimeName
  readonly #path: string
  readonly #sealed: SealedProgram
  readonly #filters = new SeccompFilters()
  readonly #conmon: string
  readonly #stateRoot: string
  readonly #leaving: CgroupLeaving
  readonly #clock: Clock
  /** Set once a runc without CVE-2024-45310 was seen. An old one is asked each time, because it may be updated. */
  #isFixedRunc = false

  /** @param path path of crun or runc; the file name tells which */
  constructor(path: string, conmon: string, stateRoot: string, leaving: CgroupLeaving, clock: Clock) {
    this.#clock = clock
    this.#path = path
    this.#sealed = new SealedProgram(path)
    this.name = basename(path).includes('runc') && !basename(path).includes('crun') ? 'runc' : 'crun'
    this.#conmon = conmon
    this.#stateRoot = join(stateRoot, this.name)
    this.#leaving = leaving
  }

  /** Returns the same runtime for a separate set of containers. */
  withStateIn(stateRoot: string): OciRuntime {
    return new OciRuntime(this.#path, this.#conmon, stateRoot, this.#leaving, this.#clock)
  }

  /** Prepares faster starts. Call it once before the first start; starts also work without it. */
  async prepare(logger: Logger): Promise<void> {
    if (this.name === 'crun') await this.#sealed.prepare(logger)
  }

  /** Returns whether this is a runc that follows links while it creates mount points (CVE-2024-45310). */
  async makesMountPointsByPath(): Promise<boolean> {
    if (this.name !== 'runc' || this.#isFixedRunc) return false
    // If the program is missing, `create` reports that.
    const response = await runProgram(this.#path, ['--version'], { timeoutMs: RUNTIME_TIMEOUT_MS }).catch(
      (error: unknown) => {
        if (!hasCode(error, 'program-missing')) throw error
      },
    )
    if (response === undefined) return false
    this.#isFixedRunc = !RUNC_WITH_MOUNT_RACE.test(response.stdout)
    return !this.#isFixedRunc
  }

  /**
   * Writes the spec into the bundle and creates the container. Its first process waits until `start`.
   *
   * @throws internal `runtime-refused`; invalid-argument `root-covered`
   */
  async create(request: CreateRequest): Promise<CreatedProcess> {
    const spec = this.name === 'crun' ? this.#filters.apply(request.spec) : request.spec
    writeFileSync(join(request.bundle, 'config.json'), specJson(spec), { mode: 0o600 })
    const args = [
      ...this.#commonArguments(request.id, request.bundle, join(request.bundle, 'pid')),
      ...['-n', request.name, '-l', `k8s-file:${request.logPath}`, '--exit-dir', request.exitDirectory],
      ...(request.terminal ? ['-t'] : []),
      ...(request.stdin ? ['-i'] : []),
      ...(request.leaveStdinOpen ? ['--leave-stdin-open'] : []),
    ]
    const launch = launchConmon({ conmon: this.#conmon, args, cwd: request.bundle, attachFirst: false })
    const pid = await this.#awaitStart(launch.started, launch.monitor)
    requireOwnRoot(pid, spec.root.path)
    if (this.name === 'crun') this.#filters.learn(spec, join(this.#stateRoot, request.id, 'seccomp.bpf'))
    if (spec.hooks?.poststart ?? spec.hooks?.poststop) writeFileSync(this.#lateHooksMark(request.id), '')
    return { pid, monitorPid: await launch.monitor }
  }

  /**
   * Returns the file that marks a container with `poststart` or `poststop` hooks. Only the runtime's own `start` and
   * `delete` commands run them.
   */
  #lateHooksMark(id: string): string {
    return join(this.#stateRoot, id, 'late-hooks')
  }

  /** @throws internal `runtime-refused` */
  exec(request: ExecRequest): ConmonLaunch {
    const errorLog = join(request.directory, 'complaints')
    const args = [
      ...this.#commonArguments(request.containerId, request.directory, join(request.directory, 'pid')),
      // With a terminal, crun's child may already use it as standard error when it fails. conmon cannot read an error
      // message from there, so crun also writes its errors to a log file.
      ...(request.terminal && this.name === 'crun' ? ['--runtime-arg', '--log', '--runtime-arg', errorLog] : []),
      ...['-l', 'none', '--exec', '--exec-attach', '--exec-process-spec', request.specPath],
      ...(request.terminal ? ['-t'] : []),
      ...(request.stdin ? ['-i'] : []),
    ]
    const launch = launchConmon({
      conmon: this.#conmon,
      args,
      cwd: request.directory,
      attachFirst: true,
      onExecExit: request.onExit,
    })
    const explained = launch.started.catch((error: unknown) => {
      throw hasCode(error, 'conmon-died') ? (lastErrorIn(errorLog) ?? error) : error
    })
    const started = this.#awaitStart(explained, launch.monitor, request.signal)
    // The caller may fail before it awaits `started`. This prevents an unhandled rejection.
    void whenSettled(started)
    return { ...launch, started }
  }

  /** Waits for the pid of the new process. After the timeout, kills the runtime. conmon then exits by itself. */
  async #awaitStart(started: Promise<number>, monitor: Promise<number>, signal?: AbortSignal): Promise<number> {
    const timeout = new AbortController()
    const timer = this.#clock.after(LAUNCH_TIMEOUT_MS, () => {
      const seconds = LAUNCH_TIMEOUT_MS / 1_000
      timeout.abort(
        internalError('runtime-blocked', `${this.name} did not start the process within ${seconds} seconds`),
      )
    })
    const cancelled = signal === undefined ? timeout.signal : AbortSignal.any([timeout.signal, signal])
    try {
      const pid = await untilAborted(started, cancelled)
      this.#leaving.add(await monitor)
      return pid
    } catch (error) {
      if (cancelled.aborted) this.#killLaunch(started, await monitor)
      throw error
    } finally {
      timer.clear()
    }
  }

  /** Kills conmon's descendants repeatedly until conmon reports a result, because it may start the runtime later. */
  #killLaunch(started: Promise<number>, monitor: number): void {
    const kill = (): void => bestEffortSync('kill the OCI runtime', () => killDescendants(monitor))
    const timer = this.#clock.every(KILL_AGAIN_MS, kill)
    void whenSettled(started.then(killQuietly)).finally(() => timer.clear())
    kill()
  }

  #commonArguments(id: string, bundle: string, pidFile: string): string[] {
    return [
      '--api-version',
      '1',
      '-c',
      id,
      '-u',
      id,
      '-r',
      this.#sealed.path,
      '--runtime-arg',
      '--root',
      '--runtime-arg',
      this.#stateRoot,
      '-b',
      bundle,
      '-p',
      pidFile,
      '--full-attach',
      '--no-sync-log',
    ]
  }

  /**
   * Lets the first process of a created container run.
   *
   * @throws internal `runtime-refused` if the OCI runtime fails
   */
  async start(id: string): Promise<void> {
    const fifo = join(this.#stateRoot, id, 'exec.fifo')
    if (!pathExists(fifo) || pathExists(this.#lateHooksMark(id))) {
      await this.#runtimeCommand('start', id)
      return
    }
    if (this.name === 'crun') {
      const fd = openSync(fifo, constants.O_WRONLY | constants.O_NONBLOCK)
      try {
        unlinkSync(fifo)
        writeSync(fd, '0')
      } finally {
        closeSync(fd)
      }
      return
    }
    await readFile(fifo)
    unlinkSync(fifo)
  }

  /** Deletes the runtime's state of a container whose processes have exited. The caller removes its cgroups. */
  async forget(id: string): Promise<void> {
    // The OCI specification says that the removal continues if a hook fails.
    if (pathExists(this.#lateHooksMark(id)))
      await bestEffort('run the poststop hooks of a container', () => this.#runtimeCommand('delete', '--force', id))
    rmSync(join(this.#stateRoot, id), { recursive: true, force: true })
  }

  /** Returns the ids of all containers that the runtime has state for. */
  known(): readonly string[] {
    return listIfPresent(this.#stateRoot).filter((name) => !name.startsWith('.'))
  }

  /**
   * Kills a container, and deletes its state.
   *
   * @throws internal `program-failed` if the runtime cannot run. The state then stays, because only it names the
   * processes
   */
  async destroy(id: string): Promise<void> {
    if (!pathExists(join(this.#stateRoot, id))) return
    // The runtime refuses the state of an interrupted creation.
    const options = { timeoutMs: RUNTIME_TIMEOUT_MS, anyExitCode: true }
    await runProgram(this.#path, ['--root', this.#stateRoot, 'delete', '--force', id], options)
    await this.forget(id)
  }

  async #runtimeCommand(...args: readonly string[]): Promise<void> {
    try {
      await runProgram(this.#path, ['--root', this.#stateRoot, ...args], { timeoutMs: RUNTIME_TIMEOUT_MS })
    } catch (cause) {
      throw internalError('runtime-refused', messageOf(cause), { cause })
    }
  }
}

/**
 * Refuses a container in which a mount has landed on `/`, because its destination was a symbolic link. The mounted
 * files would replace the system directories, which the runtime trusts.
 */
function requireOwnRoot(pid: number, rootfs: string): void {
  const expected = statSync(rootfs, { bigint: true })
  // eslint-disable-next-line no-restricted-syntax -- no path below the root is resolved
  const actual = statSync(`/proc/${pid}/root`, { bigint: true, throwIfNoEntry: false })
  if (actual !== undefined && (actual.dev !== expected.dev || actual.ino !== expected.ino))
    throw invalidArgument('root-covered', 'a link in the image or in a volume directs a mount to /')
}

/** Returns the last line of crun's log file as an error: it says why crun failed. */
function lastErrorIn(file: string): Error | undefined {
  const lines = pathExists(file)
    ? readFileSync(file, 'utf8')
        .split('\n')
        .filter((line) => line.trim() !== '')
    : []
  const last = lines.at(-1)
  // Remove colour codes and the timestamp.
  return last === undefined
    ? undefined
    : internalError('runtime-refused', last.replaceAll(/\x1b\[[\d;]*m/g, '').replace(/^\S+Z: /, ''))
}
