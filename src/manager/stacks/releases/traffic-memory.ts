/** What the leader remembers of the requests of one service during a release. Times are by the store's clock. */
import type { RequestWaits } from '../../../../proto/gen/usage.ts'
import { type Answers, subtractAnswers } from './answers.ts'
import { type Symptom, combineWaits } from './waits.ts'

/** A node can invent tasks. Further reports are dropped. */
const MAX_OLD_REPORTS = 10_000

/** What one proxy reports about one task. */
export interface TaskReport extends Answers {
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
  /** Stands in for `ReleaseStep.lostDependency` while the feature level does not allow that field. */
  hasLostDependency = false
  /** The watch has had its evidence. Two services with long polls may never be free of symptoms at the same moment. */
  hasEvidence = false
  /** Only for an unchanged route: when its errors first exceeded the limits. */
  firstErrorsAtMs: number | undefined
  /** When a service that the route needs was last seen in its update, if the route had errors before. */
  repairingAtMs = -Infinity
  /** Since when most of its few requests have failed. */
  doubtfulSinceMs: number | undefined
  #symptoms: readonly LastingSymptom[] = []
  readonly #old = new Map<string, TaskReport>()
  readonly #ignored = new Map<string, TaskReport>()

  get symptoms(): readonly LastingSymptom[] {
    return this.#symptoms
  }

  /** A symptom that was also in the previous call keeps its start. */
  setSymptoms(symptoms: readonly Symptom[], nowMs: number): void {
    this.#symptoms = symptoms.map((symptom) => {
      const earlier = this.#symptoms.find(({ name }) => name === symptom.name)
      return { ...symptom, sinceMs: earlier?.sinceMs ?? nowMs }
    })
  }

  /** Returns the highest counts so far of all old tasks. The proxies forget them after two minutes, and an update may take longer. */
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

  /** Leaves the counts so far out of the judgement, because a lost node or a restart may have caused them. */
  ignore(reports: readonly TaskReport[]): void {
    for (const report of reports) this.#ignored.set(report.key, report)
  }

  withoutIgnored(report: TaskReport): TaskReport {
    const ignored = this.#ignored.get(report.key)
    if (ignored === undefined) return report
    const waits = combineWaits(report.waits, ignored.waits, (all, earlier) => Math.max(0, all - earlier))
    const { justAnswered } = report.waits
    return { ...report, ...subtractAnswers(report, ignored), waits: { ...waits, justAnswered } }
  }
}
