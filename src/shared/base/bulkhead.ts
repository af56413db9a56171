/**
 * Confines an error to the object whose work has thrown it. The object becomes a fault in `essaim status`, and its work
 * is retried with backoff. See docs/design/faults.md.
 *
 * The caller must:
 * - leave the object as it was when its work fails. Skipping an object must never delete it
 * - call `forget` when the object is removed, unless the retry finds that out and succeeds
 * - call `clear` when the part stops
 */
import type { Clock, Timer } from './clock.ts'
import { isSystemError } from './errors.ts'
import type { FaultObject, Faults } from './faults.ts'

/** The backoff doubles from the first value to the second. */
const FIRST_BACKOFF_MS = 1_000
const LONGEST_BACKOFF_MS = 30_000

/** Returns the pause that follows one of `pauseMs`. For 0, it returns the first pause. */
export function nextBackoffMs(pauseMs: number): number {
  return Math.min(Math.max(2 * pauseMs, FIRST_BACKOFF_MS), LONGEST_BACKOFF_MS)
}

export interface BulkheadOptions {
  /** See `FaultSite.part`. */
  readonly part: string
  /** Repeats the work on a failed object, or requests that. Until the object is forgotten, it is called repeatedly. */
  retry(object: FaultObject): void
}

/** One pass over all objects of a part. */
export interface Pass {
  /** As `Bulkhead.attempt`, but returns the result, or undefined after an error. @throws a failed system call */
  attempt<T>(object: FaultObject, work: () => T): T | undefined
  fail(object: FaultObject, error: unknown): void
  /** Ends the faults of the objects that have not failed in this pass, including the removed ones. */
  end(): void
}

interface Failed {
  readonly object: FaultObject
  backoffMs: number
  timer?: Timer
}

export class Bulkhead {
  readonly #clock: Clock
  readonly #faults: Faults
  readonly #options: BulkheadOptions
  /** By the id of the object. */
  readonly #failed = new Map<string, Failed>()

  constructor({ clock, faults }: { readonly clock: Clock; readonly faults: Faults }, options: BulkheadOptions) {
    this.#clock = clock
    this.#faults = faults
    this.#options = options
  }

  /**
   * Runs synchronous work that needs no disk or network, so that each of its errors is a bug.
   *
   * @returns false if the work has thrown
   */
  attempt(object: FaultObject, work: () => void): boolean {
    try {
      work()
    } catch (error) {
      this.fail(object, error)
      return false
    }
    this.forget(object.id)
    return true
  }

  /** For a part that works on all its objects each time, perhaps in several steps. */
  beginPass(): Pass {
    const failedIds = new Set<string>()
    const fail = (object: FaultObject, error: unknown): void => {
      failedIds.add(object.id)
      this.fail(object, error)
    }
    return {
      fail,
      attempt(object, work) {
        try {
          return work()
        } catch (error) {
          if (isSystemError(error)) throw error
          fail(object, error)
          return undefined
        }
      },
      end: () => {
        for (const id of this.#failed.keys()) if (!failedIds.has(id)) this.forget(id)
      },
    }
  }

  /** Records that the work on the object has failed because of a bug, and schedules its retry. */
  fail(object: FaultObject, error: unknown): void {
    this.#faults.record({ part: this.#options.part, object }, error)
    if (this.#failed.has(object.id)) return
    const failed = { object, backoffMs: FIRST_BACKOFF_MS }
    this.#failed.set(object.id, failed)
    this.#schedule(failed)
  }

  /** Ends the fault of an object whose work has succeeded, or that was removed. */
  forget(id: string): void {
    const failed = this.#failed.get(id)
    if (failed === undefined) return
    failed.timer?.clear()
    this.#failed.delete(id)
    this.#faults.clear({ part: this.#options.part, object: failed.object })
  }

  /** Does the same as `forget` for any removed record. Records of other types may share the id of a service. */
  forgetRemoved(type: string, id: string): void {
    if (this.#failed.get(id)?.object.type === type) this.forget(id)
  }

  hasFailed(id: string): boolean {
    return this.#failed.has(id)
  }

  /** Returns the objects whose last attempt has failed. */
  listFailed(): readonly FaultObject[] {
    return [...this.#failed.values()].map(({ object }) => object)
  }

  /** Forgets all objects. */
  clear(): void {
    for (const id of this.#failed.keys()) this.forget(id)
  }

  #schedule(failed: Failed): void {
    failed.timer = this.#clock.after(failed.backoffMs, () => {
      // Scheduled before the retry, so that an attempt without a result does not end the retries.
      failed.backoffMs = nextBackoffMs(failed.backoffMs)
      this.#schedule(failed)
      try {
        this.#options.retry(failed.object)
      } catch (error) {
        this.fail(failed.object, error)
      }
    })
  }
}
