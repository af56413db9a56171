/** Handles usage reports on managers: decides which tasks the agents measure, and keeps the results on the leader. */
import type { Service } from '../../../proto/gen/objects.ts'
import { UsageReport, type MeasuredServices, type NodeSample } from '../../../proto/gen/usage.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { Faults } from '../../shared/base/faults.ts'
import { silentLogger } from '../../shared/base/logger.ts'
import type { Commit, ReadView } from '../store/contract.ts'
import type { ClusterUsage } from '../loop/usage.ts'

/** Enough for 10,000 busy services or measured tasks on one node. Larger reports are dropped. */
const MAX_REPORT_BYTES = 512 * 1024
/** Nodes report every second. After this time, the node or its manager has failed. */
const REPORT_LIFE_MS = 5_000
/** Two samples in a row may be lost. */
const SAMPLE_LIFE_MS = 35_000

const isAmount = (value: number): boolean => value >= 0 && value <= Number.MAX_SAFE_INTEGER

function isPlausibleSample({ tasks, otherMemoryBytes, cpus, diskFreeBytes, diskTotalBytes }: NodeSample): boolean {
  return (
    [otherMemoryBytes, cpus, diskFreeBytes, diskTotalBytes].every(isAmount) &&
    tasks.every((task) => [task.memoryBytes, task.peakMemoryBytes, task.cpus].every(isAmount)) &&
    new Set(tasks.map(({ taskId }) => taskId)).size === tasks.length
  )
}

/** Returns true if a report is small enough to keep and its numbers can be added up. Workers are not trusted. */
export function isPlausible(report: UsageReport): boolean {
  return (
    report.tasks.every(({ cpus, memoryBytes }) => isAmount(cpus) && isAmount(memoryBytes)) &&
    report.traffic.every(({ requestsPerSecond }) => isAmount(requestsPerSecond)) &&
    report.responses.every(({ requests, errors }) => errors <= requests) &&
    (report.sample === undefined || isPlausibleSample(report.sample)) &&
    UsageReport.encode(report).pos <= MAX_REPORT_BYTES
  )
}

/** Keeps the newest value of each node for a limited time. */
class NewestByNode<Value> {
  readonly #clock: Clock
  readonly #lifeMs: number
  /** Ordered from the oldest value to the newest. */
  readonly #byNode = new Map<string, { readonly value: Value; readonly atMs: number }>()
  readonly #listeners = new Set<(nodeId: string, value: Value) => void>()
  readonly #faults: Faults

  constructor(clock: Clock, faults: Faults, lifeMs: number) {
    this.#faults = faults
    this.#clock = clock
    this.#lifeMs = lifeMs
  }

  put(nodeId: string, value: Value): void {
    this.#expire()
    this.#byNode.delete(nodeId)
    this.#byNode.set(nodeId, { value, atMs: this.#clock.monotonicMs() })
    for (const listener of this.#listeners) {
      try {
        listener(nodeId, value)
      } catch (error) {
        // The node's next report replaces this one.
        this.#faults.note({ part: 'reading of usage reports', object: { type: 'node', id: nodeId } }, error)
      }
    }
  }

  all(): ReadonlyMap<string, Value> {
    this.#expire()
    return new Map([...this.#byNode].map(([nodeId, { value }]) => [nodeId, value]))
  }

  subscribe(listener: (nodeId: string, value: Value) => void): () => void {
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }

  #expire(): void {
    for (const [nodeId, { atMs }] of this.#byNode) {
      if (this.#clock.monotonicMs() - atMs <= this.#lifeMs) return
      this.#byNode.delete(nodeId)
    }
  }
}

export class UsageTable implements ClusterUsage {
  readonly #reports: NewestByNode<UsageReport>
  readonly #samples: NewestByNode<NodeSample>

  constructor(clock: Clock, faults = new Faults({ clock, logger: silentLogger })) {
    this.#reports = new NewestByNode(clock, faults, REPORT_LIFE_MS)
    this.#samples = new NewestByNode(clock, faults, SAMPLE_LIFE_MS)
  }

  put(nodeId: string, report: UsageReport): void {
    this.#reports.put(nodeId, report)
    if (report.sample) this.#samples.put(nodeId, report.sample)
  }

  reports(): ReadonlyMap<string, UsageReport> {
    return this.#reports.all()
  }

  onReport(listener: (report: UsageReport) => void): () => void {
    return this.#reports.subscribe((_, report) => listener(report))
  }

  samples(): ReadonlyMap<string, NodeSample> {
    return this.#samples.all()
  }

  onSample(listener: (nodeId: string, sample: NodeSample) => void): () => void {
    return this.#samples.subscribe(listener)
  }
}

/**
 * The services that are scaled by CPU or memory use. Agents cannot tell this from their tasks, because a task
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
      const shouldMeasure = type !== 'remove' && isMeasured(object as Service)
      changed ||= shouldMeasure !== this.#ids.has(object.id)
      if (shouldMeasure) this.#ids.add(object.id)
      else this.#ids.delete(object.id)
    }
    return changed
  }
}

function isMeasured({ spec }: Service): boolean {
  const labels = spec?.annotations?.labels ?? {}
  return 'essaim.scale.cpu' in labels || 'essaim.scale.memory' in labels
}
