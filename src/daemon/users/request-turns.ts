/** Keeps the requests of one viewer or deployer from taking the memory and the CPU time of essaimd. */
import pLimit, { type LimitFunction } from 'p-limit'
import type { Clock } from '../../shared/base/clock.ts'
import { untilAborted, whenSettled } from '../../shared/base/lifecycle.ts'
import { CpuShare } from '../../shared/base/cpu-share.ts'

/** A request or its response can take some tens of megabytes. A browser sends six concurrently. */
const MAX_CONCURRENT_REQUESTS = 8

interface Queue {
  readonly limit: LimitFunction
  /** The requests that have their turn. */
  running: number
  /** Runs while there are any. essaimd cannot tell for whom it works, so the user pays for all of that time. */
  charge: () => void
}

export class RequestTurns {
  readonly #share: CpuShare
  readonly #queues = new Map<string, Queue>()

  constructor(clock: Clock) {
    this.#share = new CpuShare(clock)
  }

  /**
   * Resolves when the request may start. Its turn lasts until the client has the whole response.
   *
   * @param ended aborts when the request has ended, or the client has left
   * @param isStream such a request may stay open for days, so it takes no turn
   */
  async take(userId: string, ended: AbortSignal, isStream: boolean): Promise<void> {
    if (isStream) return this.#share.wait(userId, ended)
    const queue = this.#queues.get(userId) ?? {
      limit: pLimit(MAX_CONCURRENT_REQUESTS),
      running: 0,
      charge: () => undefined,
    }
    this.#queues.set(userId, queue)
    const started = Promise.withResolvers<undefined>()
    const hold = async (): Promise<void> => {
      await this.#share.wait(userId, ended)
      if (queue.running === 0) queue.charge = this.#share.meter(userId)
      queue.running += 1
      started.resolve(undefined)
      await whenSettled(untilAborted(new Promise(() => undefined), ended))
      queue.running -= 1
      queue.charge()
    }
    queue.limit(hold).catch(started.reject)
    await started.promise
  }
}
