/**
 * Confines an error in a feature of essaimd to that feature. Healing, DNS and traffic go on. See docs/design/faults.md.
 *
 * | The error is in | What follows |
 * |---|---|
 * | a start, a timer, `programmed` or `routingChanged` | it is repeated with backoff, and reported until it succeeds |
 * | `warnings` | the feature's warnings are left out, and the fault is reported instead |
 * | a stop, or a hook that receives an event | the feature misses that event, and the fault is reported |
 * | a route, a volume extension or `leave` | the caller gets the error, so that nothing unsafe goes on |
 *
 * A part that protects data must not be a feature, because other parts would then run without its protection.
 */
import type { Clock, Timer } from '../shared/base/clock.ts'
import { messageOf } from '../shared/base/errors.ts'
import { isBug } from '../shared/base/faults.ts'
import { RetryList, type Retry } from '../shared/base/retry-list.ts'
import type { FeatureContext, WorkerFeature } from '../worker/features/contract.ts'
import type { CreateWorkerFeature } from '../worker/index.ts'
import type { Basics, NodePart } from './node-part.ts'

/** Collects the features in the order of their start. */
export class Features {
  readonly #basics: Basics
  /** By the part as it was created. */
  readonly #guarded = new Map<NodePart, NodePart>()

  constructor(basics: Basics) {
    this.#basics = basics
  }

  /**
   * Creates a feature, and returns it for the parts that call it directly.
   *
   * @param name continues "the", such as `backups`
   */
  add<Part extends NodePart>(name: string, create: (basics: Basics) => Part): Part {
    const guard = new FeatureGuard(this.#basics, name)
    const part = create(guard.basics)
    this.#guarded.set(part, guard.wrap(part))
    return part
  }

  /** Adds a part whose errors are not contained, because going on without it would be unsafe. */
  addEssential(part: NodePart): void {
    this.#guarded.set(part, part)
  }

  /** Returns the components for a part that is started elsewhere. Only the errors of its timers are contained. */
  guardTimers(name: string): Basics {
    const guard = new FeatureGuard(this.#basics, name)
    const part = {}
    this.#guarded.set(part, guard.wrap(part))
    return guard.basics
  }

  list({ except }: { readonly except?: NodePart } = {}): readonly NodePart[] {
    return [...this.#guarded].flatMap(([part, guarded]) => (part === except ? [] : guarded))
  }
}

const WORKER_KEYS = ['join', 'programmed', 'routing'] as const

class FeatureGuard {
  /** With a clock whose timers are guarded. */
  readonly basics: Basics
  readonly #name: string
  readonly #retries: RetryList
  #timerCount = 0

  constructor(basics: Basics, name: string) {
    this.#name = name
    this.#retries = new RetryList(basics, name)
    this.basics = {
      ...basics,
      clock: this.#guardClock(basics.clock),
      get configuration() {
        return basics.configuration
      },
    }
  }

  wrap(part: NodePart): NodePart {
    const { routes, volumeExtension, workerFeature } = part
    const { faults } = this.basics
    return {
      ...(routes && { routes }),
      ...(volumeExtension && { volumeExtension }),
      ...(workerFeature && { workerFeature: (context) => this.#wrapWorkerFeature(workerFeature, context) }),
      start: () => this.#repeatAfterBug('start', () => part.start?.()),
      stop: async (options) => {
        this.#retries.stop()
        await faults.attempt({ part: `stop of the ${this.#name}` }, () => part.stop?.(options))
      },
      warnings: async () => {
        const own = await faults.attempt({ part: `warnings of the ${this.#name}` }, () => part.warnings?.())
        return [...(own ?? []), ...this.#retries.warnings()]
      },
    }
  }

  #wrapWorkerFeature(create: CreateWorkerFeature, context: FeatureContext): WorkerFeature {
    let feature: WorkerFeature | undefined
    const ensure = (): WorkerFeature => (feature ??= create({ ...context, clock: this.#guardClock(context.clock) }))
    this.#repeat('join', () => void ensure())
    return {
      start: () => this.#repeat('join', () => ensure().start?.()),
      stop: () => {
        for (const key of WORKER_KEYS) this.#retries.delete(key)
        this.#tell(() => feature?.stop?.())
      },
      leave: async () => feature?.leave?.(),
      sessionStarted: () => this.#tell(() => feature?.sessionStarted?.()),
      sessionEnded: () => this.#tell(() => feature?.sessionEnded?.()),
      received: (frame, reply) => this.#tell(() => feature?.received?.(frame, reply)),
      assigned: (changes) => this.#tell(() => feature?.assigned?.(changes)),
      programmed: () => this.#repeatAfterBug('programmed', () => feature?.programmed?.()),
      routingChanged: () => this.#repeat('routing', () => feature?.routingChanged?.()),
    }
  }

  #guardClock(clock: Clock): Clock {
    const guard =
      (set: Clock['after']) =>
      (delayMs: number, action: () => void): Timer => {
        const key = `timer ${(this.#timerCount += 1)}`
        const timer = set(delayMs, () => this.#repeat(key, action))
        return {
          clear: () => {
            timer.clear()
            this.#retries.delete(key)
          },
        }
      }
    return {
      ...clock,
      after: guard((delayMs, action) => clock.after(delayMs, action)),
      every: guard((periodMs, action) => clock.every(periodMs, action)),
    }
  }

  /** Does the work now. After any error, it is repeated until it succeeds. */
  #repeat(key: string, work: () => void): void {
    try {
      work()
      this.#retries.delete(key)
    } catch (error) {
      this.#retry(key, error, work)
    }
  }

  /** Does the same as `#repeat`, but throws the errors that are no bugs, such as a port that is in use. */
  async #repeatAfterBug(key: string, work: Retry['work']): Promise<void> {
    try {
      await work()
      this.#retries.delete(key)
    } catch (error) {
      if (!isBug(error)) throw error
      this.#retry(key, error, work)
    }
  }

  #retry(key: string, error: unknown, work: Retry['work']): void {
    this.#retries.add(key, error, { work, describe: (reason) => `work of the ${this.#name} has failed: ${reason}` })
  }

  /** Delivers an event. It is not repeated, because later events would then arrive before it. */
  #tell(hook: () => void): void {
    const { faults, logger } = this.basics
    try {
      faults.notify(`hooks of the ${this.#name}`, [hook], undefined)
    } catch (error) {
      logger.warn({ feature: this.#name, reason: messageOf(error) }, 'a feature has missed an event')
    }
  }
}
