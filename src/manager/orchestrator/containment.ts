/** Finishes the changes of containment that a failed call or an earlier leader has left half done. */
import { updateOutdatedServices } from '../access/containment-change.ts'
import { RoundLoop, type Cleanup } from '../loop/round-loop.ts'
import type { Store } from '../store/index.ts'
import type { LoopComponents } from './service-loop.ts'

/** A service that is too large to store fails in each round, until somebody changes it. */
const RETRY_MS = 10_000

export class ContainmentLoop extends RoundLoop {
  readonly #store: Store

  constructor(components: LoopComponents) {
    super(components, { name: 'containment', retryMs: RETRY_MS })
    this.#store = components.store
  }

  protected follow(): readonly Cleanup[] {
    this.onChange(({ kind }) => {
      if (kind === 'stackSettings') this.wake()
    })
    return []
  }

  protected async round(signal: AbortSignal): Promise<void> {
    const stacks = this.#store.view((view) => [...view.list('stackSettings')])
    await Promise.all(stacks.map(({ id }) => updateOutdatedServices(this.#store, id, signal)))
  }
}
