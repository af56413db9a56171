import pLimit from 'p-limit'

/** A component that can be started and stopped. Calling either method a second time changes nothing. */
export interface Startable {
  start(): Promise<void>
  stop(): Promise<void>
}

/**
 * Resolves or rejects as `work` does. Rejects with the signal's reason as soon as the signal aborts, even if `work`
 * continues.
 */
export async function untilAborted<T>(work: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (signal === undefined) return await work
  const { promise: aborted, reject } = Promise.withResolvers<never>()
  const onAbort = (): void => reject(signal.reason)
  signal.addEventListener('abort', onAbort, { once: true })
  if (signal.aborted) onAbort()
  try {
    return await Promise.race([work, aborted])
  } finally {
    signal.removeEventListener('abort', onAbort)
  }
}

/**
 * Resolves when `work` has succeeded or failed. Use it only if another caller receives the error, or if the error only
 * ends a wait. `void whenSettled(work)` prevents an unhandled rejection of a promise that is awaited later.
 */
export function whenSettled(work: Promise<unknown> | undefined): Promise<void> {
  const nothing = (): void => undefined
  // eslint-disable-next-line essaim/no-discarded-errors -- see above
  return Promise.resolve(work).then(nothing, nothing)
}

/**
 * Runs a task for each item at the same time. The first error aborts the signal of the others. That error is thrown
 * when all tasks have ended, so that the caller can release what they use. Source: Go's errgroup.
 *
 * @param concurrency limits the number of running tasks; waiting ones do not start after an error
 */
export async function allOrNone<T>(
  items: Iterable<T>,
  signal: AbortSignal | undefined,
  task: (item: T, signal: AbortSignal) => Promise<unknown>,
  concurrency = Number.POSITIVE_INFINITY,
): Promise<void> {
  const failure = new AbortController()
  const either = signal === undefined ? failure.signal : AbortSignal.any([failure.signal, signal])
  const run = async (item: T): Promise<void> => {
    if (!failure.signal.aborted) await task(item, either).catch((error: unknown) => failure.abort(error))
  }
  await pLimit(concurrency).map(items, run)
  failure.signal.throwIfAborted()
}

/** Runs tasks one after another, in the order in which they were added. */
export class SerialQueue {
  #tail: Promise<unknown> = Promise.resolve()

  /** Resolves or rejects as `task` does. Later tasks run even if this one fails. */
  run<T>(task: () => Promise<T>): Promise<T> {
    const result = this.#tail.then(task)
    this.#tail = whenSettled(result)
    return result
  }
}

/** One serial queue per key. A queue is deleted when it is empty. */
export class KeyedQueue {
  readonly #tails = new Map<string, Promise<unknown>>()

  run<T>(key: string, task: () => Promise<T>): Promise<T> {
    const result = (this.#tails.get(key) ?? Promise.resolve()).then(task)
    const tail = whenSettled(result).then(() => {
      if (this.#tails.get(key) === tail) this.#tails.delete(key)
    })
    this.#tails.set(key, tail)
    return result
  }
}
