/** Handles usage reports on managers: decides which tasks the agents measure, and keeps the results on the leader. */
import type { Service } from '../../../proto/gen/objects.ts'
import { UsageReport, type MeasuredServices } from '../../../proto/gen/usage.ts'
import type { Clock } from '../../shared/base/clock.ts'
import type { Commit, ReadView } from '../store/contract.ts'
import type { ClusterUsage } from '../usage.ts'

/** Enough for 10,000 busy services or measured tasks on one node. Larger reports are dropped. */
const MAX_REPORT_BYTES = 512 * 1024
/** Nodes report every second. After this time, the node or its manager has failed. */
const REPORT_LIFE_MS = 5_000

/** Returns true if a report is small enough to keep and its numbers can be added up. Workers are not trusted. */
export function isPlausible(report: UsageReport): boolean {
  const isAmount = (value: number): boolean => value >= 0 && value <= Number.MAX_SAFE_INTEGER
  return (
    report.tasks.every(({ cpus, memoryBytes }) => isAmount(cpus) && isAmount(memoryBytes)) &&
    report.traffic.every(({ requestsPerSecond }) => isAmount(requestsPerSecond)) &&
    report.answers.every(({ requests, errors }) => errors <= requests) &&
    UsageReport.encode(report).pos <= MAX_REPORT_BYTES
  )
}

export class UsageTable implements ClusterUsage {
  readonly #clock: Clock
  /** Ordered from the oldest report to the newest. */
  readonly #byNode = new Map<string, { readonly report: UsageReport; readonly atMs: number }>()
  readonly #listeners = new Set<(report: UsageReport) => void>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  put(nodeId: string, report: UsageReport): void {
    this.#expire()
    this.#byNode.delete(nodeId)
    this.#byNode.set(nodeId, { report, atMs: this.#clock.monotonicMs() })
    for (const listener of this.#listeners) listener(report)
  }

  reports(): ReadonlyMap<string, UsageReport> {
    this.#expire()
    return new Map([...this.#byNode].map(([nodeId, { report }]) => [nodeId, report]))
  }

  onReport(listener: (report: UsageReport) => void): () => void {
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }

  #expire(): void {
    for (const [nodeId, { atMs }] of this.#byNode) {
      if (this.#clock.monotonicMs() - atMs <= REPORT_LIFE_MS) return
      this.#byNode.delete(nodeId)
    }
  }
}

/**
 * The services that are scaled by processor or memory use. Agents cannot tell this from their tasks, because a task
 * keeps the labels that its service had when the task was created.
 */
export class MeasuredSet {
  #ids = new Set<string>()

  get message(): MeasuredServices {
    return { serviceIds: [...this.#ids] }
  }

  load(view: ReadView): void {
    this.#ids = new Set([...view.list('service')].filter(isMeasured).map(({ id }) => id))
  }

  /** Returns true if the commit changes the set. */
  apply({ changes }: Commit): boolean {
    let changed = false
    for (const { kind, type, object } of changes) {
      if (kind !== 'service') continue
      const wanted = type !== 'remove' && isMeasured(object as Service)
      changed ||= wanted !== this.#ids.has(object.id)
      if (wanted) this.#ids.add(object.id)
      else this.#ids.delete(object.id)
    }
    return changed
  }
}

function isMeasured({ spec }: Service): boolean {
  const labels = spec?.annotations?.labels ?? {}
  return 'essaim.scale.cpu' in labels || 'essaim.scale.memory' in labels
}
