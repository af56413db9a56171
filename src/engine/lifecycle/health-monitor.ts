/** Runs the health probes of containers and records their results. */
import type { Timer } from '../../shared/base/clock.ts'
import { messageOf } from '../../shared/base/errors.ts'
import type { Health, HealthcheckResult } from '../../shared/api-types/containers.ts'
import {
  afterProbe,
  nextProbeMs,
  PROBE_OUTPUT_LIMIT_BYTES,
  probePlan,
  STARTING,
  type ProbePlan,
} from '../../runtime/container/index.ts'
import { formatTimestampNs } from '../../runtime/log/index.ts'
import type { Container } from '../container.ts'
import { nowNs, type EngineContext } from '../context.ts'

/** Runs a command in the container. Returns its exit code and the beginning of its output. */
export type ProbeRunner = (
  container: Container,
  command: readonly string[],
  limitBytes: number,
  signal: AbortSignal,
) => Promise<{ readonly exitCode: number; readonly output: string }>

interface Watch {
  readonly plan: ProbePlan
  readonly startedMs: number
  timer: Timer | undefined
  readonly abort: AbortController
}

/** Docker's exit code for a probe that could not run or exceeded its time limit. */
const PROBE_FAILED = -1

export class HealthMonitor {
  readonly #context: EngineContext
  readonly #watches = new Map<string, Watch>()
  /** Number of probes since the start, for the metrics. */
  readonly counts = { run: 0, failed: 0 }
  runner: ProbeRunner = () => Promise.reject(new Error('no runner'))

  constructor(context: EngineContext) {
    this.#context = context
  }

  /**
   * Starts the probes of a running container. After a restart of the daemon, the health status continues from the
   * record.
   */
  begin(container: Container): void {
    this.end(container)
    const plan = probePlan(container.facts.config.Healthcheck, container.facts.config.Shell)
    if (!plan) return
    const { clock } = this.#context.options
    container.progress.health ??= STARTING
    const watch: Watch = { plan, startedMs: clock.monotonicMs(), timer: undefined, abort: new AbortController() }
    this.#watches.set(container.id, watch)
    this.#schedule(container, watch)
  }

  end(container: Container): void {
    const watch = this.#watches.get(container.id)
    if (!watch) return
    watch.timer?.clear()
    watch.abort.abort(new Error('the container ended'))
    this.#watches.delete(container.id)
  }

  stop(): void {
    for (const watch of this.#watches.values()) {
      watch.timer?.clear()
      watch.abort.abort(new Error('the engine is stopping'))
    }
    this.#watches.clear()
  }

  #schedule(container: Container, watch: Watch): void {
    const { clock } = this.#context.options
    const health = container.progress.health ?? STARTING
    watch.timer = clock.after(nextProbeMs(health, watch.plan, clock.monotonicMs() - watch.startedMs), () => {
      void this.#probe(container, watch)
    })
  }

  async #probe(container: Container, watch: Watch): Promise<void> {
    if (container.progress.paused || container.thawed) {
      this.#schedule(container, watch)
      return
    }
    const start = formatTimestampNs(nowNs(this.#context))
    const { freezes } = container
    const outcome = await this.#run(container, watch)
    this.counts.run += 1
    if (outcome.exitCode !== 0) this.counts.failed += 1
    if (this.#watches.get(container.id) !== watch) return
    // A probe that was frozen with its container says nothing about the container's health.
    if (outcome.exitCode !== 0 && container.freezes !== freezes) {
      this.#schedule(container, watch)
      return
    }
    const result: HealthcheckResult = {
      Start: start,
      End: formatTimestampNs(nowNs(this.#context)),
      ExitCode: outcome.exitCode,
      Output: outcome.output,
    }
    this.#record(container, watch, result)
    this.#schedule(container, watch)
  }

  async #run(container: Container, watch: Watch): Promise<{ readonly exitCode: number; readonly output: string }> {
    const { clock } = this.#context.options
    const timeout = new AbortController()
    const timer = clock.after(watch.plan.timeoutMs, () => {
      timeout.abort(new Error('timeout'))
    })
    const { command, timeoutMs } = watch.plan
    const signal = AbortSignal.any([timeout.signal, watch.abort.signal])
    const outcome = await this.runner(container, command, PROBE_OUTPUT_LIMIT_BYTES, signal).catch((error: unknown) => ({
      exitCode: PROBE_FAILED,
      output: timeout.signal.aborted ? '' : messageOf(error),
    }))
    timer.clear()
    if (!timeout.signal.aborted) return outcome
    const limit = timeoutMs < 1000 ? `${timeoutMs}ms` : `${timeoutMs / 1000}s`
    return {
      exitCode: PROBE_FAILED,
      output: `Health check exceeded timeout (${limit})${outcome.output && `: ${outcome.output}`}`,
    }
  }

  #record(container: Container, watch: Watch, result: HealthcheckResult): void {
    const { clock } = this.#context.options
    const before: Health = container.progress.health ?? STARTING
    const after = afterProbe(before, result, watch.plan, clock.monotonicMs() - watch.startedMs)
    container.progress.health = after
    this.#context.records.note(container.record)
    if (after.Status !== before.Status) this.#context.events.container(container, `health_status: ${after.Status}`)
  }
}
