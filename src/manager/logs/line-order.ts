/** Sorts the lines of several tasks by time. Pure: the current time is passed in. */
import type { LogLine } from '../../../proto/gen/dispatcher.ts'

/** With `follow`, how long a line waits for earlier lines of other tasks, which may never come. */
export const HOLD_MS = 200
/**
 * Beyond this limit, lines are sent in the order of arrival. This happens if one task has far more lines than another.
 */
const MAX_HELD_BYTES = 16 * 1_048_576

/** Estimates the memory of a line. A container can print millions of empty ones. */
export const bytesOfLine = ({ data }: LogLine): number => data.length + 100

/** Recognises the lines of a task that its node sends again after it has reconnected. */
export class RepeatFilter {
  /** The latest time so far, and the number of lines that had it. All lines of one write have the same time. */
  #last = { timeNs: 0n, lines: 0 }
  #repeated = { timeNs: -1n, lines: 0 }

  get lastMs(): number {
    return Number(this.#last.timeNs / 1_000_000n)
  }

  /** From now on, the lines so far may arrive again. */
  resume(): void {
    if (this.#last.lines > 0) this.#repeated = { ...this.#last }
  }

  isNew({ timestampS, timestampNanos }: LogLine): boolean {
    const timeNs = BigInt(timestampS) * 1_000_000_000n + BigInt(timestampNanos)
    if (timeNs < this.#repeated.timeNs || (timeNs === this.#repeated.timeNs && this.#repeated.lines-- > 0)) return false
    if (timeNs > this.#last.timeNs) this.#last = { timeNs, lines: 0 }
    if (timeNs === this.#last.timeNs) this.#last.lines += 1
    return true
  }
}

type Time = Pick<LogLine, 'timestampS' | 'timestampNanos'>

interface Held {
  readonly line: LogLine
  /** The line's time, or the time of the task's previous line if the node's clock was set back. */
  readonly time: Time
  readonly arrivedMs: number
}

export class LineOrder {
  readonly #follow: boolean
  #held: Held[] = []
  #bytes = 0
  /** The time of the last line received from each task. */
  readonly #newest = new Map<string, Time>()

  constructor(options: { readonly follow: boolean }) {
    this.#follow = options.follow
  }

  /** Adds lines. The lines of one task must arrive in their order, and they keep it. */
  add(lines: readonly LogLine[], nowMs: number): void {
    for (const line of lines) {
      const before = this.#newest.get(line.taskId)
      const time = before !== undefined && compareTimes(line, before) < 0 ? before : line
      this.#held.push({ line, time, arrivedMs: nowMs })
      this.#bytes += bytesOfLine(line)
      this.#newest.set(line.taskId, { timestampS: time.timestampS, timestampNanos: time.timestampNanos })
    }
  }

  /**
   * Removes and returns the lines that are ready: no task can still send an earlier one.
   * @param open tasks that may send more lines
   */
  take(open: readonly string[], nowMs: number): readonly LogLine[] {
    if (this.#held.length === 0) return []
    this.#held.sort((left, right) => compareTimes(left.time, right.time))
    const count = this.#bytes > MAX_HELD_BYTES ? this.#held.length : this.#readyCount(open, nowMs)
    const taken = this.#held.splice(0, count).map(({ line }) => line)
    for (const line of taken) this.#bytes -= bytesOfLine(line)
    return taken
  }

  #readyCount(open: readonly string[], nowMs: number): number {
    const oldest = this.#oldestOf(open)
    return (
      1 +
      this.#held.findLastIndex(
        ({ time, arrivedMs }) =>
          oldest === 'all' ||
          (oldest !== undefined && compareTimes(time, oldest) <= 0) ||
          (this.#follow && nowMs - arrivedMs >= HOLD_MS),
      )
    )
  }

  /**
   * Returns the earliest of the tasks' last times. Undefined if one has not sent a line yet, `all` if no task can send
   * more.
   */
  #oldestOf(open: readonly string[]): Time | 'all' | undefined {
    let oldest: Time | 'all' = 'all'
    for (const taskId of open) {
      const newest = this.#newest.get(taskId)
      if (newest === undefined) return undefined
      if (oldest === 'all' || compareTimes(newest, oldest) < 0) oldest = newest
    }
    return oldest
  }
}

function compareTimes(left: Time, right: Time): number {
  return left.timestampS - right.timestampS || left.timestampNanos - right.timestampNanos
}
