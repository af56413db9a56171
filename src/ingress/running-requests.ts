/** Lets the running requests of a route finish before a task that it needs is stopped. */
import type { HttpService } from '../../proto/gen/dispatcher.ts'
import { sleep, type Clock } from '../shared/base/clock.ts'
import { FINISH_TIMEOUT_MS } from '../shared/http-routes/running-requests.ts'
import type { Haproxy } from './haproxy/index.ts'

const POLL_MS = 25

export class RunningRequests {
  readonly #clock: Clock
  readonly #haproxy: Pick<Haproxy, 'counters'>
  /** By the ids of the service with the routes and of the stopping task. */
  #waits: ReadonlyMap<string, Promise<void>> = new Map()

  constructor(clock: Clock, haproxy: Pick<Haproxy, 'counters'>) {
    this.#clock = clock
    this.#haproxy = haproxy
  }

  /** Resolves when each route has had a moment without requests since its finishing tasks were first listed. */
  async untilFinished(services: readonly HttpService[]): Promise<void> {
    const waits = new Map<string, Promise<void>>()
    for (const { id, needs } of services) {
      let shared: Promise<void> | undefined
      for (const taskId of needs?.services.flatMap(({ finishingTaskIds }) => finishingTaskIds) ?? []) {
        const key = `${id} ${taskId}`
        waits.set(key, this.#waits.get(key) ?? (shared ??= this.#untilIdle(id)))
      }
    }
    this.#waits = waits
    await Promise.all(waits.values())
  }

  /** A route with WebSockets or long polls is never idle, and takes the whole timeout. */
  async #untilIdle(serviceId: string): Promise<void> {
    const endMs = this.#clock.monotonicMs() + FINISH_TIMEOUT_MS
    while (this.#clock.monotonicMs() < endMs) {
      const servers = await this.#haproxy.counters(({ targets }) => targets.some(({ id }) => id === serviceId))
      if (servers.every(({ open }) => open === 0)) return
      await sleep(this.#clock, POLL_MS)
    }
  }
}
