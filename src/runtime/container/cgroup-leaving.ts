/**
 * Moves processes out of the daemon's cgroup, so that they do not stop with the daemon and do not share its limits.
 *
 * Moving a process briefly blocks every fork on the machine. Therefore processes are collected and moved together when
 * no new ones have started for a while. If the daemon is killed before that, the next daemon moves them.
 */
import { readFileSync } from 'node:fs'
import { open, type FileHandle } from 'node:fs/promises'
import type { Clock, Timer } from '../../shared/base/clock.ts'
import { messageOf, systemErrorCode } from '../../shared/base/errors.ts'
import { SerialQueue } from '../../shared/base/lifecycle.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { CgroupMove } from './cgroups.ts'

/** Delay after the last process was added. Moving processes earlier would slow down containers that are starting. */
const QUIET_MS = 500
/** Longest delay after the first process was added, however many follow. */
const LONGEST_MS = 5_000
/** The kernel stores only this many characters of a process name. */
const COMM_LENGTH = 15
/** Errors that mean that the process has exited: ENOENT when reading its files, ESRCH when moving it. */
const HAS_ENDED = ['ENOENT', 'ESRCH']

export class CgroupLeaving {
  readonly #moves: readonly CgroupMove[]
  readonly #program: string
  readonly #clock: Clock
  readonly #logger: Logger
  /** Pids of conmon processes, one for each container and command started since the last move. */
  #waiting: number[] = []
  #firstAtMs = 0
  readonly #moving = new SerialQueue()
  #timer: Timer | undefined

  /**
   * @param moves the cgroups to leave, one for each hierarchy; empty when there is nothing to do
   * @param program name of the processes. A process with another name has reused the pid and is not moved.
   */
  constructor(moves: readonly CgroupMove[], program: string, clock: Clock, logger: Logger) {
    this.#moves = moves
    this.#program = program.slice(0, COMM_LENGTH)
    this.#clock = clock
    this.#logger = logger
  }

  /** Adds the processes that an earlier daemon left in the same cgroup. */
  start(): void {
    const [move] = this.#moves
    if (move === undefined) return
    try {
      for (const pid of readFileSync(move.inside, 'utf8').split('\n').map(Number))
        if (pid > 0 && this.#isOurs(pid)) this.add(pid)
    } catch (error) {
      this.#logger.debug(
        { procsFile: move.inside, reason: messageOf(error) },
        'cannot list the processes of an earlier daemon',
      )
    }
  }

  add(pid: number): void {
    if (this.#moves.length === 0) return
    const nowMs = this.#clock.monotonicMs()
    if (this.#waiting.length === 0) this.#firstAtMs = nowMs
    this.#waiting.push(pid)
    this.#timer?.clear()
    this.#timer = this.#clock.after(Math.min(QUIET_MS, this.#firstAtMs + LONGEST_MS - nowMs), () => {
      void this.flush()
    })
  }

  /** Resolves when every added process has been moved or has ended. Never rejects. */
  flush(): Promise<void> {
    this.#timer?.clear()
    this.#timer = undefined
    const pids = this.#waiting
    this.#waiting = []
    return this.#moving.run(() => this.#move(pids))
  }

  async #move(added: readonly number[]): Promise<void> {
    // Check each pid only once, not for each hierarchy. More checks would not be safer: it can be reused after any.
    const pids = added.filter((pid) => this.#isOurs(pid))
    if (pids.length === 0) return
    for (const { outside } of this.#moves) {
      let procs: FileHandle | undefined
      try {
        procs = await open(outside, 'w')
        for (const pid of pids) await this.#moveOne(procs, pid)
      } catch (error) {
        this.#logger.debug(
          { procsFile: outside, reason: messageOf(error) },
          "cannot move processes out of the daemon's cgroup",
        )
      } finally {
        await procs?.close()
      }
    }
  }

  #isOurs(pid: number): boolean {
    try {
      return readFileSync(`/proc/${pid}/comm`, 'utf8').trim() === this.#program
    } catch (error) {
      if (!HAS_ENDED.includes(systemErrorCode(error) ?? '')) throw error
      return false
    }
  }

  async #moveOne(procs: FileHandle, pid: number): Promise<void> {
    try {
      await procs.write(String(pid))
    } catch (error) {
      if (HAS_ENDED.includes(systemErrorCode(error) ?? '')) return
      this.#logger.warn({ pid, reason: messageOf(error) }, "cannot move a process out of the daemon's cgroup")
    }
  }
}
