/** Collects the conditions that the parts of this node find, and sends them to the managers. */
import type { Clock, Timer } from '../../shared/base/clock.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { CONDITIONS, parseConditions, type KnownCondition, type ConditionKind } from '../../shared/causes/conditions.ts'

/** The managers treat 30 s without a report as a hung disk. */
const REPORT_PERIOD_MS = 5_000

interface Components {
  readonly clock: Clock
  readonly logger: Logger
  report(conditions: readonly KnownCondition[]): void
}

export class NodeConditions {
  readonly #components: Components
  readonly #details = new Map<ConditionKind, string>()
  #timer: Timer | undefined

  constructor(components: Components) {
    this.#components = components
  }

  start(): void {
    this.#timer ??= this.#components.clock.every(REPORT_PERIOD_MS, () => this.#components.report(this.list()))
  }

  stop(): void {
    this.#timer?.clear()
    this.#timer = undefined
  }

  list(): readonly KnownCondition[] {
    return parseConditions([...this.#details].map(([kind, detail]) => ({ kind, detail })))
  }

  /**
   * Raises a condition, or clears it if `detail` is undefined. It keeps its first detail for as long as it lasts,
   * because each change is written to the Raft log.
   */
  set(kind: ConditionKind, detail: string | undefined): void {
    const { logger } = this.#components
    if (this.#details.has(kind) === (detail !== undefined)) return
    if (detail === undefined) {
      this.#details.delete(kind)
      logger.info({ condition: kind }, `this node ${CONDITIONS[kind].clearedText}`)
    } else {
      this.#details.set(kind, detail)
      logger.warn({ condition: kind, detail }, `this node ${CONDITIONS[kind].text}`)
    }
    this.#components.report(this.list())
  }
}
