/**
 * The start, stop and retry code of every loop on the leader.
 *
 * A loop subscribes to its inputs in `follow`, calls `wake` when one changes, and does its work in `round`. Rounds
 * never overlap. All calls of `wake` during a round cause one more round.
 *
 * Nothing that fails is given up while this manager is the leader (docs/design/faults.md):
 * - If the work on one object fails in `updateObject`, only that object is retried.
 * - A round that throws is repeated after a pause.
 * - If `follow` throws, or after `rebuild`, the loop starts again from the store.
 */
import { computeBackoffMs, DEFAULT_BACKOFF } from '../../shared/base/backoff.ts'
import { Bulkhead } from '../../shared/base/bulkhead.ts'
import { sleepUnlessAborted, type Clock, type Timer } from '../../shared/base/clock.ts'
import { EssaimError } from '../../shared/base/errors.ts'
import { isBug, type FaultObject, type FaultSite } from '../../shared/base/faults.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { ChangeFeed } from '../store/change-feed.ts'
import type { AttemptedWrite, Change, LeaderLoop, ReadView, Store } from '../store/contract.ts'

/** Default pause after a failed round. It does not grow, because all objects of the loop wait for the next round. */
const RETRY_MS = 200
/** These errors are not logged: this manager is no longer the leader, and the loop will soon be stopped. */
const LEADERSHIP_CODES = new Set(['not-leader', 'lost-leadership', 'no-quorum', 'raft-stopped'])

export type Cleanup = () => void

export interface RoundLoopComponents {
  readonly store: Store
  readonly clock: Clock
  readonly logger: Logger
}

export abstract class RoundLoop implements LeaderLoop {
  readonly name: string
  /** The objects whose work has failed. Those that are removed from the store are forgotten. */
  protected readonly bulkhead: Bulkhead
  /** See `FaultSite.part`. */
  readonly #part: string
  readonly #store: Store
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #retryMs: number
  /** Undefined while the loop is stopped. */
  #leading: AbortController | undefined
  /** Lasts from a call of `follow` until the loop stops or must be rebuilt. */
  #following: AbortController | undefined
  #running: Promise<void> = Promise.resolve()
  #cleanups: Cleanup[] = []
  /** The fault that keeps the loop from following the store. */
  #obstacle: FaultSite | undefined
  #isRoundRequested = false
  #endIdle: (() => void) | undefined
  #alarm: { readonly timer: Timer; readonly dueMs: number } | undefined

  constructor(components: RoundLoopComponents, options: { readonly name: string; readonly retryMs?: number }) {
    this.name = options.name
    this.#part = `${options.name} loop`
    this.#store = components.store
    this.#clock = components.clock
    this.#logger = components.logger
    this.#retryMs = options.retryMs ?? RETRY_MS
    this.bulkhead = new Bulkhead(components.store, { part: this.#part, retry: (object) => this.retry(object) })
  }

  /**
   * Reads the store and subscribes to changes, at each start. It is synchronous, so no commit is missed between the
   * two. Returns the functions to call when the loop stops. Since an error loses them, subscribe to anything but
   * `onChange` last.
   */
  protected abstract follow(): readonly Cleanup[]

  /** Does a limited amount of work, and calls `wake` if more is left. `signal` aborts when the loop stops. */
  protected abstract round(signal: AbortSignal): Promise<void>

  /** Requests the work on an object of the bulkhead again. A loop that keeps a queue must add the object to it. */
  protected retry(_object: FaultObject): void {
    this.wake()
  }

  /** Starts the first round, and does not wait for it. */
  async start(): Promise<void> {
    if (this.#leading) return
    this.#leading = new AbortController()
    this.#running = this.#run(this.#leading.signal)
  }

  /** Resolves when the current round has ended. */
  async stop(): Promise<void> {
    const reason = new Error('this manager is no longer the leader')
    this.#leading?.abort(reason)
    this.#leading = undefined
    this.#stopFollowing(reason)
    await this.#running
    this.bulkhead.clear()
    this.#clearObstacle()
    this.#store.faults.clear({ part: this.#part })
  }

  /** Calls the listener with each committed change until the loop stops. It must not write. Call this in `follow`. */
  protected onChange(listener: (change: Change, view: ReadView) => void): ChangeFeed {
    const feed = new ChangeFeed(this.#store, {
      part: `listener of the ${this.#part}`,
      listener: (change, view) => {
        if (change.type === 'remove') this.bulkhead.forgetRemoved(change.kind, change.object.id)
        listener(change, view)
      },
      rebuild: () => this.#stopFollowing(new Error('the loop starts again')),
    })
    this.#cleanups.push(() => feed.close())
    return feed
  }

  /**
   * Writes the changes for one object in a transaction of its own. If `write` throws or the store refuses its changes,
   * the object stays as it was and goes to the bulkhead. The caller ends that with `bulkhead.forget`.
   *
   * @returns whether the changes are committed
   * @throws the errors that are not the object's fault, such as lost leadership
   */
  protected async updateObject(object: FaultObject, write: AttemptedWrite, signal: AbortSignal): Promise<boolean> {
    const failure = await this.#store.attempt(write, signal)
    if (failure !== undefined) this.bulkhead.fail(object, failure.error)
    return failure === undefined
  }

  /**
   * Stops all work immediately, and calls `follow` again after a pause. For a loop whose state in memory must not miss
   * an object. The error is a fault until `follow` succeeds.
   */
  protected rebuild(object: FaultObject | undefined, error: unknown): void {
    const site = { part: this.#part, object }
    if (this.#obstacle?.object?.id !== object?.id) this.#clearObstacle()
    this.#obstacle = site
    this.#store.faults.record(site, error)
    this.#stopFollowing(new Error('the loop starts again'))
  }

  /**
   * Requests a round. It starts after the caller returns, so a commit listener, which must not write, may call this.
   */
  protected wake(): void {
    this.#isRoundRequested = true
    this.#endIdle?.()
    this.#endIdle = undefined
  }

  /** Requests a round after `delayMs`. Only the earliest request is kept, so each round must ask for the next one. */
  protected wakeWithin(delayMs: number): void {
    const dueMs = this.#clock.monotonicMs() + delayMs
    if (!this.#following || (this.#alarm && this.#alarm.dueMs <= dueMs)) return
    this.#alarm?.timer.clear()
    const timer = this.#clock.after(delayMs, () => {
      this.#alarm = undefined
      this.wake()
    })
    this.#alarm = { timer, dueMs }
  }

  async #run(leading: AbortSignal): Promise<void> {
    let starts = 0
    while (!leading.aborted) {
      const following = this.#startFollowing()
      starts = following.aborted ? starts + 1 : 1
      while (!following.aborted) {
        if (this.#isRoundRequested) await this.#tryRound(following)
        else await new Promise<void>((resolve) => (this.#endIdle = resolve))
      }
      this.bulkhead.clear()
      await sleepUnlessAborted(this.#clock, computeBackoffMs(DEFAULT_BACKOFF, starts), leading)
    }
  }

  /** Returns the signal for the rounds. It is already aborted if the start has failed. */
  #startFollowing(): AbortSignal {
    const { signal } = (this.#following = new AbortController())
    this.#isRoundRequested = true
    try {
      const cleanups = this.follow()
      this.#cleanups.push(...cleanups)
    } catch (error) {
      this.rebuild(undefined, error)
    }
    if (signal.aborted) this.#stopFollowing(signal.reason)
    else this.#clearObstacle()
    return signal
  }

  #stopFollowing(reason: unknown): void {
    this.#following?.abort(reason)
    this.#following = undefined
    for (const cleanup of this.#cleanups.splice(0)) cleanup()
    this.#alarm?.timer.clear()
    this.#alarm = undefined
    this.#endIdle?.()
  }

  #clearObstacle(): void {
    if (this.#obstacle !== undefined) this.#store.faults.clear(this.#obstacle)
    this.#obstacle = undefined
  }

  async #tryRound(signal: AbortSignal): Promise<void> {
    const { faults } = this.#store
    this.#isRoundRequested = false
    try {
      await this.round(signal)
      if (!signal.aborted) faults.clear({ part: this.#part })
    } catch (error) {
      if (signal.aborted) return
      if (isBug(error)) faults.record({ part: this.#part }, error)
      else if (!(error instanceof EssaimError && LEADERSHIP_CODES.has(error.code)))
        this.#logger.warn({ loop: this.name, error }, 'leader loop failed; retrying')
      this.#isRoundRequested = true
      await sleepUnlessAborted(this.#clock, this.#retryMs, signal)
    }
  }
}

/** Waits for all of the work, so that no part of a round outlasts it. @throws the first error */
export async function whenAllEnded(work: readonly Promise<unknown>[]): Promise<void> {
  for (const result of await Promise.allSettled(work)) if (result.status === 'rejected') throw result.reason
}
