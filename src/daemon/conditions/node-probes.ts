/**
 * Finds out whether this node can write and start containers. When a task or a health check fails, the same probes are
 * the control experiment. They use nothing of the task, so a bad image or command cannot make the node unhealthy.
 */
import { endsWithin, type Clock, type Timer } from '../../shared/base/clock.ts'
import { FIRST_POSSIBLE_DATE_MS } from '../../shared/base/dates.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { runProgram } from '../../shared/base/program.ts'
import type { WriteProbe } from '../../shared/base/write-probe.ts'
import { isDiskFailure, type KnownCondition } from '../../shared/causes/conditions.ts'
import type { NodeFaults } from '../../worker/index.ts'
import type { NodeConditions } from './node-conditions.ts'

/** Each round costs one synced write for each disk. */
const PERIOD_MS = 10_000
/** A read-only disk refuses a write immediately. The report of a failed task must not wait for a slow disk. */
const REFUSAL_TIMEOUT_MS = 500
/** A disk that needs longer for one write explains why a health check has timed out. */
const STALL_MS = 5_000
const SPAWN_TIMEOUT_MS = 30_000

interface Components {
  readonly clock: Clock
  readonly conditions: NodeConditions
  readonly dataRootProbe: WriteProbe
  /** Returns undefined while the node has no pool of replicated volumes. */
  poolProbe(): WriteProbe | undefined
  /** See `createStartProbe`. */
  probeStart(): Promise<void>
}

export class NodeProbes implements NodeFaults {
  readonly #components: Components
  #timer: Timer | undefined

  constructor(components: Components) {
    this.#components = components
  }

  start(): void {
    this.#timer ??= this.#components.clock.every(PERIOD_MS, () => void this.#round())
  }

  stop(): void {
    this.#timer?.clear()
    this.#timer = undefined
  }

  get isDiskHung(): boolean {
    return this.#components.dataRootProbe.failure?.kind === 'disk-hung'
  }

  current(): KnownCondition | undefined {
    return this.#components.conditions.list().find((each) => isDiskFailure(each) || each.kind === 'cannot-start')
  }

  async checkDisks(): Promise<KnownCondition | undefined> {
    const { clock, conditions, dataRootProbe } = this.#components
    const poolProbe = this.#components.poolProbe()
    await endsWithin(clock, REFUSAL_TIMEOUT_MS, Promise.all([dataRootProbe.check(), poolProbe?.check()]))
    // A full pool affects only replicated volumes, and has a warning of its own.
    const failures = [dataRootProbe.failure, isDiskFailure(poolProbe?.failure) ? poolProbe?.failure : undefined]
    for (const kind of ['disk-read-only', 'disk-hung', 'disk-full'] as const)
      conditions.set(kind, failures.find((failure) => failure?.kind === kind)?.detail)
    return conditions.list().find(isDiskFailure)
  }

  async checkStart(): Promise<KnownCondition | undefined> {
    const error = await this.#components.probeStart().then(() => undefined, messageOf)
    this.#components.conditions.set('cannot-start', error)
    return this.current()
  }

  /** See `EngineOptions.isNodeImpaired`. */
  async isImpaired({ doubtsRuntime }: { readonly doubtsRuntime: boolean }): Promise<boolean> {
    const { clock, conditions, dataRootProbe } = this.#components
    const hasResponded = await endsWithin(clock, STALL_MS, dataRootProbe.check())
    if (!hasResponded || isDiskFailure(dataRootProbe.failure)) return true
    const error = await runProgram('/bin/true', [], { timeoutMs: SPAWN_TIMEOUT_MS }).then(() => undefined, messageOf)
    if (error !== undefined) conditions.set('cannot-start', error)
    if (error !== undefined || !doubtsRuntime) return error !== undefined
    return (this.current() ?? (await this.checkStart()))?.kind === 'cannot-start'
  }

  async #round(): Promise<void> {
    const { clock, conditions } = this.#components
    // A node cannot tell any other jump from a correction. The leader compares the clocks.
    conditions.set('clock-wrong', clock.wallMs() < FIRST_POSSIBLE_DATE_MS ? 'it is years behind' : undefined)
    await this.checkDisks()
    // Starting a container is expensive, so that probe is repeated only while it fails.
    if (this.#timer !== undefined && this.current()?.kind === 'cannot-start') await this.checkStart()
  }
}
