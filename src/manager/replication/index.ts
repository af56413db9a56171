/**
 * The leader's side of the driver `replicated`. It reads the store for the decisions in `src/shared/replication`, and
 * writes their results. See docs/design/replication.md.
 */
export { createReplicationHandlers, leasesService } from './handlers.ts'
export { ReplicationLoop } from './loop.ts'
