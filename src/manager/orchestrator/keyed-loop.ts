/** A loop that decides on each task, node or service in a transaction of its own. Commits and timers mark keys. */
import type { FaultObject } from '../../shared/base/faults.ts'
import { RoundLoop, whenAllEnded, type Cleanup } from '../loop/round-loop.ts'
import type { Change, LeaderLoop, ReadView, WriteView } from '../store/index.ts'
import type { LoopComponents } from './service-loop.ts'
import { applySteps, type StoreStep } from './steps.ts'
import { TimerQueue } from './timer-queue.ts'

/** Limit of steps per transaction, below the store's limit of 200 changes. The key is then decided on again. */
const STEP_BUDGET = 150

/** Limit of keys per round. Deciding on them takes a few milliseconds. */
const KEY_BUDGET = 1_000

export interface KeyedDecision {
  readonly steps: readonly StoreStep[]
  readonly wakeAtMs?: number | undefined
}

export interface KeyedLoopPlan {
  readonly name: string
  /** The keys are the ids of such objects. */
  readonly keyType: 'task' | 'node' | 'service'
  /** Resets the plan's own state at each start. Then each stored object of the `keyType` is passed to `follow`. */
  reset?(): void
  /** Calls `mark` with the keys that a change concerns. `view` shows the state after the commit. */
  follow(change: Change, view: ReadView, mark: (key: string) => void): void
  decide(view: ReadView, key: string, nowMs: number): KeyedDecision
  /** Runs in a transaction of its own, each time that the decision on the key has failed because of a fault. */
  lastResort?(view: WriteView, key: string): void
  /** Subscribes to events outside the store that mark keys. Returns a function that unsubscribes. */
  also?(mark: (key: string) => void): () => void
}

export function createKeyedLoop(components: LoopComponents, plan: KeyedLoopPlan): LeaderLoop {
  return new KeyedLoop(components, plan)
}

class KeyedLoop extends RoundLoop {
  readonly #plan: KeyedLoopPlan
  readonly #components: LoopComponents
  readonly #dirty = new Set<string>()
  readonly #timers: TimerQueue<string>

  constructor(components: LoopComponents, plan: KeyedLoopPlan) {
    super(components, { name: plan.name })
    this.#plan = plan
    this.#components = components
    this.#timers = new TimerQueue(components.clock, (key) => this.#mark(key))
  }

  protected follow(): readonly Cleanup[] {
    const mark = (key: string): void => this.#mark(key)
    this.#plan.reset?.()
    this.onChange((change, view) => this.#take(change, view, mark)).replay(this.#plan.keyType)
    const unsubscribe = this.#plan.also?.(mark)
    return [() => unsubscribe?.(), () => this.#timers.clear(), () => this.#dirty.clear()]
  }

  #take(change: Change, view: ReadView, mark: (key: string) => void): void {
    try {
      this.#plan.follow(change, view, mark)
    } catch (error) {
      // A needless decision does no harm. A missing one could keep a removed object in the store.
      if (change.kind === this.#plan.keyType) mark(change.object.id)
      throw error
    }
  }

  protected override retry({ id }: FaultObject): void {
    this.#mark(id)
  }

  #mark(key: string): void {
    this.#dirty.add(key)
    this.wake()
  }

  protected async round(signal: AbortSignal): Promise<void> {
    const keys = [...this.#dirty.values().take(KEY_BUDGET)]
    await whenAllEnded(keys.map((key) => this.#reconcile(key, signal)))
    if (this.#dirty.size > 0) this.wake()
  }

  async #reconcile(key: string, signal: AbortSignal): Promise<void> {
    const object = { type: this.#plan.keyType, id: key }
    try {
      const isDone = await this.updateObject(object, (view, isFull) => this.#decide(view, key, isFull), signal)
      if (isDone) this.bulkhead.forget(key)
      else await this.updateObject(object, (view) => this.#plan.lastResort?.(view, key), signal)
    } catch (error) {
      this.#dirty.add(key)
      throw error
    }
  }

  #decide(view: WriteView, key: string, isFull: () => boolean): void {
    this.#dirty.delete(key)
    const { steps, wakeAtMs } = this.#plan.decide(view, key, this.#components.clock.wallMs())
    if (wakeAtMs === undefined) this.#timers.delete(key)
    else this.#timers.set(key, wakeAtMs)
    for (const [count, step] of steps.entries()) {
      if (count >= STEP_BUDGET || isFull()) {
        this.#dirty.add(key)
        return
      }
      applySteps(view, [step])
    }
  }
}
