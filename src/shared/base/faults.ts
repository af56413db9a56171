/**
 * The bugs that this process has met and survived. `essaim status` and the metrics read them from here.
 *
 * Most code records its faults through a `Bulkhead` (bulkhead.ts), which also retries the work. See
 * docs/design/faults.md.
 */
import { AssertionError } from 'node:assert'
import { channel } from 'node:diagnostics_channel'
import type { Clock } from './clock.ts'
import { EssaimError, isSystemError, messageOf, systemErrorCode } from './errors.ts'
import type { Logger } from './logger.ts'

/** The object whose work has failed. `essaim status` looks up its name. */
export interface FaultObject {
  readonly type: 'service' | 'task' | 'network' | 'volume' | 'route' | 'node' | 'stack'
  readonly id: string
}

/** Where a fault has happened. */
export interface FaultSite {
  /** A constant name that continues "in the", such as `scheduler`. It is also a label of the metric. */
  readonly part: string
  /** Undefined if the part has failed as a whole. */
  readonly object?: FaultObject | undefined
}

export interface Fault extends FaultSite {
  /** One line, such as `TypeError: Cannot read properties of undefined (reading 'id')`. */
  readonly error: string
  /** How long the fault has lasted. */
  readonly forMs: number
}

/** Receives each recorded fault as `{ site, error }`, for code in this process that wants to observe them. */
export const FAULT_CHANNEL = 'essaim:fault'

/** The log message that carries the stack trace of a fault. */
export const FAULT_MESSAGE = 'internal fault; this is a bug in Essaim'

/** How long `note` lists a fault by default. It exceeds the delay of alerts, so that an operator hears of it. */
const NOTED_FOR_MS = 10 * 60_000

/** Nodes repeat their requests much more often. So a fault that has not recurred within this time has ended. */
const RECURS_WITHIN_MS = 30_000

/** Limit of remembered stack traces. Beyond it, the oldest may be logged a second time. */
const MAX_LOGGED_TRACES = 1_000

const MAX_ERROR_LENGTH = 200

/**
 * Returns the bug that this error is, or that has caused it. Only wrong code causes failed assertions and the errors of
 * the language. Lost leadership, timeouts and failed system calls are not bugs. Nor is a refusal, whatever its cause:
 * many parsers reject their input with a TypeError.
 */
export function findBug(error: unknown): Error | undefined {
  if (!(error instanceof Error) || (error instanceof EssaimError && error.class !== 'internal')) return undefined
  if (error instanceof AssertionError) return error
  const isOfLanguage = error instanceof TypeError || error instanceof RangeError || error instanceof ReferenceError
  if (!isOfLanguage) return findBug(error.cause)
  // Node.js refuses a null byte in a path or an argument in this way, and any client can send one.
  if (systemErrorCode(error) === 'ERR_INVALID_ARG_VALUE') return undefined
  // `fetch` reports a failed request as a TypeError with a cause.
  return error.cause === undefined && !isSystemError(error) ? error : undefined
}

export const isBug = (error: unknown): boolean => findBug(error) !== undefined

/** Returns a bug that another thread has sent. A failed assertion arrives as a plain `Error`, which would not count. */
export const reviveBug = (bug: Error): Error =>
  isBug(bug) ? bug : Object.assign(new AssertionError({ message: bug.message }), { stack: bug.stack ?? '' })

interface Entry {
  readonly site: FaultSite
  readonly error: string
  readonly sinceMs: number
  readonly untilMs: number
}

export class Faults {
  readonly #clock: Clock
  readonly #logger: Logger
  /** One entry for each part and object, which limits the size. */
  readonly #entries = new Map<string, Entry>()
  readonly #counts = new Map<string, number>()
  readonly #loggedTraces = new Set<string>()

  constructor({ clock, logger }: { readonly clock: Clock; readonly logger: Logger }) {
    this.#clock = clock
    this.#logger = logger
  }

  /** Records a fault that lasts until `clear` is called with the same site. */
  record(site: FaultSite, error: unknown): void {
    this.#add(site, error, Infinity)
  }

  /** Records a fault whose end nobody will report. It is listed for `forMs` after its last occurrence. */
  note(site: FaultSite, error: unknown, forMs = NOTED_FOR_MS): void {
    this.#add(site, error, this.#clock.monotonicMs() + forMs)
  }

  /** Ends the fault of this site, if it has one. */
  clear(site: FaultSite): void {
    if (this.#entries.size > 0) this.#entries.delete(toKey(site))
  }

  /**
   * Runs work that is repeated anyway. A bug in it is a fault until a later run succeeds.
   *
   * @returns undefined after a bug
   * @throws the other errors of the work
   */
  async attempt<T>(site: FaultSite, work: () => Promise<T> | T): Promise<T | undefined> {
    try {
      const result = await work()
      this.clear(site)
      return result
    } catch (error) {
      if (!isBug(error)) throw error
      this.record(site, error)
      return undefined
    }
  }

  /**
   * Runs synchronous work that another node requests repeatedly. Its error is a fault until it stops recurring.
   *
   * @returns undefined after an error
   * @throws a failed system call
   */
  attemptForPeer<T>(site: FaultSite, work: () => T): T | undefined {
    try {
      return work()
    } catch (error) {
      if (isSystemError(error)) throw error
      this.note(site, error, RECURS_WITHIN_MS)
      return undefined
    }
  }

  /**
   * Runs synchronous work that nobody repeats. A bug in it is noted.
   *
   * @returns undefined after a bug
   * @throws the other errors of the work
   */
  attemptOnce<T>(site: FaultSite, work: () => T): T | undefined {
    try {
      return work()
    } catch (error) {
      if (!isBug(error)) throw error
      this.note(site, error)
      return undefined
    }
  }

  /** Calls each listener. A bug in one of them is noted, and affects neither the others nor the caller. */
  notify<Event>(part: string, listeners: Iterable<(event: Event) => void>, event: Event): void {
    for (const listener of listeners) this.attemptOnce({ part }, () => listener(event))
  }

  /** Returns the current faults, oldest first. */
  list(): readonly Fault[] {
    const nowMs = this.#clock.monotonicMs()
    for (const [key, { untilMs }] of this.#entries) if (untilMs <= nowMs) this.#entries.delete(key)
    return [...this.#entries.values()].map(({ site, error, sinceMs }) => ({ ...site, error, forMs: nowMs - sinceMs }))
  }

  /** Returns how often each part has failed since the process started. Each failed retry counts. */
  counts(): ReadonlyMap<string, number> {
    return this.#counts
  }

  #add(site: FaultSite, error: unknown, untilMs: number): void {
    const key = toKey(site)
    const sinceMs = this.#entries.get(key)?.sinceMs ?? this.#clock.monotonicMs()
    this.#entries.set(key, { site, error: formatError(error), sinceMs, untilMs })
    this.#counts.set(site.part, (this.#counts.get(site.part) ?? 0) + 1)
    this.#logOnce(site, error)
    channel(FAULT_CHANNEL).publish({ site, error })
  }

  /** One bug may hit thousands of objects, each of them every 30 s. Only the first time is logged. */
  #logOnce(site: FaultSite, error: unknown): void {
    const frames = listFrames(findBug(error) ?? error)
    const trace = `${site.part}\n${frames[0] ?? formatError(error)}`
    if (this.#loggedTraces.has(trace)) return
    const [oldest] = this.#loggedTraces
    if (oldest !== undefined && this.#loggedTraces.size >= MAX_LOGGED_TRACES) this.#loggedTraces.delete(oldest)
    this.#loggedTraces.add(trace)
    this.#logger.error({ ...site, reason: formatError(error), stack: frames.join('\n') }, FAULT_MESSAGE)
  }
}

const toKey = ({ part, object }: FaultSite): string => `${part}/${object?.type ?? ''}/${object?.id ?? ''}`

/** Keeps only the first line. The other lines of a failed assertion show the compared values, which may be secret. */
export function formatError(error: unknown): string {
  const name = error instanceof Error ? `${error.name}: ` : ''
  const [line = ''] = messageOf(error).split('\n', 1)
  return `${name}${line}`.slice(0, MAX_ERROR_LENGTH)
}

function listFrames(error: unknown): readonly string[] {
  const stack = error instanceof Error ? (error.stack ?? '') : ''
  return stack.split('\n').flatMap((line) => (line.startsWith('    at ') ? line.trim() : []))
}
