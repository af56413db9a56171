/** Runs the built `essaimd`, with its own network namespace and directories. */
import { execFile, execFileSync, spawn, type ChildProcess, type StdioOptions } from 'node:child_process'
import { once } from 'node:events'
import { chmodSync, cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync } from 'node:fs'
import { request, type IncomingMessage, type RequestOptions } from 'node:http'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { assertNoFaults, findFaultLines, readFaultLines } from './logged-faults.ts'
import { removeMountsBelow } from './mounts.ts'
import { endStrays, removeCgroups } from './strays.ts'

const run = promisify(execFile)
/** Timeout for stopping, so that a hanging daemon does not block later tests. */
const STOP_TIMEOUT_MS = 60_000
const DIST = join(import.meta.dirname, '../../dist')

/** A network namespace that simulates a machine. Its daemons share its ports and bridges. */
export class Machine {
  readonly name: string
  readonly directory = mkdtempSync('/tmp/essaim-daemon-')
  readonly #daemons: Daemon[] = []
  readonly #programs: ChildProcess[] = []

  constructor(name: string) {
    this.name = `essaimd${name}${process.pid}`
    execFileSync('ip', ['netns', 'add', this.name])
    execFileSync('ip', ['-n', this.name, 'link', 'set', 'lo', 'up'])
  }

  /** Daemons with the same root share their state. Two that run concurrently need different roots. */
  daemon(flags: readonly string[] = [], root = 'one'): Daemon {
    const daemon = new Daemon(this, root, flags)
    this.#daemons.push(daemon)
    return daemon
  }

  /** Removes everything, and continues after errors. @throws if a daemon or its manager has logged a fault */
  async remove(): Promise<void> {
    for (const program of this.#programs) program.kill('SIGKILL')
    try {
      for (const daemon of this.#daemons) await daemon.destroy()
      assertNoFaults(this.#daemons.flatMap((daemon) => daemon.listFaultLines()))
    } finally {
      endStrays(this.directory)
      await removeCgroups(this.name)
      removeMountsBelow(this.directory)
      execFileSync('ip', ['netns', 'del', this.name])
      rmSync(this.directory, { recursive: true, force: true })
    }
  }

  /** Starts a background program in the namespace. It ends with the machine. */
  spawn(...command: readonly string[]): ChildProcess {
    const child = spawn('nsenter', [`--net=/run/netns/${this.name}`, ...command], {
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    this.#programs.push(child)
    return child
  }

  /** Runs a program in the namespace and returns its trimmed output. */
  run(...command: readonly string[]): string {
    return execFileSync('nsenter', [`--net=/run/netns/${this.name}`, ...command], { encoding: 'utf8' }).trim()
  }
}

export interface Ended {
  readonly status: number | null
  readonly stderr: string
}

export interface StartOptions {
  /** The directory of another build. */
  readonly dist?: string
  readonly env?: NodeJS.ProcessEnv
  readonly flags?: readonly string[]
  /** File descriptors from 3 on, as systemd passes sockets. */
  readonly passed?: readonly number[]
}

export interface Reply {
  readonly status: number
  readonly headers: IncomingMessage['headers']
  readonly body: Buffer
  /** The body as UTF-8. */
  readonly text: string
  json<T>(): T
}

export class Daemon {
  /** The build that it starts by default. */
  dist = DIST
  readonly directory: string
  readonly socket: string
  readonly #machine: Machine
  readonly #flags: readonly string[]
  #process: ChildProcess | undefined
  #stderr = ''
  /** From the processes before the current one. */
  readonly #earlierFaultLines: string[] = []

  constructor(machine: Machine, root: string, flags: readonly string[]) {
    this.#machine = machine
    this.directory = join(machine.directory, root)
    this.socket = join(machine.directory, `${root}.sock`)
    this.#flags = flags
  }

  get stderr(): string {
    return this.#stderr
  }

  listFaultLines(): readonly string[] {
    const ofManager = readFaultLines([join(this.directory, 'data/manager.log')])
    return [...this.#earlierFaultLines, ...findFaultLines(this.#stderr), ...ofManager]
  }

  get pid(): number {
    return this.#process?.pid ?? 0
  }

  /** The flags that isolate this daemon. The test's flags are appended. */
  get ownFlags(): readonly string[] {
    const { directory } = this
    return [
      '--data-root',
      `${directory}/data`,
      '--exec-root',
      `${directory}/exec`,
      '--pidfile',
      `${directory}.pid`,
      '--cgroup-parent',
      `/${this.#machine.name}`,
      ...this.#flags,
    ]
  }

  /** Starts the daemon without waiting until it is ready. */
  spawn({ env = {}, flags = [], passed = [], dist = this.dist }: StartOptions = {}): ChildProcess {
    const host = [...this.#flags, ...flags].some((flag) => flag === '--host') ? [] : ['--host', `unix://${this.socket}`]
    const stdio: StdioOptions = ['ignore', 'pipe', 'pipe', ...passed]
    // LISTEN_PID is the shell's pid, which the daemon inherits by exec.
    const listen = passed.length === 0 ? '' : `LISTEN_PID=$$ LISTEN_FDS=${passed.length} `
    const child = spawn(
      'sh',
      [
        '-c',
        `${listen}exec nsenter --net=/run/netns/${this.#machine.name} "$@"`,
        'sh',
        process.execPath,
        join(dist, 'essaimd.js'),
        ...this.ownFlags,
        ...host,
        ...flags,
      ],
      { stdio, env: { ...process.env, NODE_COMPILE_CACHE: join(dist, 'compile-cache'), ...env } },
    )
    this.#earlierFaultLines.push(...findFaultLines(this.#stderr))
    this.#stderr = ''
    child.stderr?.on('data', (chunk: Buffer) => (this.#stderr += chunk.toString()))
    this.#process = child
    return child
  }

  /** Resolves when the daemon is ready. Rejects with its output if it exits. */
  async start(options: StartOptions = {}): Promise<void> {
    const child = this.spawn(options)
    await new Promise<void>((resolve, reject) => {
      child.stderr?.on('data', () => {
        if (this.#stderr.includes('"essaimd is up"')) resolve()
      })
      child.once('exit', (status) =>
        reject(new Error(`essaimd exited with status ${String(status)}: ${this.#stderr.slice(-2_000)}`)),
      )
    })
  }

  /** Starts a daemon that is expected to fail, and returns how it exited. */
  async refused(options: StartOptions = {}): Promise<Ended> {
    const child = this.spawn(options)
    const [status] = (await once(child, 'close')) as [number | null]
    this.#process = undefined
    return { status, stderr: this.#stderr }
  }

  /** Stops the daemon. Returns its exit status, or null if a signal killed it. */
  async end(signal: NodeJS.Signals = 'SIGTERM'): Promise<number | null> {
    const child = this.#process
    this.#process = undefined
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return child?.exitCode ?? null
    const gone = once(child, 'exit')
    child.kill(signal)
    const [status] = (await gone) as [number | null]
    return status
  }

  async destroy(): Promise<void> {
    const child = this.#process
    const killTimer = setTimeout(() => child?.kill('SIGKILL'), STOP_TIMEOUT_MS)
    await this.end('SIGTERM')
    clearTimeout(killTimer)
    // Tests may leave mounts behind.
    removeMountsBelow(this.directory)
  }

  call(method: string, path: string, body?: unknown, options: RequestOptions = {}): Promise<Reply> {
    const isWritten = body === undefined || typeof body === 'string' || Buffer.isBuffer(body)
    const content = isWritten ? body : JSON.stringify(body)
    const headers =
      content === undefined ? {} : { 'Content-Type': 'application/json', 'Content-Length': Buffer.byteLength(content) }
    return new Promise((resolve, reject) => {
      const call = request({ socketPath: this.socket, method, path, headers, agent: false, ...options }, (response) => {
        const chunks: Buffer[] = []
        response.on('data', (chunk: Buffer) => chunks.push(chunk))
        response.on('end', () => {
          const received = Buffer.concat(chunks)
          resolve({
            status: response.statusCode ?? 0,
            headers: response.headers,
            body: received,
            text: received.toString(),
            json: <T>() => JSON.parse(received.toString()) as T,
          })
        })
        response.on('error', reject)
      })
      call.on('error', reject)
      call.end(content)
    })
  }

  /** Imports the image `box:1`, with these busybox commands. */
  async importBox(names: readonly string[]): Promise<void> {
    await this.importImage('box:1', names)
  }

  /**
   * Imports an image with busybox under these names.
   *
   * @param plant adds files to the image's directory
   * @param changes Dockerfile instructions, such as `VOLUME /data`
   */
  async importImage(
    image: string,
    names: readonly string[],
    plant: (tree: string) => void = () => undefined,
    changes: readonly string[] = [],
  ): Promise<void> {
    const tree = mkdtempSync(join(this.#machine.directory, 'tree-'))
    chmodSync(tree, 0o755)
    mkdirSync(join(tree, 'bin'))
    cpSync('/bin/busybox', join(tree, 'bin/busybox'))
    for (const name of names) symlinkSync('busybox', join(tree, 'bin', name))
    plant(tree)
    const archive = `${tree}.tar`
    execFileSync('tar', ['-C', tree, '-cf', archive, '.'])
    const [repo = '', tag = ''] = image.split(':')
    const query = new URLSearchParams([
      ['fromSrc', '-'],
      ['repo', repo],
      ['tag', tag],
      ...changes.map((change): [string, string] => ['changes', change]),
    ])
    await run('curl', [
      '--silent',
      '--fail',
      '--unix-socket',
      this.socket,
      '-X',
      'POST',
      '--header',
      'Content-Type: application/x-tar',
      '--data-binary',
      `@${archive}`,
      `http://engine/images/create?${query.toString()}`,
    ])
  }

  /** Resident memory of the daemon, in MiB. */
  residentMiB(): number {
    return Number(/VmRSS:\s+(\d+)/.exec(readFileSync(`/proc/${this.pid}/status`, 'utf8'))?.[1] ?? 0) / 1024
  }
}
