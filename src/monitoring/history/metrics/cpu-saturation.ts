/** Notices that all CPUs of this node have been busy for long, and who uses most of them. No I/O. */
import type { Strain } from '../../../../proto/gen/status.ts'
import type { NodeSample } from '../../../../proto/gen/usage.ts'
import type { NodeReading } from './sampler.ts'

const SATURATED_SHARE = 0.9
/** A build or a backup may take all CPUs for less than this time. */
const LONG_MS = 30 * 60_000
/** A shorter dip does not end the saturation. */
const DIP_MS = 60_000
/** With a sample every 10 s, the averages cover about five minutes. */
const SAMPLE_WEIGHT = 1 / 30
const NEGLIGIBLE_CPUS = 1e-4

export class CpuSaturation {
  readonly #cpuCount: number
  #period: { readonly sinceMs: number; readonly untilMs: number } | undefined
  /** Average busy CPUs by service name; '' stands for everything outside services. */
  readonly #averages = new Map<string, number>()

  constructor(cpuCount: number) {
    this.#cpuCount = cpuCount
  }

  add(sample: NodeSample, { atMs, tasks }: Pick<NodeReading, 'atMs' | 'tasks'>): void {
    if (this.#period && atMs - this.#period.untilMs >= DIP_MS) this.#period = undefined
    if (sample.cpus < this.#cpuCount * SATURATED_SHARE) return
    this.#period = { sinceMs: this.#period?.sinceMs ?? atMs, untilMs: atMs }
    for (const [service, cpus] of this.#averages) {
      if (cpus < NEGLIGIBLE_CPUS) this.#averages.delete(service)
      else this.#averages.set(service, cpus * (1 - SAMPLE_WEIGHT))
    }
    const services = new Map(tasks.map(({ resources, subject }) => [resources.id, subject.service]))
    for (const { taskId, cpus } of sample.tasks) this.#count(services.get(taskId) ?? '', cpus)
    const outsideCpus = sample.tasks.reduce((rest, { cpus }) => rest - cpus, sample.cpus)
    this.#count('', outsideCpus)
  }

  listStrains(): readonly Strain[] {
    const durationMs = this.#period ? this.#period.untilMs - this.#period.sinceMs : 0
    if (durationMs < LONG_MS) return []
    const largest = [...this.#averages].sort(([, a], [, b]) => b - a).slice(0, 1)
    return largest.map(([culprit, amount]) => ({ kind: 'cpu', taskId: '', culprit, amount, durationMs }))
  }

  #count(service: string, cpus: number): void {
    this.#averages.set(service, (this.#averages.get(service) ?? 0) + cpus * SAMPLE_WEIGHT)
  }
}
