/**
 * Time as a component, so that the simulator can replace it.
 *
 * Code that the simulator runs must use a `Clock` instead of `Date.now`, `setTimeout` or similar functions. In the pure
 * directories, a lint rule forbids those.
 */

/** A timer that was set. It can be cleared twice. */
export interface Timer {
  clear(): void
}

/** The true date is one of these two, in milliseconds since the Unix epoch. They differ after the clock has jumped. */
export interface DateRange {
  readonly earliestMs: number
  readonly latestMs: number
  /** True if the machine's clock shows the earlier one. */
  readonly isSetBack: boolean
}

export interface Clock {
  /**
   * Milliseconds since the Unix epoch. The value can jump when an administrator sets the clock. Use it to record when
   * something happened, and not for deadlines. The exception is `Store.clock`, whose wall time never moves backwards.
   */
  wallMs(): number
  /** Only clocks that notice jumps have this. Use `readDate` for stored dates, and for deletion by age. */
  dateRange?(): DateRange
  /** Milliseconds since an arbitrary start. The value never decreases. */
  monotonicMs(): number
  /** The CPU time that this thread has used, in milliseconds. A simulated clock has none. */
  cpuTimeMs?(): number
  /** Calls `action` once, after at least `delayMs`. */
  after(delayMs: number, action: () => void): Timer
  /** Calls `action` every `periodMs`. Does not make up for late ticks. A period counts as 25 days at most. */
  every(periodMs: number, action: () => void): Timer
}

/** About 25 days. Node.js fires a longer timer after 1 ms, and users set such intervals to mean "never". */
const LONGEST_TIMER_MS = 2 ** 31 - 1

/** Returns the machine's clock. Timers do not keep the process alive when `keepAlive` is false. */
export function systemClock(options: { readonly keepAlive?: boolean } = {}): Clock {
  const keepAlive = options.keepAlive ?? true
  const after = (delayMs: number, action: () => void): Timer => {
    let handle: ReturnType<typeof setTimeout>
    const wait = (leftMs: number): void => {
      const restMs = leftMs - LONGEST_TIMER_MS
      handle = restMs > 0 ? setTimeout(wait, LONGEST_TIMER_MS, restMs) : setTimeout(action, leftMs)
      if (!keepAlive) handle.unref()
    }
    wait(delayMs)
    return { clear: () => clearTimeout(handle) }
  }
  return {
    wallMs: () => Date.now(),
    monotonicMs: () => performance.now(),
    cpuTimeMs() {
      const { user, system } = process.threadCpuUsage()
      return (user + system) / 1_000
    },
    after,
    every(periodMs, action) {
      const handle = setInterval(action, Math.min(periodMs, LONGEST_TIMER_MS))
      if (!keepAlive) handle.unref()
      return { clear: () => clearInterval(handle) }
    },
  }
}

/** Resolves after `delayMs`. Rejects with the signal's reason if the signal aborts first. */
export function sleep(clock: Clock, delayMs: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve, reject) => {
    if (signal?.aborted) {
      reject(signal.reason as Error)
      return
    }
    const timer = clock.after(delayMs, () => {
      signal?.removeEventListener('abort', onAbort)
      resolve()
    })
    const onAbort = (): void => {
      timer.clear()
      reject(signal?.reason as Error)
    }
    signal?.addEventListener('abort', onAbort, { once: true })
  })
}

/** Resolves after `delayMs`, or as soon as the signal aborts. */
export function sleepUnlessAborted(clock: Clock, delayMs: number, signal: AbortSignal): Promise<void> {
  // eslint-disable-next-line essaim/no-discarded-errors -- `sleep` rejects only with the signal's reason
  return sleep(clock, delayMs, signal).catch(() => undefined)
}

/**
 * Waits for the work, but at most `limitMs`. Returns false if it has not ended by then; it continues.
 *
 * @throws the error of the work, if that comes in time
 */
export async function endsWithin(clock: Clock, limitMs: number, work: Promise<unknown> | undefined): Promise<boolean> {
  const late = Promise.withResolvers<typeof LATE>()
  const timer = clock.after(limitMs, () => late.resolve(LATE))
  try {
    return (await Promise.race([work, late.promise])) !== LATE
  } finally {
    timer.clear()
  }
}

const LATE = Symbol('late')
