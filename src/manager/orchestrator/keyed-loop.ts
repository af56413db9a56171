/**
 * A loop that decides on each task or node separately. Commits and timers mark keys, and each transaction decides on as
 * many keys as fit.
 */
import { RoundLoop, type Cleanup } from '../round-loop.ts'
import type { Change, LeaderLoop, ReadView, Store } from '../store/index.ts'
import type { LoopComponents } from './service-loop.ts'
import { applySteps, type StoreStep } from './steps.ts'
import { TimerQueue } from './timer-queue.ts'

/** Limit of changes per transaction, below the store's limit of 200. */
const CHANGE_BUDGET = 150

/** Limit of keys per transaction. Deciding on them takes a few milliseconds. */
const KEY_BUDGET = 1_000

export interface KeyedDecision {
  readonly steps: readonly StoreStep[]
  readonly wakeAtMs?: number | undefined
}

export interface KeyedLoopPlan {
  readonly name: string
  /** Returns the keys to decide on at the start. */
  initial(view: ReadView): Iterable<string>
  /** Calls `mark` with the keys that a change concerns. `view` shows the state after the commit. */
  follow(change: Change, view: ReadView, mark: (key: string) => void): void
  decide(view: ReadView, key: string, nowMs: number): KeyedDecision
  /** Subscribes to events outside the store that mark keys. Returns a function that unsubscribes. */
  also?(mark: (key: string) => void): () => void
}

export function createKeyedLoop(components: LoopComponents, plan: KeyedLoopPlan): LeaderLoop {
  return new KeyedLoop(components, plan)
}

class KeyedLoop extends RoundLoop {
  readonly #store: Store
  readonly #plan: KeyedLoopPlan
  readonly #components: LoopComponents
  readonly #dirty = new Set<string>()
  readonly #timers: TimerQueue<string>

  constructor(components: LoopComponents, plan: KeyedLoopPlan) {
    super(components, { name: plan.name })
    this.#plan = plan
    this.#store = components.store
    this.#components = components
    this.#timers = new TimerQueue(components.clock, (key) => this.#mark(key))
  }

  protected follow(): readonly Cleanup[] {
    const mark = (key: string): void => this.#mark(key)
    const unsubscribe = this.#store.onCommit(({ changes }) => {
      this.#store.view((view) => {
        for (const change of changes) this.#plan.follow(change, view, mark)
      })
    })
    const unsubscribeOthers = this.#plan.also?.(mark)
    this.#store.view((view) => {
      for (const key of this.#plan.initial(view)) this.#dirty.add(key)
    })
    return [unsubscribe, () => unsubscribeOthers?.(), () => this.#timers.clear(), () => this.#dirty.clear()]
  }

  #mark(key: string): void {
    this.#dirty.add(key)
    this.wake()
  }

  protected async round(): Promise<void> {
    if (this.#dirty.size === 0) return
    const taken: string[] = []
    try {
      await this.#store.update((view) => {
        let changes = 0
        for (const key of this.#dirty) {
          if (changes >= CHANGE_BUDGET || taken.length >= KEY_BUDGET) return
          this.#dirty.delete(key)
          taken.push(key)
          const { steps, wakeAtMs } = this.#plan.decide(view, key, this.#components.clock.wallMs())
          const fitting = steps.slice(0, CHANGE_BUDGET - changes)
          changes += fitting.length
          applySteps(view, fitting)
          if (wakeAtMs === undefined) this.#timers.delete(key)
          else this.#timers.set(key, wakeAtMs)
          if (fitting.length === steps.length) continue
          this.#dirty.add(key)
          return
        }
      })
    } catch (error) {
      for (const key of taken) this.#dirty.add(key)
      throw error
    }
    if (this.#dirty.size > 0) this.wake()
  }
}
