/**
 * Confines an error to the object whose work has thrown it. The object becomes a fault in `essaim status`, and its work
 * is retried with backoff. See docs/design/faults.md.
 *
 * The caller must:
 * - leave the object as it was when its work fails. Skipping an object must never delete it
 * - call `forget` when the object is removed, unless the retry finds that out and succeeds
 * - call `clear` when the part stops
 */
import { DEFAULT_BACKOFF } from './backoff.ts'
import type { Clock } from './clock.ts'
import { isSystemError } from './errors.ts'
import type { FaultObject, Faults } from './faults.ts'
import { KeyedRetry } from './keyed-retry.ts'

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

export class Bulkhead {
  readonly #faults: Faults
  readonly #options: BulkheadOptions
  /** By the id of the object. */
  readonly #failed: KeyedRetry<FaultObject>

  constructor({ clock, faults }: { readonly clock: Clock; readonly faults: Faults }, options: BulkheadOptions) {
    this.#faults = faults
    this.#options = options
    this.#failed = new KeyedRetry(clock, DEFAULT_BACKOFF, (object) => this.#retry(object))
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
    if (!this.#failed.has(object.id)) this.#failed.set(object.id, object)
  }

  /** Ends the fault of an object whose work has succeeded, or that was removed. */
  forget(id: string): void {
    const object = this.#failed.delete(id)
    if (object !== undefined) this.#faults.clear({ part: this.#options.part, object })
  }

  /** Does the same as `forget` for any removed record. Records of other types may share the id of a service. */
  forgetRemoved(type: string, id: string): void {
    if (this.#failed.get(id)?.type === type) this.forget(id)
  }

  hasFailed(id: string): boolean {
    return this.#failed.has(id)
  }

  /** Returns the objects whose last attempt has failed. */
  listFailed(): readonly FaultObject[] {
    return this.#failed.values()
  }

  /** Forgets all objects. */
  clear(): void {
    for (const id of this.#failed.keys()) this.forget(id)
  }

  #retry(object: FaultObject): void {
    try {
      this.#options.retry(object)
    } catch (error) {
      this.fail(object, error)
    }
  }
}
