/**
 * Works through the builds and the delivery of each release, while this node is the leader. It keeps nothing but its
 * running attempts, so the next leader continues from the store.
 */
import assert from 'node:assert/strict'
import type { BuildStep, HiddenFiles, ImageResult, ImageWork } from '../../../proto/gen/builds.ts'
import type { ImageBuild } from '../../../proto/gen/objects.ts'
import { computeBackoffMs, type BackoffSchedule } from '../../shared/base/backoff.ts'
import { bestEffort } from '../../shared/base/best-effort.ts'
import { SHIPPED_DOCKERFILE, isBasePlaceholder } from '../../shared/releases/built-images.ts'
import { sleep } from '../../shared/base/clock.ts'
import { canceled, EssaimError, hasCode, messageOf } from '../../shared/base/errors.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import type { ImageParts } from './parts.ts'
import { deliver } from './delivery.ts'
import { findHiddenFiles } from './hidden-files.ts'
import { buildOnNode } from './remote-build.ts'

/** After this many failures of nodes in one step, the release fails. A build may be the cause of the crashes. */
const MAX_FAILURES = 8
/** The pause before a node that has failed is tried again. */
const RETRY_BACKOFF: BackoffSchedule = { firstMs: 250, maxMs: 10_000 }
/** These errors fail the release immediately. */
const FINAL_CODES = [
  'build-failed',
  'files-missing',
  'files-quota',
  'image-unavailable',
  'no-builder',
  'no-such-platform',
  'not-granted',
]

interface Running {
  readonly abort: AbortController
  readonly ended: Promise<void>
}

/** The attempts at one step. */
interface Attempts {
  /** This is the first step that this leader takes for the release. */
  readonly isFirstStep: boolean
  /** Why each has failed. */
  readonly reasons: string[]
  readonly failedNodeIds: Set<string>
}

interface StepResult {
  readonly kind: 'result'
  readonly result: NonNullable<ImageResult['result']>
  readonly hiddenFiles?: readonly HiddenFiles[]
}

type Outcome =
  | StepResult
  /** The store has no further step, for example because the release was cancelled. */
  | { readonly kind: 'ended' }

interface FailedAttempt {
  readonly kind: 'failure'
  readonly error: unknown
  /** Undefined for a delivery, and if no node was chosen. */
  readonly build: BuildStep | undefined
}

export class ImageCoordinator {
  readonly #parts: ImageParts
  readonly #running = new Map<string, Running>()

  constructor(parts: ImageParts) {
    this.#parts = parts
  }

  /** Starts and ends work, so that it matches the store. */
  follow(works: readonly ImageWork[]): void {
    for (const [key, { abort }] of this.#running) {
      if (works.some((work) => work.key === key)) continue
      abort.abort(canceled('release-ended', 'the release has ended'))
      this.#running.delete(key)
    }
    for (const work of works.filter(({ key }) => !this.#running.has(key))) {
      const abort = new AbortController()
      const ended = whenSettled(this.#work(work, abort.signal)).finally(() => this.#parts.onNeedsChanged())
      this.#running.set(work.key, { abort, ended })
    }
  }

  /** Ends all attempts, because this manager is no longer the leader. The builds continue on their nodes. */
  async resign(): Promise<void> {
    const running = [...this.#running.values()]
    this.#running.clear()
    for (const { abort } of running) abort.abort(new Error('this manager is no longer the leader'))
    await Promise.all(running.map(({ ended }) => ended))
  }

  /** Rejects only when the signal aborts. */
  async #work(work: ImageWork, signal: AbortSignal): Promise<void> {
    for (let isFirstStep = true; ; isFirstStep = false) {
      const outcome = await this.#takeStep(work, { isFirstStep, reasons: [], failedNodeIds: new Set() }, signal)
      if (outcome.kind === 'ended') return
      await this.#record(work, outcome, signal)
      if (outcome.result.$case !== 'built') return
    }
  }

  /** Repeats the release's next step until it succeeds, or has failed for the last time. */
  async #takeStep(work: ImageWork, attempts: Attempts, signal: AbortSignal): Promise<Outcome> {
    for (;;) {
      const attempt = await this.#attempt(work, attempts, signal)
      if (attempt.kind !== 'failure') return attempt
      this.#noteFailure(work, attempts, attempt)
      const { reasons } = attempts
      if (FINAL_CODES.some((code) => hasCode(attempt.error, code)) || reasons.length >= MAX_FAILURES)
        return {
          kind: 'result',
          result: { $case: lacksSpace(attempt.error) ? 'noSpace' : 'error', value: reasons.at(-1) ?? '' },
        }
      // After a failed build, the next node is tried immediately.
      if (attempt.build === undefined)
        await sleep(this.#parts.clock, computeBackoffMs(RETRY_BACKOFF, reasons.length + 1), signal)
    }
  }

  #noteFailure(work: ImageWork, { reasons, failedNodeIds }: Attempts, { error, build }: FailedAttempt): void {
    // A slow leader says nothing about the release, which has its own timeout.
    if (hasCode(error, 'leader-late')) return
    if (hasCode(error, 'no-other-node')) {
      failedNodeIds.clear()
      return
    }
    const reason = describeFailure(build, error)
    reasons.push(reason)
    if (build?.node !== undefined) failedNodeIds.add(build.node.id)
    this.#parts.logger.info({ release: work.releaseId, reason }, 'a step for the images of a release has failed')
  }

  /** Rejects only when the signal aborts. */
  async #attempt(work: ImageWork, attempts: Attempts, signal: AbortSignal): Promise<Outcome | FailedAttempt> {
    const { control, logs } = this.#parts
    let build: BuildStep | undefined
    try {
      const { step } = await control.nextImageStep({ ...work, failedNodeIds: [...attempts.failedNodeIds] }, signal)
      if (step === undefined) return { kind: 'ended' }
      if (step.$case === 'delivery') {
        await deliver(this.#parts, step.value, signal)
        const hiddenFiles = await findHiddenFiles(this.#parts, step.value, signal)
        return { kind: 'result', result: { $case: 'delivered', value: true }, hiddenFiles }
      }
      build = step.value
      // An earlier leader has written the start of the log.
      if (attempts.isFirstStep && build.hasBegun) await logs.copy(work.key, signal)
      return { kind: 'result', result: { $case: 'built', value: await this.#build(work, build, signal) } }
    } catch (error) {
      signal.throwIfAborted()
      return { kind: 'failure', error, build }
    }
  }

  /** Writes the start and the failure of the build to the release's log. */
  async #build({ releaseId, key }: ImageWork, build: BuildStep, signal: AbortSignal): Promise<ImageBuild> {
    const { peers, logs } = this.#parts
    const { spec, node } = build
    assert(spec !== undefined && node !== undefined)
    this.#parts.onNeedsChanged()
    logs.append(key, `Building ${describeImage(build)} on ${node.description?.hostname ?? node.id}\n`)
    try {
      return await buildOnNode(this.#parts, { ...build, spec, node, releaseId, workKey: key, signal })
    } catch (error) {
      // If this call fails, the node ends the build after a while by itself.
      if (hasCode(signal.reason, 'release-ended'))
        void bestEffort('cancel a build', () => peers.call(node.id, 'build.cancel', { key }))
      if (!signal.aborted) logs.append(key, `${describeFailure(build, error)}\n`)
      throw error
    } finally {
      logs.spread(key)
    }
  }

  /** Repeats the call until it succeeds, or the signal aborts. */
  async #record(
    { releaseId, key }: ImageWork,
    { result, hiddenFiles = [] }: StepResult,
    signal: AbortSignal,
  ): Promise<void> {
    const { control, clock, logger } = this.#parts
    for (;;) {
      try {
        await control.recordImageResult({ releaseId, key, result, hiddenFiles }, signal)
        return
      } catch (error) {
        signal.throwIfAborted()
        logger.warn({ release: releaseId, reason: messageOf(error) }, 'cannot store the result of a build; retrying')
        await sleep(clock, 1_000, signal)
      }
    }
  }
}

function lacksSpace(error: unknown): boolean {
  return error instanceof EssaimError && (error.code === 'no-space' || error.facts['lacksSpace'] === true)
}

function describeImage({ spec }: BuildStep): string {
  if (spec && isBasePlaceholder(spec.name)) return `the base image ${spec.name.split('/')[2] ?? ''} of ${spec.service}`
  return `the ${spec?.dockerfile === SHIPPED_DOCKERFILE ? 'mounted files' : 'image'} of ${spec?.service ?? ''}`
}

function describeFailure(build: BuildStep | undefined, error: unknown): string {
  if (build === undefined) return messageOf(error)
  return `cannot build ${describeImage(build)} on ${build.node?.description?.hostname ?? ''}: ${messageOf(error)}`
}
