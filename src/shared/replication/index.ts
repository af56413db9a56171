/**
 * The decisions of the driver `replicated`: leases, takeovers, the places of replicas, and which snapshots to send.
 * Pure.
 *
 * The leader runs an `Arbiter`, and each node runs one `VolumeMember` for each of its volumes and replicas. The product
 * and the simulator (test/sim/replication-run.ts) both run this code, and only add disks, networks and clocks.
 * docs/design/replication.md argues why two nodes never serve one volume.
 *
 * All times that are passed in come from the caller's monotonic clock.
 */
export { Arbiter, type RequestedLeases } from './arbiter.ts'
export type { Group, NodeSummary, Review, VolumeObservation } from './group.ts'
export { isInTime, planFence, renewalPeriodMs, FAILED_DISK_MS } from './lease.ts'
export { VolumeMember, type StoredMember } from './member.ts'
export { mergeOptions, parseOptions, type ReplicationOptions } from './options.ts'
export { followRestore } from './review.ts'
export * from './snapshots.ts'
export { wouldTakeOver, listReceivers } from './review.ts'
