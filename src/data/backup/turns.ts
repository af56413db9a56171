/** Decides which jobs of the coordinator may run at the same time. */
import pLimit from 'p-limit'
import type { Clock } from '../../shared/base/clock.ts'
import { KeyedQueue, untilAborted } from '../../shared/base/lifecycle.ts'

export interface JobPlan {
  readonly kind: 'save' | 'prune' | 'verify' | 'test'
  readonly repositories: readonly string[]
  /** The node that does the work. */
  readonly nodeId?: string | undefined
  /** A command of a service decides how long the job takes. */
  readonly hasDump?: boolean
  /** See `Backup.extra`. */
  readonly extra?: boolean | undefined
}

export interface Turn extends Disposable {
  /** True once a long dump has let the other jobs pass. */
  readonly isAside: boolean
}

/** Each job needs about 100 MB on the manager, for rclone or restic. */
const JOBS_AT_ONCE = 3
/** After this time, a dump continues beside the other jobs, because it may hang. */
const DUMP_TURN_MS = 10_000
/** Further dumps keep their turn. */
const DUMPS_ASIDE = 8

/**
 * - One job at a time changes or verifies a repository, and a node saves one group at a time.
 * - One test runs at a time. It only reads, so it waits for no save, and no save waits for it. A prune does.
 *
 * Every job takes its locks in the order of `take`, which prevents a deadlock.
 */
export class Turns {
  readonly #clock: Clock
  readonly #queues = new KeyedQueue()
  readonly #limit = pLimit(JOBS_AT_ONCE)
  #aside = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Waits until the job may run. @param onAside is called when a dump lets the other jobs pass */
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
      shared.use(await hold(this.#limit, signal))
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

/** Waits for a place in a queue, and keeps it until the result is disposed. */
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
