/** Starts containers again, as their restart policies say. */
import { decideRestart } from '../../runtime/container/index.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { untilDiskResponds } from '../../shared/base/disk-gate.ts'
import type { Container } from '../container.ts'
import type { EngineContext } from '../context.ts'

/** Longest pause between attempts to start a container. Unlike a program that crashes, a failed start does no harm. */
const FAILED_START_DELAY_MS = 5_000

export class RestartPolicies {
  readonly #context: EngineContext
  readonly #start: (container: Container) => Promise<void>
  #isSuspended = false

  constructor(context: EngineContext, start: (container: Container) => Promise<void>) {
    this.#context = context
    this.#start = start
  }

  /** Restarts no more containers, because the machine shuts down. Their policies apply again at the next boot. */
  suspend(): void {
    this.#isSuspended = true
    for (const container of this.#context.containerIndex.all()) container.restartTimer?.clear()
  }

  /**
   * Starts a container for its restart policy. A failed start is repeated, because a dependency of the container may
   * appear later: a manager, an address of the host, or another container.
   *
   * @param counts whether further attempts count as restarts, of which the policy may allow only a few
   */
  startNow(container: Container, counts: boolean): void {
    this.#start(container).catch((error: unknown) => {
      this.#context.options.logger.warn(
        { container: container.id, reason: messageOf(error) },
        'cannot restart a container',
      )
      const decision = this.decide(container, 0)
      if (!decision.restart || container.running) return
      container.progress.status = 'restarting'
      this.startLater(container, Math.min(decision.delayMs, FAILED_START_DELAY_MS), counts)
    })
  }

  /** Decides whether a container that has ended after `ranMs` starts again, and when. */
  decide(container: Container, ranMs: number): ReturnType<typeof decideRestart> {
    if (container.removing || this.#isSuspended) return { restart: false }
    const { exitCode, stoppedByUser, restartCount } = container.progress
    const { Name: name, MaximumRetryCount: maximumRetryCount } = container.facts.hostConfig.RestartPolicy
    const policy = { name, maximumRetryCount }
    return decideRestart({
      policy,
      exitCode,
      stoppedByUser,
      restartCount,
      ranMs,
      lastDelayMs: container.lastRestartDelayMs,
    })
  }

  startLater(container: Container, delayMs: number, counts = true): void {
    const { clock, dataRoot } = this.#context.options
    let isCancelled = false
    const restart = (): void => {
      if (isCancelled) return
      container.restartTimer = undefined
      if (container.removing || container.progress.status !== 'restarting') return
      if (counts) container.progress.restartCount += 1
      this.startNow(container, counts)
    }
    // Wait for a hung disk outside the container's queue, which `stop` and `kill` need.
    const timer = clock.after(delayMs, () => void untilDiskResponds(dataRoot).then(restart))
    container.lastRestartDelayMs = delayMs
    container.restartTimer = {
      clear() {
        isCancelled = true
        timer.clear()
      },
    }
  }
}
