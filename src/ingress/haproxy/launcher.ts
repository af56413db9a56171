/**
 * Starts and stops the HAProxy processes of a node.
 *
 * They outlive essaimd, as containers do. Their pid files are the only record, so essaimd finds them again after a
 * crash at any moment. A new process takes over the listening sockets of the old one, so that no connection is refused
 * or lost. Source: HAProxy 2.6 management guide, section 4.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { chmodSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { formatCoreLimit } from '../../shared/base/core-dumps.ts'
import { failedPrecondition, unlessErrno } from '../../shared/base/errors.ts'
import { newLocalId, shortId } from '../../shared/base/ids.ts'
import { identify, isAlive, signalProcess, type ProcessIdentity } from '../../shared/base/process-identity.ts'
import { guardSpawn } from '../../shared/base/program.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import { CONFIGURATION_FILE, renderFiles, SELF_SIGNED_FILE } from './files.ts'
import type { Layout } from './layout.ts'
import { isFree, listensOn } from './ports.ts'
import { RuntimeApi } from './runtime-api.ts'
import { runsReplacedCode } from './updates.ts'

/** Mounts and unmounts a directory whose files never reach a disk or swap space. */
export interface MemoryDirectories {
  mount(directory: string): void
  unmount(directory: string): void
}

export type Launch = { readonly adminSocket: string } | { readonly error: string }

interface Found {
  /** `<generation>-<random>`, the name of its pid file and its admin socket. */
  readonly name: string
  readonly pidFile: string
  readonly generation: number
  readonly identity: ProcessIdentity
}

const PID_FILE = /^(.+)\.pid$/
/** Replaced processes keep their open connections. Beyond this number, the oldest one is ended. */
const REPLACED_LIMIT = 16
/** A start with a thousand certificates takes some seconds. */
const START_TIMEOUT_MS = 60_000
/** After a failed start, the earlier process has this long to show that it was only slow. */
const SILENCE_LIMIT_MS = 5_000
/** A killed process keeps its ports until its last thread has ended. After this time, the launcher goes on anyway. */
const END_TIMEOUT_MS = 10_000
const END_POLL_MS = 5
/** Only the start of HAProxy's error output is kept. */
const ERROR_LIMIT = 16_384

export class Launcher {
  readonly #directory: string
  readonly #memory: MemoryDirectories
  readonly #clock: Clock
  /** Names of the processes that were told to stop accepting. */
  readonly #replaced = new Set<string>()

  constructor(directory: string, memory: MemoryDirectories, clock: Clock) {
    this.#clock = clock
    this.#directory = directory
    this.#memory = memory
  }

  /** Resolves a path as HAProxy sees it at its start. */
  path(file: string): string {
    return join(this.#directory, 'sockets', file)
  }

  /**
   * Starts a process, which replaces the earlier one. If the start fails, the earlier process continues.
   * @throws failed-precondition `haproxy-missing`
   */
  async start(layout: Layout): Promise<Launch> {
    await this.#prepareDirectory()
    const earlier = this.#running()
    const previous = this.#accepting(earlier)
    const name = `${(earlier.at(-1)?.generation ?? 0) + 1}-${shortId(newLocalId())}`
    const takeOver = previous === undefined ? [] : ['-x', `${previous.name}.sock`]
    const error = await this.#run(layout, name, ['-D', '-p', `../${name}.pid`, ...takeOver])
    if (error !== undefined) {
      this.#forget({ name, pidFile: `${name}.pid` })
      return { error }
    }
    this.#replace(earlier)
    return { adminSocket: this.path(`${name}.sock`) }
  }

  /**
   * Lets HAProxy check the configuration. Returns its message if it refuses it.
   *
   * @throws failed-precondition `haproxy-missing` if HAProxy is not installed
   */
  check(layout: Layout): Promise<string | undefined> {
    return this.#run(layout, 'check', ['-c'])
  }

  /** Kills the process that has the ports if it does not respond. It could not hand over its sockets. */
  async endIfSilent(): Promise<void> {
    const process = this.#accepting(this.#running())
    if (process === undefined) return
    const api = new RuntimeApi(this.path(`${process.name}.sock`), this.#clock, () => undefined)
    const late = this.#clock.after(SILENCE_LIMIT_MS, () => api.close())
    // eslint-disable-next-line essaim/no-discarded-errors -- a new process replaces it immediately
    await api.ask('show info').catch(() => this.#kill([process]))
    late.clear()
    api.close()
  }

  /** Returns whether HAProxy or one of its libraries was updated after the process that has the ports started. */
  async isOutdated(): Promise<boolean> {
    const process = this.#accepting(this.#running())
    return process !== undefined && (await runsReplacedCode(process.identity.pid))
  }

  /** Returns whether a new process could neither bind the port nor take it over. */
  async isTakenByOthers(port: number): Promise<boolean> {
    if (await isFree(port)) return false
    const process = this.#accepting(this.#running())
    return process === undefined || !(await listensOn(process.identity.pid, port))
  }

  /** Stops all processes with their connections, and removes their files. */
  async removeAll(): Promise<void> {
    if (!pathExists(this.#directory)) return
    await this.#kill(this.#running())
    this.#replaced.clear()
    this.#memory.unmount(this.#directory)
    rmSync(this.#directory, { recursive: true, force: true })
  }

  async #prepareDirectory(): Promise<void> {
    if (pathExists(this.path(SELF_SIGNED_FILE))) return
    await this.removeAll()
    this.#memory.mount(this.#directory)
    // Only root may enter. The sockets accept the PROXY protocol, with which a local user could claim any client
    // address.
    chmodSync(this.#directory, 0o700)
    mkdirSync(this.path('.'))
    chmodSync(this.path('.'), 0o711)
    const { selfSignedPem } = await import('./self-signed.ts')
    writeFileSync(this.path(SELF_SIGNED_FILE), await selfSignedPem(), { mode: 0o600 })
  }

  /** Writes the files of the layout, and runs HAProxy on them. Returns its message if it fails. */
  async #run(layout: Layout, name: string, args: readonly string[]): Promise<string | undefined> {
    try {
      for (const [file, content] of renderFiles(layout, `${name}.sock`))
        writeFileSync(this.path(file), content, { mode: 0o600 })
      return await runHaproxy(['-f', CONFIGURATION_FILE, ...args], this.path('.'), this.#clock)
    } finally {
      for (const file of layout.certificates.keys()) rmSync(this.path(file), { force: true })
    }
  }

  #accepting(processes: readonly Found[]): Found | undefined {
    return processes.findLast(({ name, pidFile }) => pidFile === `${name}.pid` && !this.#replaced.has(name))
  }

  #replace(earlier: readonly Found[]): void {
    for (const { identity } of earlier.slice(0, -REPLACED_LIMIT)) signalProcess(identity, 'SIGKILL')
    for (const { name, identity } of earlier) {
      if (!this.#replaced.has(name)) signalProcess(identity, 'SIGUSR1')
      this.#replaced.add(name)
    }
  }

  async #kill(processes: readonly Found[]): Promise<void> {
    for (const { identity } of processes) signalProcess(identity, 'SIGKILL')
    const endMs = this.#clock.monotonicMs() + END_TIMEOUT_MS
    while (processes.some(({ identity }) => isAlive(identity)) && this.#clock.monotonicMs() < endMs)
      await sleep(this.#clock, END_POLL_MS)
  }

  /** Returns the running processes, oldest first. Removes the files of those that have ended. */
  #running(): readonly Found[] {
    const found = readdirSync(this.#directory).flatMap((pidFile) => {
      const name = PID_FILE.exec(pidFile)?.[1]
      if (name === undefined) return []
      const identity = identify(Number(readFileSync(join(this.#directory, pidFile), 'utf8')))
      if (identity !== undefined && readCommandLine(identity.pid).includes(pidFile))
        return { name, pidFile, identity, generation: parseInt(name) }
      this.#forget({ name, pidFile })
      return []
    })
    return found.sort((a, b) => a.generation - b.generation)
  }

  #forget({ name, pidFile }: Pick<Found, 'name' | 'pidFile'>): void {
    for (const file of [`../${pidFile}`, `${name}.sock`]) rmSync(this.path(file), { force: true })
    this.#replaced.delete(name)
  }
}

/** An exit code of prlimit. */
const NO_SUCH_PROGRAM = 127

/**
 * By default, glibc shrinks a heap as soon as 128 KiB at its end are free, which is less than three of our buffers.
 * The page faults of growing it again would cost a busy proxy a twentieth of its requests. Source: mallopt(3).
 */
const GLIBC_TUNABLES = `glibc.malloc.trim_threshold=${4 * 2 ** 20}`

/**
 * Runs HAProxy until it ends or goes to the background. If it fails, returns its first alert, which is only for people.
 * @throws failed-precondition `haproxy-missing`
 */
async function runHaproxy(args: readonly string[], cwd: string, clock: Clock): Promise<string | undefined> {
  const env = { PATH: `${process.env['PATH'] ?? ''}:/usr/sbin:/usr/bin:/bin`, GLIBC_TUNABLES }
  // Its memory has the keys of all certificates.
  const child = guardSpawn(
    spawn('prlimit', [formatCoreLimit(), 'haproxy', ...args], {
      cwd,
      env,
      stdio: ['ignore', 'ignore', 'pipe'],
    }),
  )
  let errors = ''
  child.stderr.setEncoding('utf8').on('data', (text: string) => (errors = (errors + text).slice(0, ERROR_LIMIT)))
  const late = clock.after(START_TIMEOUT_MS, () => child.kill('SIGKILL'))
  try {
    await once(child, 'close')
  } finally {
    late.clear()
  }
  if (child.exitCode === 0) return undefined
  if (child.exitCode === NO_SUCH_PROGRAM)
    throw failedPrecondition('haproxy-missing', 'HAProxy is not installed: run "apt-get install haproxy"')
  return /^\[ALERT].*? : (.*)/m.exec(errors)?.[1] ?? 'it has ended without a message'
}

/** Returns '' if the process has exited. */
function readCommandLine(pid: number): string {
  return unlessErrno(['ENOENT', 'ESRCH'], () => readFileSync(`/proc/${pid}/cmdline`, 'utf8')) ?? ''
}
