/**
 * Implements the volume driver `replicated` on a node. See docs/design/replication.md.
 *
 * Guarantees:
 * - A container's packets are dropped while the node lacks the lease for one of its volumes, even if essaimd is not
 *   running.
 * - A snapshot is used only after all its data is on disk.
 * - A volume whose data is lost is never recreated empty.
 *
 * Callers must:
 * - call `start` before the engine starts, and `beforeStart` for every container;
 * - call `announceRestart` before essaimd restarts, while the node can still reach the leader;
 * - call `stop` after the containers have exited, while the node can still reach other nodes.
 *
 * The protocol's decisions are in src/shared/replication. `leases.ts` renews leases, and `fences.ts` enforces them.
 * `sender.ts` and `receiver.ts` transfer snapshots, which `snapshot-store.ts` keeps in the pool (`pool.ts`).
 * `operators.ts` performs moves and failovers.
 */
export type { ContainerExposure } from './contract.ts'
export { LAST_CHANGES_LIMIT_MS, Replicator } from './replicator.ts'
export type { PointSnapshots } from './point-snapshots.ts'
