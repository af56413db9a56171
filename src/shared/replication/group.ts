/** The inputs and results of the leader's decisions about one group of volumes. */
import type { Replication, Takeover } from '../../../proto/gen/objects.ts'
import type { ReplicaReport, OwnerReport } from '../../../proto/gen/replication.ts'
import type { ReplicationOptions } from './options.ts'

/** Volumes with one owner that tasks use together. They have replicas on the same nodes, and fail over together. */
export interface Group {
  /** Ordered by id. */
  readonly volumes: readonly GroupVolume[]
  readonly ownerId: string
  readonly options: ReplicationOptions
  /** All nodes of the cluster. */
  readonly nodes: ReadonlyMap<string, NodeSummary>
  /** Returns whether the node has btrfs, is active, and meets the constraints of the group's services. */
  suits(nodeId: string): boolean
  /** Returns whether the node must get no more data, because it does not meet those constraints. */
  excludes(nodeId: string): boolean
  /** Returns why the tasks could not start on a suitable node, as a clause after its name. '' if they could. */
  lacks(nodeId: string): string
  /** Returns whether a user has removed the node from the cluster. */
  isRemoved(nodeId: string): boolean
  /** Returns whether an operation for these volumes has just failed on the node. */
  hasFailed(nodeId: string): boolean
  /** Why no other node can take over by itself, as a clause. '' if one can. */
  readonly obstacle: string
  /** Returns whether a user has stopped its services. Unlike with an obstacle, its replicas stay standbys. */
  awaitsStart(): boolean
  /** The operation in progress: a takeover, or a planned change such as a move. */
  readonly operation: { readonly nodeId: string; readonly isTakeover: boolean } | undefined
}

export interface GroupVolume {
  readonly id: string
  readonly epoch: number
  readonly sizeBytes: number
  /** Undefined for a new volume. It has no owner if the volume had another driver until now. */
  readonly record: Replication | undefined
}

export interface NodeSummary {
  readonly hostname: string
  /** '' if the node is in no zone. */
  readonly zone: string
  /** Time since the leader has seen the node go down. Undefined while it is up. */
  readonly downForMs: number | undefined
  /** Its availability is `pause`, or it shuts down. So no task would start there. */
  readonly isPaused?: boolean
  /** The whole cluster was shut down, and this node still has time to start. */
  readonly isAwaited?: boolean
  /** Number of replicated volumes and replicas on the node. */
  readonly load: number
}

/** One volume of a group, with the leader's observations. */
export interface VolumeObservation {
  readonly id: string
  /** The record for the current epoch. */
  readonly record: Replication
  /** The owner's last report in this epoch. Undefined if this leader has none. */
  readonly owner: OwnerReport | undefined
  /** Time since that report, or since this manager became the leader. */
  readonly silentForMs: number
  /** Time until all leases of leaders have ended. */
  readonly leasedForMs: number
  /** Recent reports of replicas, by node id. Their `ageMs` is as of now. */
  readonly copies: ReadonlyMap<string, ReplicaReport>
}

export interface Review {
  /** The records that have changed, by volume id. */
  readonly records: ReadonlyMap<string, Replication>
  /** Unless a node reports something, no earlier review has another result. */
  readonly dueInMs: number
  /**
   * Start this operation in the same transaction, instead of any other. `takeovers` is in the order of the group's
   * volumes.
   */
  readonly start?: { readonly nodeId: string; readonly takeovers: readonly Takeover[] }
}

export function nameNode(group: Group, nodeId: string): string {
  const hostname = group.nodes.get(nodeId)?.hostname
  // Machines from one image often have the same hostname. Commands accept the id too.
  const namesakes = [...group.nodes.values()].filter((node) => node.hostname === hostname)
  return hostname !== undefined && namesakes.length === 1 ? hostname : nodeId
}
