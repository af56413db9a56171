/** Repeats one operation on one cluster, with a different fault each time. */
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { endsWithin, systemClock } from '../../src/shared/base/clock.ts'
import { messageOf } from '../../src/shared/base/errors.ts'
import { eventually, type TestHost } from '../kit/cluster.ts'
import type { HostSnapshot } from '../kit/host-snapshot.ts'
import { checkHost, checkLeaks, checkServices, listImageFiles, measureFootprint } from './invariants.ts'
import type { Cycle, Operation } from './operations.ts'
import { LASTING_MS, toRule, type Fault } from './plan.ts'
import { Scene } from './scene.ts'

/** The daemon cleans up after it has responded. */
const CLEANUP_MS = 500
const RETRY_PAUSE_MS = 1_000

export interface Outcome {
  /** 0 if the operation did not make the call this time. */
  readonly failedCalls: number
  /** What the user saw, if the operation failed. That alone is no harm. */
  readonly refusal?: string
  readonly harm?: string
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

  /** Runs a cycle with the fault. After any harm, the session must not be used again. */
  async attempt(fault: Fault): Promise<Outcome> {
    const { violations } = this.scene
    const host = this.scene.cluster.host(fault.host)
    let outcome: Outcome = { failedCalls: 0 }
    try {
      await this.#cycle.prepare?.()
      outcome = await this.#performWith(host, fault)
      if (outcome.refusal !== undefined) await this.#retry('a retry', () => this.#cycle.perform())
      await this.#finishCycle()
      await this.#checkInvariants(host)
    } catch (error) {
      violations.add(messageOf(error))
    }
    return violations.size === 0 ? outcome : { ...outcome, harm: [...violations].join('; ') }
  }

  async #performWith(host: TestHost, fault: Fault): Promise<Outcome> {
    await using injector = await this.scene.inject(host, [toRule(fault)])
    const performed = this.#cycle.perform().then(
      () => ({}),
      (error: unknown) => ({ refusal: messageOf(error) }),
    )
    if (!(await endsWithin(systemClock(), this.#recoveryMs, performed))) {
      this.scene.violations.add('the operation hangs')
      return { failedCalls: injector.failed.length }
    }
    await endsWithin(systemClock(), CLEANUP_MS, injector.ended)
    if (injector.failed.length > 0) await endsWithin(systemClock(), LASTING_MS, injector.ended)
    return { failedCalls: (await injector.stop()).length, ...(await performed) }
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
  }

  /** Gives up early after a violation, because the result is known. */
  async #retry(what: string, step: () => Promise<unknown> | undefined): Promise<void> {
    let attempts = 0
    const succeeds = async (): Promise<true> => {
      attempts += 1
      if (attempts > 2) await delay(RETRY_PAUSE_MS)
      if (this.scene.violations.size === 0) await step()
      return true
    }
    await eventually(what, succeeds, this.#recoveryMs)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.scene[Symbol.asyncDispose]()
  }
}
