/** Decides which jobs of the coordinator may run at the same time. */
import pLimit from 'p-limit'
import type { Clock } from '../../shared/base/clock.ts'
import { KeyedQueue, untilAborted } from '../../shared/base/lifecycle.ts'

export interface JobPlan {
  readonly kind: 'save' | 'prune' | 'verify' | 'test'
  readonly repositories: readonly string[]
  /** The node that does the work. */
  readonly nodeId?: string | undefined
  /** True if the job runs a service's dump command, which can take arbitrarily long. */
  readonly hasDump?: boolean
  /** See `Backup.extra`. */
  readonly extra?: boolean | undefined
  /** See `Backup.digest`. */
  readonly digest?: string | undefined
}

export interface Turn extends Disposable {
  /** True once a slow dump has released its node and its concurrency slot to other jobs. */
  readonly isAside: boolean
}

/** Concurrency is limited because each job needs about 100 MB of memory on the manager, for rclone or restic. */
const MAX_CONCURRENT_JOBS = 3
/**
 * After this time, a running dump releases its node and its concurrency slot, so that a hung dump blocks no other job.
 */
const DUMP_TURN_MS = 10_000
/** At most this many dumps run without a concurrency slot. Additional dumps keep their slots. */
const DUMPS_ASIDE = 8

/**
 * Schedules jobs by these rules:
 * - Only one job at a time changes or verifies a repository.
 * - A node saves only one group of volumes at a time.
 * - Only one restore test runs at a time. A test only reads, so it can overlap with a save, but not with a prune of the
 *   same repository.
 *
 * All jobs acquire their locks in the same order, in `take`, which prevents deadlocks.
 */
export class Turns {
  readonly #clock: Clock
  readonly #queues = new KeyedQueue()
  readonly #limit = pLimit(MAX_CONCURRENT_JOBS)
  #aside = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /**
   * Waits until the job may run. Disposing of the result releases the job's locks.
   *
   * @param onAside called when a slow dump releases its concurrency slot
   * @throws the signal's reason
   */
  async take(plan: JobPlan, signal: AbortSignal, onAside: () => void = () => undefined): Promise<Turn> {
    const { kind, nodeId } = plan
    const repositories = plan.repositories.toSorted()
    using own = new DisposableStack()
    const lock = (key: string) => hold((task) => this.#queues.run(key, task), signal)
    if (kind === 'test') own.use(await lock('@test'))
    if (kind === 'test' || kind === 'prune') for (const id of repositories) own.use(await lock(`read ${id}`))
    const shared = own.use(new DisposableStack())
    if (kind !== 'test') {
      for (const id of repositories) own.use(await lock(id))
      if (nodeId !== undefined) shared.use(await lock(`@${nodeId}`))
      // A backup of the cluster's state or its images must not wait for hours behind those of large volumes.
      if (kind !== 'save' || nodeId !== undefined) shared.use(await hold(this.#limit, signal))
    }
    const held = own.move()
    const turn = { isAside: false, [Symbol.dispose]: () => held.dispose() }
    if (plan.hasDump !== true) return turn
    const timer = this.#clock.every(DUMP_TURN_MS, () => {
      if (turn.isAside || this.#aside >= DUMPS_ASIDE) return
      this.#aside += 1
      held.defer(() => (this.#aside -= 1))
      turn.isAside = true
      shared.dispose()
      onAside()
    })
    held.defer(() => timer.clear())
    return turn
  }
}

/** Waits for its turn in a queue, and holds that turn until the result is disposed. */
async function hold(enqueue: (task: () => Promise<void>) => Promise<void>, signal: AbortSignal): Promise<Disposable> {
  const reached = Promise.withResolvers<undefined>()
  const released = Promise.withResolvers<undefined>()
  const release = (): void => released.resolve(undefined)
  void enqueue(() => {
    reached.resolve(undefined)
    return released.promise
  })
  try {
    await untilAborted(reached.promise, signal)
  } catch (error) {
    release()
    throw error
  }
  return { [Symbol.dispose]: release }
}
