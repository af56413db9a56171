/**
 * Starts and ends the HAProxy processes of a node.
 *
 * They outlive essaimd, as containers do. Their pid files are the only record, so essaimd finds them again after a crash
 * at any moment. A new process takes over the listening sockets of the old one, so that no connection is
 * refused or lost. Source: HAProxy 2.6 management guide, section 4.
 */
import { chmodSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import { systemErrorCode } from '../../base/errors.ts'
import { newLocalId, shortId } from '../../base/ids.ts'
import { identify, signalProcess, type ProcessIdentity } from '../../base/process-identity.ts'
import { configurationFile, renderFiles, SELF_SIGNED_FILE } from './files.ts'
import type { ProcessRole } from './frontends.ts'
import type { Layout } from './layout.ts'
import { ERROR_LINE, StandbyProcess } from './standby.ts'

/** Mounts and unmounts a folder whose files never reach a disk or swap space. */
export interface MemoryFolders {
  mount(folder: string): void
  unmount(folder: string): void
}

export type Launch =
  | { readonly adminSocket: string }
  /** `refusedLines` has the lines of the configuration that HAProxy names in its errors. */
  | { readonly error: string; readonly refusedLines: readonly string[]; readonly refusedPorts: readonly number[] }

interface Found {
  /** `<generation>-<random>`, the name of its pid file and its admin socket. */
  readonly name: string
  readonly generation: number
  readonly identity: ProcessIdentity
}

interface Successor {
  readonly name: string
  /** The process whose sockets it takes over. */
  readonly previous: Found | undefined
  readonly process: StandbyProcess
}

const PID_ENDINGS: Readonly<Record<ProcessRole, string>> = { main: '.pid', interim: '.interim-pid' }
/** Replaced processes keep their open connections. Beyond this number in one role, the oldest one is ended. */
const REPLACED_LIMIT = 16

export class Launcher {
  readonly #folder: string
  readonly #memory: MemoryFolders
  readonly #clock: Clock
  /** Names of the processes that were told to stop accepting. */
  readonly #replaced = new Set<string>()
  /** The next interim process. */
  #standby: Successor | undefined

  constructor(folder: string, memory: MemoryFolders, clock: Clock) {
    this.#clock = clock
    this.#folder = folder
    this.#memory = memory
  }

  /** Resolves a path as HAProxy sees it at its start. */
  path(file: string): string {
    return join(this.#folder, 'sockets', file)
  }

  /**
   * Starts a process, which replaces the earlier one in its role. If the start fails, the earlier process continues.
   * @throws failed-precondition `haproxy-missing`
   */
  async start(layout: Layout): Promise<Launch> {
    await this.#prepareFolder()
    const { role } = layout
    const earlier = this.#running(role)
    const { name, previous, process } = this.#takeSuccessor(role, earlier)
    const files = renderFiles(layout, `${name}.sock`)
    try {
      for (const [file, content] of files) writeFileSync(this.path(file), content, { mode: 0o600 })
    } catch (error) {
      process.kill()
      throw error
    }
    const errors = await process.run(configurationFile(role), this.#clock)
    for (const file of layout.certificates.keys()) rmSync(this.path(file))
    if (errors === undefined) {
      this.#replace(earlier)
      return { adminSocket: this.path(`${name}.sock`) }
    }
    this.#forget(name, role)
    // The earlier process hangs or has closed its sockets. Killing it is the only sure way to free the ports.
    if (previous !== undefined && errors.includes('sockets from the old')) signalProcess(previous.identity, 'SIGKILL')
    return failureOf(errors, files.get(configurationFile(role)) ?? '')
  }

  /** Makes sure that a standby process waits, so that the next interim process starts sooner. */
  keepStandby(): void {
    if (existsSync(this.#folder)) this.#standby = this.#takeSuccessor('interim', this.#running('interim'))
  }

  dropStandby(): void {
    this.#standby?.process.kill()
    this.#standby = undefined
  }

  /** Tells the interim process to stop accepting. It ends after its last connection. */
  retireInterim(): void {
    if (existsSync(this.#folder)) this.#replace(this.#running('interim'))
  }

  /** Ends all processes with their connections, and removes their files. */
  removeAll(): void {
    this.dropStandby()
    if (!existsSync(this.#folder)) return
    for (const { identity } of [...this.#running('main'), ...this.#running('interim')])
      signalProcess(identity, 'SIGKILL')
    this.#replaced.clear()
    this.#memory.unmount(this.#folder)
    rmSync(this.#folder, { recursive: true, force: true })
  }

  async #prepareFolder(): Promise<void> {
    if (existsSync(this.path(SELF_SIGNED_FILE))) return
    this.removeAll()
    this.#memory.mount(this.#folder)
    // Only root may enter. The sockets accept the PROXY protocol, with which a local user could claim any client
    // address.
    chmodSync(this.#folder, 0o700)
    mkdirSync(this.path('.'))
    chmodSync(this.path('.'), 0o711)
    const { selfSignedPem } = await import('./self-signed.ts')
    writeFileSync(this.path(SELF_SIGNED_FILE), await selfSignedPem(), { mode: 0o600 })
  }

  /**
   * Returns a process that can follow the `earlier` ones. For an interim process, it reuses the standby process, unless
   * the interim processes have changed since the standby was started.
   */
  #takeSuccessor(role: ProcessRole, earlier: readonly Found[]): Successor {
    const previous = earlier.findLast(({ name }) => !this.#replaced.has(name))
    const generation = (earlier.at(-1)?.generation ?? 0) + 1
    if (role === 'interim' && this.#standby !== undefined) {
      const standby = this.#standby
      this.#standby = undefined
      if (standby.previous?.name === previous?.name && parseInt(standby.name) >= generation) return standby
      standby.process.kill()
    }
    const name = `${generation}-${shortId(newLocalId())}`
    const takeOver = previous === undefined ? [] : ['-x', `${previous.name}.sock`]
    const args = ['-D', '-p', `../${name}${PID_ENDINGS[role]}`, ...takeOver]
    return { name, previous, process: new StandbyProcess(args, this.path('.')) }
  }

  #replace(earlier: readonly Found[]): void {
    for (const { identity } of earlier.slice(0, -REPLACED_LIMIT)) signalProcess(identity, 'SIGKILL')
    for (const { name, identity } of earlier) {
      if (!this.#replaced.has(name)) signalProcess(identity, 'SIGUSR1')
      this.#replaced.add(name)
    }
  }

  /** Returns the running processes, oldest first. Removes the files of those that have ended. */
  #running(role: ProcessRole): readonly Found[] {
    const found = readdirSync(this.#folder).flatMap((file) => {
      if (!file.endsWith(PID_ENDINGS[role])) return []
      const name = file.slice(0, -PID_ENDINGS[role].length)
      const identity = identify(Number(readFileSync(join(this.#folder, file), 'utf8')))
      if (identity !== undefined && readCommandLine(identity.pid).includes(file))
        return { name, identity, generation: parseInt(name) }
      this.#forget(name, role)
      return []
    })
    return found.sort((a, b) => a.generation - b.generation)
  }

  #forget(name: string, role: ProcessRole): void {
    for (const file of [`../${name}${PID_ENDINGS[role]}`, `${name}.sock`]) rmSync(this.path(file), { force: true })
    this.#replaced.delete(name)
  }
}

/** Returns '' if the process has ended. */
function readCommandLine(pid: number): string {
  try {
    return readFileSync(`/proc/${pid}/cmdline`, 'utf8')
  } catch (error) {
    if (['ENOENT', 'ESRCH'].includes(systemErrorCode(error) ?? '')) return ''
    throw error
  }
}

function failureOf(errors: string, configuration: string): Launch {
  const alerts = errors.split('\n').filter((line) => line.startsWith('[ALERT]'))
  const numbers = (pattern: RegExp): number[] => alerts.flatMap((alert) => Number(pattern.exec(alert)?.[1]) || [])
  const lines = configuration.split('\n')
  return {
    error: alerts[0]?.replace(/^.*? : /, '') ?? 'it has ended without a message',
    refusedLines: numbers(ERROR_LINE).map((number) => lines[number - 1] ?? ''),
    refusedPorts: numbers(/cannot bind socket.*:(\d+)\]\.?$/),
  }
}
