/**
 * The node's part of keeping a service with its data. docs/design/data-guards.md describes the design.
 *
 * Promises:
 * - A server whose slot has had a database does not start without one, nor on the files of another major version of
 *   PostgreSQL. Its task is rejected while it is prepared, so the old task keeps running.
 * - An upgrade only reads the old files. No client reaches the new ones before they are complete and compared.
 *
 * The caller gives the worker the executor of `withDataGuard`, and the operator of upgrade.ts.
 */
export { withDataGuard, type GuardComponents } from './guard.ts'
