/**
 * Works through the builds and the delivery of each release, while this node is the leader. It keeps nothing but its
 * running attempts, so the next leader continues from the store.
 */
import assert from 'node:assert/strict'
import type { BuildStep, ImageResult, ImageWork } from '../../../proto/gen/builds.ts'
import { SHIPPED_DOCKERFILE } from '../../shared/base/built-images.ts'
import { sleep } from '../../shared/base/clock.ts'
import { canceled, EssaimError, hasCode, messageOf } from '../../shared/base/errors.ts'
import type { ImageParts } from './parts.ts'
import { deliver } from './delivery.ts'
import { buildOnNode } from './remote-build.ts'

/** After this many failures of nodes in one step, the release fails. A build may be what crashes them. */
const MAX_FAILURES = 8
/** The pause before a node that has failed is tried again. It doubles with each failure. */
const FIRST_PAUSE_MS = 250
const LONGEST_PAUSE_MS = 10_000
/** These errors fail the release at once. */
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
  failures: number
  failedNodeIds: readonly string[]
  /** The build of the last attempt. */
  build?: BuildStep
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
      const ended = this.#work(work, abort.signal)
        .catch(() => undefined)
        .finally(() => this.#parts.onWorkEnded())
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
    for (let isFirst = true; ; isFirst = false) {
      const result = await this.#step(work, isFirst, signal)
      if (result === undefined) return
      await this.#record(work, result, signal)
      if (result.$case === 'error') return
    }
  }

  /** Repeats the release's next step until it has a result. Returns undefined if the work has ended. */
  async #step(work: ImageWork, isFirst: boolean, signal: AbortSignal): Promise<ImageResult['result']> {
    const { clock, peers, logs, logger } = this.#parts
    const attempts: Attempts = { failures: 0, failedNodeIds: [] }
    for (let reason = ''; ;) {
      try {
        return await this.#attempt(work, attempts, isFirst, signal)
      } catch (error) {
        // If this call fails, the node ends the build after a while by itself.
        if (hasCode(signal.reason, 'release-ended') && attempts.build?.node)
          peers.call(attempts.build.node.id, 'build.cancel', { key: work.key }).catch(() => undefined)
        signal.throwIfAborted()
        const code = error instanceof EssaimError ? error.code : ''
        if (code === 'no-other-node') attempts.failedNodeIds = []
        // A slow leader says nothing about the release, which has its own time limit.
        else if (code !== 'leader-late') {
          reason = describeFailure(attempts.build, error)
          attempts.failures += 1
          if (attempts.build !== undefined) logs.append(work.key, `${reason}\n`)
          if (attempts.build?.node) attempts.failedNodeIds = [...attempts.failedNodeIds, attempts.build.node.id]
          logger.info({ release: work.releaseId, reason }, 'a step for the images of a release has failed')
        }
        if (FINAL_CODES.includes(code) || attempts.failures >= MAX_FAILURES) return { $case: 'error', value: reason }
        if (attempts.build === undefined)
          await sleep(clock, Math.min(FIRST_PAUSE_MS * 2 ** attempts.failures, LONGEST_PAUSE_MS), signal)
      } finally {
        if (attempts.build !== undefined) logs.spread(work.key)
        delete attempts.build
      }
    }
  }

  async #attempt(
    work: ImageWork,
    attempts: Attempts,
    isFirst: boolean,
    signal: AbortSignal,
  ): Promise<ImageResult['result']> {
    const { control, logs } = this.#parts
    const { step } = await control.nextImageStep({ ...work, failedNodeIds: attempts.failedNodeIds }, signal)
    if (step === undefined) return undefined
    if (step.$case === 'delivery') {
      await deliver(this.#parts, step.value, signal)
      return { $case: 'error', value: '' }
    }
    const { spec, node, hasBegun } = (attempts.build = step.value)
    assert(spec !== undefined && node !== undefined)
    // An earlier leader has written the start of the log.
    if (isFirst && hasBegun) await logs.copy(work.key, signal)
    logs.append(work.key, `Building ${describeImage(step.value)} on ${node.description?.hostname ?? node.id}\n`)
    return {
      $case: 'built',
      value: await buildOnNode(this.#parts, {
        ...step.value,
        spec,
        node,
        releaseId: work.releaseId,
        workKey: work.key,
        signal,
      }),
    }
  }

  /** Repeats the call until it succeeds, or the signal aborts. */
  async #record({ releaseId, key }: ImageWork, result: ImageResult['result'], signal: AbortSignal): Promise<void> {
    const { control, clock, logger } = this.#parts
    for (;;) {
      try {
        await control.recordImageResult({ releaseId, key, result }, signal)
        return
      } catch (error) {
        signal.throwIfAborted()
        logger.warn({ release: releaseId, reason: messageOf(error) }, 'cannot store the result of a build; retrying')
        await sleep(clock, 1_000, signal)
      }
    }
  }
}

function describeImage({ spec }: BuildStep): string {
  return `the ${spec?.dockerfile === SHIPPED_DOCKERFILE ? 'mounted files' : 'image'} of ${spec?.service ?? ''}`
}

function describeFailure(build: BuildStep | undefined, error: unknown): string {
  if (build === undefined) return messageOf(error)
  return `cannot build ${describeImage(build)} on ${build.node?.description?.hostname ?? ''}: ${messageOf(error)}`
}
