/** The load of the cluster. The dispatcher collects it; the autoscaler and the releases read it. */
import type { UsageReport } from '../../proto/gen/usage.ts'

/** Only the leader receives reports. A new leader has them all after about a second. */
export interface ClusterUsage {
  /** Returns the latest report of each node that has reported in the last seconds, by node id. */
  reports(): ReadonlyMap<string, UsageReport>
  /** Calls the listener with each report as it arrives. Returns a function that unsubscribes. */
  onReport(listener: (report: UsageReport) => void): () => void
}
