/**
 * Keeps the DNS sockets of containers open while this process restarts. Queries then wait for the next process instead
 * of being refused.
 *
 * The holder is a `sleep infinity` process that inherits the queues of held-sockets.ts (some 0.2 MB). It starts with
 * the first resolver and ends with the last one. A later process finds it again. When the holder ends, the kernel
 * closes all sockets in its queues, so nothing leaks.
 *
 * The holder starts to sleep only when this process confirms that the holder's identity is stored. If this process is
 * killed before, the holder reads the end of its input and exits. No unknown process remains.
 */
import { spawn } from 'node:child_process'
import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Writable } from 'node:stream'
import type { HeldSockets } from '../model/steps.ts'
import { bestEffortSync } from '../../shared/base/best-effort.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { identify, isAlive, type ProcessIdentity } from '../../shared/base/process-identity.ts'
import { guardSpawn } from '../../shared/base/program.ts'
import { readRecord } from '../../shared/base/read-state.ts'
import type { Kernel } from '../linux/kernel.ts'

const SCRIPT = 'read written && exec sleep infinity </dev/null'

/** Environment variable that marks the holder, so that people and tests can find it. */
const HOLDER_MARK = 'ESSAIM_HOLDER'

export interface SocketHolderOptions {
  readonly kernel: Kernel
  /** Directory where the holder's identity is stored. */
  readonly directory: string
  readonly logger: Logger
}

export class SocketHolder {
  readonly #o: SocketHolderOptions
  readonly #names = new Set<string>()
  #holder: ProcessIdentity | undefined

  constructor(options: SocketHolderOptions) {
    this.#o = options
  }

  get #file(): string {
    return join(this.#o.directory, 'dns-holder.json')
  }

  /**
   * Returns the sockets that an earlier process has left, by container. The caller owns the descriptors, and must call
   * `drop` for unknown names.
   */
  async adopt(): Promise<ReadonlyMap<string, HeldSockets>> {
    // An unreadable file costs only the waiting queries and an idle process, so it must not stop the node's start.
    bestEffortSync('find the DNS sockets of an earlier daemon', () => {
      const stored = this.#storedIdentity()
      if (stored !== undefined && isAlive(stored)) this.#holder = stored
    })
    const holder = this.#holder
    if (holder === undefined) return new Map()
    try {
      const [held] = (await this.#o.kernel.run([{ do: 'holder.adopt', holder }])) as [readonly HeldSockets[]]
      for (const { name } of held) this.#names.add(name)
      return new Map(held.map((each) => [each.name, each]))
    } catch (error) {
      this.#o.logger.warn({ error }, 'cannot adopt the DNS sockets of an earlier daemon; creating new ones')
      await this.#end()
      return new Map()
    }
  }

  /** Returns undefined for a missing or incomplete file. A holder exits by itself unless this file was written. */
  #storedIdentity(): ProcessIdentity | undefined {
    return readRecord(this.#file, (text) => JSON.parse(text) as ProcessIdentity).value
  }

  /**
   * Adds a container's sockets. Never rejects: without a holder, only queries during a restart fail. The caller keeps
   * its descriptors.
   */
  async put(sockets: HeldSockets): Promise<void> {
    const { name, udp, tcp } = sockets
    try {
      const [queues] = (await this.#o.kernel.run([
        { do: 'holder.open' },
        { do: 'holder.put', name, fds: [udp, tcp] },
      ])) as [readonly number[]]
      this.#names.add(name)
      // Another program has killed the holder. This process still has the queues, so it starts a new holder.
      if (this.#holder === undefined || !isAlive(this.#holder)) this.#start(queues)
    } catch (error) {
      this.#o.logger.warn({ error, container: name }, 'DNS sockets of a container will not survive a daemon restart')
    }
  }

  #start(queues: readonly number[]): void {
    const env = { PATH: process.env['PATH'], [HOLDER_MARK]: this.#o.directory }
    const child = guardSpawn(
      spawn('sh', ['-c', SCRIPT], {
        stdio: ['pipe', 'ignore', 'ignore', ...queues],
        detached: true,
        env,
        cwd: '/',
      }),
    )
    child.unref()
    child.on('error', (error) => this.#o.logger.warn({ error }, 'cannot start the process that holds DNS sockets'))
    const input = child.stdin as Writable
    input.on('error', (error) =>
      this.#o.logger.warn({ error }, 'the process that holds DNS sockets exited during its start'),
    )
    try {
      this.#holder = child.pid === undefined ? undefined : identify(child.pid)
      if (this.#holder !== undefined) writeFileSync(this.#file, JSON.stringify(this.#holder))
    } catch (thrown) {
      this.#holder = undefined
      input.destroy()
      throw thrown
    }
    input.end('\n')
  }

  async drop(name: string): Promise<void> {
    if (!this.#names.delete(name)) return
    if (this.#names.size === 0) await this.#end()
    else await this.#o.kernel.run([{ do: 'holder.drop', name }])
  }

  /** Ends a holder without sockets. Call it after a start, when unknown names have been dropped. */
  async endIfEmpty(): Promise<void> {
    if (this.#names.size === 0 && this.#holder !== undefined) await this.#end()
  }

  async #end(): Promise<void> {
    const holder = this.#holder
    this.#holder = undefined
    this.#names.clear()
    rmSync(this.#file, { force: true })
    await this.#o.kernel.run([{ do: 'holder.close' }])
    if (holder === undefined || !isAlive(holder)) return
    try {
      process.kill(holder.pid, 'SIGKILL')
    } catch (error) {
      this.#o.logger.debug({ error, pid: holder.pid }, 'the process that holds DNS sockets has already exited')
    }
  }
}
