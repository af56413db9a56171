/** Waits for changes of a container's health. */
import { Waiters } from '../../shared/base/waiters.ts'
type HealthChange = 'healthy' | 'unhealthy'

export class HealthWatch {
  readonly close: () => void
  #last: HealthChange | undefined
  readonly #waiters = new Waiters<HealthChange>()

  constructor(subscribe: (listener: (change: HealthChange) => void) => () => void) {
    this.close = subscribe((change) => {
      this.#last = change
      this.#waiters.notify(change)
    })
  }

  next(signal: AbortSignal): Promise<HealthChange> {
    return this.#until(() => true, signal)
  }

  healthy(signal: AbortSignal): Promise<HealthChange> {
    return this.#until((change) => change === 'healthy', signal)
  }

  unhealthy(signal: AbortSignal): Promise<HealthChange & 'unhealthy'> {
    return this.#until((change) => change === 'unhealthy', signal) as Promise<'unhealthy'>
  }

  #until(predicate: (change: HealthChange) => boolean, signal: AbortSignal): Promise<HealthChange> {
    if (this.#last !== undefined && predicate(this.#last)) return Promise.resolve(this.#last)
    return this.#waiters.next(predicate, signal)
  }
}
