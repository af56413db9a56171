/** Notices when the machine's clock jumps, also across restarts. docs/design/clocks.md explains the design. */
import { bestEffort } from '../shared/base/best-effort.ts'
import type { Clock, DateRange, Timer } from '../shared/base/clock.ts'
import { FIRST_POSSIBLE_DATE_MS } from '../shared/base/dates.ts'
import { writeDurably } from '../shared/base/durable-file.ts'
import { messageOf } from '../shared/base/errors.ts'
import type { Logger } from '../shared/base/logger.ts'
import { readRecord } from '../shared/base/read-state.ts'

/** Smaller steps are accepted immediately. */
const MIN_JUMP_MS = 10_000
/** A jump is accepted when it has lasted as long as it is large, or for this long. */
const MAX_PROBATION_MS = 24 * 3_600_000
/** After a crash, deletions by age are late by up to this much, in addition to the downtime. */
const SAVE_PERIOD_MS = 10 * 60_000

interface ClockRecord {
  /** The last accepted date, plus the time that the process has run since. */
  readonly expectedMs: number
  /** For how long the clock has differed from `expectedMs` by the same amount. */
  readonly probationMs: number
}

const createRecord = (expectedMs: number): ClockRecord => ({ expectedMs, probationMs: 0 })

const isSame = (leftMs: number, rightMs: number): boolean => Math.abs(leftMs - rightMs) < MIN_JUMP_MS

export class CheckedClock {
  /** The machine's clock, with `dateRange`. */
  readonly clock: Clock
  readonly #file: string
  #record: ClockRecord
  /** Monotonic. */
  #readAtMs: number
  /** The machine's date minus the expected date, at the last reading. */
  #jumpMs: number
  #saveTimer: Timer | undefined

  /** @param components with the result of `systemClock` */
  constructor({ clock, logger }: { readonly clock: Clock; readonly logger: Logger }, file: string) {
    this.#file = file
    this.#record = loadRecord(file, logger) ?? createRecord(clock.wallMs())
    this.#readAtMs = clock.monotonicMs()
    this.#jumpMs = clock.wallMs() - this.#record.expectedMs
    this.clock = { ...clock, dateRange: () => this.#read() }
  }

  start(): void {
    this.#saveTimer ??= this.clock.every(SAVE_PERIOD_MS, () => void this.#save())
    void this.#save()
  }

  async stop(): Promise<void> {
    this.#saveTimer?.clear()
    this.#saveTimer = undefined
    await this.#save()
  }

  #read(): DateRange {
    const wallMs = this.clock.wallMs()
    const elapsedMs = this.clock.monotonicMs() - this.#readAtMs
    const expectedMs = this.#record.expectedMs + elapsedMs
    const jumpMs = wallMs - expectedMs
    const probationMs = isSame(jumpMs, this.#jumpMs) ? this.#record.probationMs + elapsedMs : 0
    const hasLasted = wallMs >= FIRST_POSSIBLE_DATE_MS && probationMs >= Math.min(Math.abs(jumpMs), MAX_PROBATION_MS)
    this.#record = hasLasted || isSame(jumpMs, 0) ? createRecord(wallMs) : { expectedMs, probationMs }
    this.#readAtMs += elapsedMs
    this.#jumpMs = wallMs - this.#record.expectedMs
    const datesMs = [wallMs, Math.floor(this.#record.expectedMs)]
    const isSetBack = this.#jumpMs < 0 || wallMs < FIRST_POSSIBLE_DATE_MS
    return { earliestMs: Math.min(...datesMs), latestMs: Math.max(...datesMs), isSetBack }
  }

  #save(): Promise<void> {
    this.#read()
    return bestEffort('save the date', () => writeDurably(this.#file, JSON.stringify(this.#record)))
  }
}

/** Returns undefined at the first start. If the record is unusable, the current date has to pass a whole probation. */
function loadRecord(file: string, logger: Logger): ClockRecord | undefined {
  try {
    const { state, value } = readRecord(file, parseRecord)
    return state === 'corrupt' ? createRecord(0) : value
  } catch (error) {
    logger.warn({ reason: messageOf(error) }, 'cannot read the last known date; nothing is deleted by age for a day')
    return createRecord(0)
  }
}

function parseRecord(text: string): ClockRecord | undefined {
  const record = JSON.parse(text) as ClockRecord
  return [record.expectedMs, record.probationMs].every(Number.isFinite) ? record : undefined
}
