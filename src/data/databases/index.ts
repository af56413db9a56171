/**
 * Keeps database servers on this node from starting without their data, and upgrades PostgreSQL's data files. See
 * docs/design/data-guards.md.
 *
 * Guarantees:
 * - If a slot has had a database, its server does not start without a database, or on the files of another major
 *   version of PostgreSQL. The task is rejected during preparation, so the old task keeps running.
 * - An upgrade only reads the old files. No client can reach the new files until they are complete and verified.
 *
 * The caller must give the worker the executor from `withDataGuard`, and the volume operator from upgrade.ts.
 */
export { withDataGuard, type GuardComponents } from './guard.ts'
