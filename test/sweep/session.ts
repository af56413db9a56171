/** Repeats one operation on one cluster, with a different fault each time. */
import assert from 'node:assert/strict'
import { existsSync, truncateSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { endsWithin, systemClock } from '../../src/shared/base/clock.ts'
import { messageOf } from '../../src/shared/base/errors.ts'
import { eventually, type TestHost } from '../kit/cluster.ts'
import type { HostSnapshot } from '../kit/host-snapshot.ts'
import {
  checkHost,
  checkLeaks,
  checkLogs,
  checkServices,
  listImageFiles,
  MANAGER_SIGNAL,
  measureFootprint,
} from './invariants.ts'
import type { Cycle, Operation } from './operations.ts'
import { LASTING_MS, toRule, type Fault } from './plan.ts'
import { Scene } from './scene.ts'

/** The daemon cleans up after it has responded. */
const CLEANUP_MS = 500

export interface Outcome {
  /** 0 if the operation did not make the call this time. */
  readonly failedCalls: number
  /** What the user saw, if the operation failed. That alone is no harm. */
  readonly refusal?: string
  readonly harm?: string
}

export interface CycleResult extends Omit<Outcome, 'failedCalls'> {
  /** The calls that have failed. */
  readonly failed: readonly string[]
  readonly isDeferred?: boolean
}

export class Session implements AsyncDisposable {
  readonly scene: Scene
  readonly #cycle: Cycle
  readonly #recoveryMs: number
  readonly #imageFiles: readonly string[]
  readonly #bystanders: readonly number[]
  readonly #footprints = new Map<TestHost, HostSnapshot>()

  private constructor(scene: Scene, cycle: Cycle, recoveryMs: number) {
    this.scene = scene
    this.#cycle = cycle
    this.#recoveryMs = recoveryMs
    this.#imageFiles = listImageFiles(scene)
    this.#bystanders = scene.listWriters(scene.bystander)
    assert.equal(this.#bystanders.length, 1)
  }

  /** @param recoveryMs the timeout of each step after a fault */
  static async start(operation: Operation, recoveryMs: number): Promise<Session> {
    await using onFailure = new AsyncDisposableStack()
    const scene = onFailure.use(await Scene.start(operation.hosts))
    scene.cluster.expectFault(MANAGER_SIGNAL)
    const session = new Session(scene, await operation.setUp(scene), recoveryMs)
    await session.#warmUp()
    onFailure.move()
    return session
  }

  /** The first cycle creates bridges, caches and helper processes, which are no leaks. */
  async #warmUp(): Promise<void> {
    await this.#cycle.prepare?.()
    await this.#retry('the first cycle', () => this.#cycle.perform())
    await this.#finishCycle()
    await delay(CLEANUP_MS)
    for (const host of this.scene.cluster.hosts) this.#footprints.set(host, await measureFootprint(host))
  }

  /** Runs a cycle without a fault, and returns the calls of each host. */
  async listCalls(): Promise<ReadonlyMap<string, readonly string[]>> {
    const calls = new Map<string, readonly string[]>()
    await this.#cycle.prepare?.()
    await using tracers = new AsyncDisposableStack()
    for (const host of this.scene.cluster.hosts)
      calls.set(host.name, tracers.use(await this.scene.inject(host, [])).passed)
    await this.#retry('a cycle without a fault', () => this.#cycle.perform())
    await delay(CLEANUP_MS)
    await tracers.disposeAsync()
    await this.#finishCycle()
    return calls
  }

  /**
   * Runs a cycle with faults of one host. After any harm, the session must not be used again.
   *
   * @param mayDefer if essaimd refuses to start, leaves the retry and the checks to the next cycle
   */
  async attempt(faults: readonly Fault[], mayDefer: boolean): Promise<CycleResult> {
    const { violations } = this.scene
    const host = this.scene.cluster.host(faults[0]?.host ?? '')
    let result: CycleResult = { failed: [] }
    try {
      await this.#cycle.prepare?.()
      result = await this.#performWith(host, faults)
      if (mayDefer && host.daemon === undefined && violations.size === 0) return { ...result, isDeferred: true }
      if (result.refusal !== undefined) await this.#retry('a retry', () => this.#cycle.perform())
      await this.#finishCycle()
      await this.#checkInvariants(host)
    } catch (error) {
      violations.add(messageOf(error))
    }
    if (violations.size > 0) {
      // The harm is reported. If the cluster's disposal found it in a log again, that would end the whole sweep.
      this.scene.cluster.expectFault(/./)
      return { ...result, harm: [...violations].join('; ') }
    }
    // Polls read the whole log.
    truncateSync(host.logFile)
    return result
  }

  async #performWith(host: TestHost, faults: readonly Fault[]): Promise<CycleResult> {
    const isStart = host.daemon === undefined
    await using injector = await this.scene.inject(host, faults.map(toRule))
    const ends = [this.#cycle.perform(), ...(isStart ? [this.scene.untilStartIsRefused(host)] : [])]
    const performed = Promise.race(ends).then(
      () => ({}),
      (error: unknown) => ({ refusal: messageOf(error) }),
    )
    if (!(await endsWithin(systemClock(), this.#recoveryMs, performed))) {
      this.scene.violations.add('the operation hangs')
      return { failed: injector.failed }
    }
    await endsWithin(systemClock(), CLEANUP_MS, injector.ended)
    const isLasting = injector.failed.length > 0 && faults.some(({ mode }) => mode === 'lasting')
    if (isLasting) await endsWithin(systemClock(), LASTING_MS, injector.ended)
    return { failed: await injector.stop(), ...(await performed) }
  }

  async #finishCycle(): Promise<void> {
    await this.#retry('the result of the operation', () => this.#cycle.verify?.())
    await this.#retry('the reset', () => this.#cycle.reset?.())
    await this.#retry('the services', () => checkServices(this.scene))
  }

  async #checkInvariants(struck: TestHost): Promise<void> {
    const { scene } = this
    const lost = this.#imageFiles.filter((file) => !existsSync(file))
    assert(lost.length === 0, `images have lost ${lost.join(', ')}`)
    await this.#retry(`${struck.name} to work`, () => checkHost(struck))
    for (const [host, before] of this.#footprints) await this.#retry('the cleanup', () => checkLeaks(host, before))
    assert.deepEqual(scene.listWriters(scene.bystander), this.#bystanders, 'an unrelated container was stopped')
    checkLogs(scene)
  }

  /** Gives up early after a violation, because the result is known. */
  async #retry(what: string, step: () => Promise<unknown> | undefined): Promise<void> {
    const succeeds = async (): Promise<true> => {
      if (this.scene.violations.size === 0) await step()
      return true
    }
    await eventually(what, succeeds, this.#recoveryMs)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.scene[Symbol.asyncDispose]()
  }
}
