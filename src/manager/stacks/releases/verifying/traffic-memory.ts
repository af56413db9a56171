/** Holds the leader's observations of one service's requests during a release. Times use the store's clock. */
import type { RequestWaits } from '../../../../../proto/gen/usage.ts'
import { type ResponseCounts, subtractResponses } from './responses.ts'
import { type Symptom, combineWaits } from './waits.ts'

/** Bounds memory, because a malicious node could report made-up tasks. Further reports are dropped. */
const MAX_OLD_REPORTS = 10_000

/** One proxy's request counts for one task or stage. */
export interface TaskReport extends ResponseCounts {
  /** The ids of the proxy's node and of the task or stage. */
  readonly key: string
  readonly taskId: string
  readonly stage?: string | undefined
  readonly waits: RequestWaits
}

export interface LastingSymptom extends Symptom {
  readonly sinceMs: number
}

export class TrafficMemory {
  /**
   * True once the service has been seen without symptoms. This is remembered, because two services with long polls may
   * never be free of symptoms at the same moment.
   */
  hasEvidence = false
  /** Only for an unchanged route: when its errors first exceeded the limits. */
  firstErrorsAtMs: number | undefined
  /** When a dependency of the route was last seen updating. Set only if the route had errors before the release. */
  repairingAtMs = -Infinity
  /** When the watch began to wait for more requests, because most of the service's few requests had failed. */
  doubtfulSinceMs: number | undefined
  #symptoms: readonly LastingSymptom[] = []
  readonly #old = new Map<string, TaskReport>()
  readonly #ignored = new Map<string, TaskReport>()

  get symptoms(): readonly LastingSymptom[] {
    return this.#symptoms
  }

  /** Replaces the symptoms. A symptom that persists from the previous call keeps its start time. */
  setSymptoms(symptoms: readonly Symptom[], nowMs: number): void {
    this.#symptoms = symptoms.map((symptom) => {
      const earlier = this.#symptoms.find(({ name }) => name === symptom.name)
      return { ...symptom, sinceMs: earlier?.sinceMs ?? nowMs }
    })
  }

  /**
   * Merges reports about old tasks, and returns the highest counts seen for each. The proxies forget the counts after
   * two minutes, and an update may take longer.
   */
  keepOld(reports: readonly TaskReport[]): readonly TaskReport[] {
    for (const report of reports) {
      const earlier = this.#old.get(report.key)
      if (earlier === undefined && this.#old.size >= MAX_OLD_REPORTS) continue
      const { requests, errors, waits } = earlier ?? report
      this.#old.set(report.key, {
        ...report,
        requests: Math.max(requests, report.requests),
        errors: Math.max(errors, report.errors),
        waits: combineWaits(waits, report.waits, Math.max),
      })
    }
    return [...this.#old.values()]
  }

  /** Excludes the counts so far from verification, because a lost node or a restart may have caused them. */
  ignore(reports: readonly TaskReport[]): void {
    for (const report of reports) this.#ignored.set(report.key, report)
  }

  withoutIgnored(report: TaskReport): TaskReport {
    const ignored = this.#ignored.get(report.key)
    if (ignored === undefined) return report
    const waits = combineWaits(report.waits, ignored.waits, (all, earlier) => Math.max(0, all - earlier))
    const { recentResponses } = report.waits
    return { ...report, ...subtractResponses(report, ignored), waits: { ...waits, recentResponses } }
  }
}
