/** The load of the cluster. The dispatcher collects it; the autoscaler and the releases read it. */
import type { Task } from '../../../proto/gen/objects.ts'
import type { MoveCheck, NodeSample, UsageReport } from '../../../proto/gen/usage.ts'

/** Only the leader receives reports. A new leader has them all after about a second. */
export interface ClusterUsage {
  /** Returns the latest report of each node that has reported in the last seconds, by node id. */
  reports(): ReadonlyMap<string, UsageReport>
  /** Calls the listener with each report as it arrives. Returns a function that unsubscribes. */
  onReport(listener: (report: UsageReport) => void): () => void
  /** Returns the newest sample of each node, by node id. Nodes send one every 10 s, and it expires after 35 s. */
  samples(): ReadonlyMap<string, NodeSample>
  /**
   * Calls the listener with each sample as it arrives. Its task ids are unchecked. Returns a function that
   * unsubscribes.
   */
  onSample(listener: (nodeId: string, sample: NodeSample) => void): () => void
}

/** Returns what the task's own node has reported about it. */
export function findMoveCheck(usage: Pick<ClusterUsage, 'reports'>, { id, nodeId }: Task): MoveCheck | undefined {
  return usage
    .reports()
    .get(nodeId)
    ?.moveChecks.find(({ taskId }) => taskId === id)
}

export type SampleFeed = Pick<ClusterUsage, 'samples' | 'onSample'>
