/** Decides when the changes of assignments are sent to the agents. */
import type { Timer } from '../../shared/base/clock.ts'
import type { DispatcherComponents } from './contract.ts'

/**
 * After a flush, the next one waits this long for each node that was sent a frame. Changes are collected meanwhile. A
 * frame costs the manager about 0.1 ms. When thousands of tasks start, a node then receives several together, and
 * frames take at most a third of the CPU time.
 */
const PAUSE_PER_FRAME_MS = 0.25
const LONGEST_PAUSE_MS = 250

export class FlushPacer {
  readonly #components: Pick<DispatcherComponents, 'store' | 'clock'>
  readonly #mergeMs: number
  readonly #send: (storeIndex: number) => number
  #timer: Timer | undefined
  /** While a flush is scheduled: all changes up to this store index were sent. */
  #sentIndex = 0
  /** Changes are collected until this time. */
  #pauseUntilMs = 0

  /** @param send sends all changes up to the index, and returns the number of frames */
  constructor(
    components: Pick<DispatcherComponents, 'store' | 'clock'>,
    mergeMs: number,
    send: (storeIndex: number) => number,
  ) {
    this.#components = components
    this.#mergeMs = mergeMs
    this.#send = send
  }

  /** All changes up to this store index were sent. */
  get sentIndex(): number {
    return this.#timer === undefined ? this.#components.store.view((view) => view.index) : this.#sentIndex
  }

  /** Call this when the current commit has changed an assignment. */
  schedule(): void {
    if (this.#timer !== undefined) return
    const { clock } = this.#components
    this.#sentIndex = this.sentIndex - 1
    this.#timer = clock.after(Math.max(this.#mergeMs, this.#pauseUntilMs - clock.monotonicMs()), () => this.flush())
  }

  flush(): void {
    this.cancel()
    const frames = this.#send(this.sentIndex)
    this.#pauseUntilMs = this.#components.clock.monotonicMs() + Math.min(frames * PAUSE_PER_FRAME_MS, LONGEST_PAUSE_MS)
  }

  cancel(): void {
    this.#timer?.clear()
    this.#timer = undefined
  }
}
