/**
 * The volume driver `replicated`, on one node. docs/design/replication.md describes the whole design.
 *
 * Promises: no packet of a container passes while the node has no lease for one of its volumes, also when essaimd is
 * dead. A snapshot counts only when all of it is on the disk. A volume whose data is gone is never created again empty.
 *
 * Callers: call `start` before the engine starts, and `beforeStart` for every container. Before essaimd restarts, call
 * `announceRestart` while the node can still call the leader. Call `stop` after the containers have ended and while
 * calls to other nodes still work.
 *
 * `protocol/` decides. `leases.ts` and `fences.ts` renew and enforce leases. `sender.ts` and `receiver.ts` copy
 * snapshots, which `snapshot-store.ts` keeps in the `pool.ts`. `operators.ts` moves volumes and takes them over.
 */
export type { ContainerExposure } from './contract.ts'
export { REPLICATED } from '../../shared/replication/index.ts'
export { LAST_CHANGES_LIMIT_MS, Replicator } from './replicator.ts'
export type { PointSnapshots } from './point-snapshots.ts'
