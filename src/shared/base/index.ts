/**
 * What all other code builds on. It imports nothing else of Essaim.
 *
 * - Errors: `errors.ts` for refusals and failures, `faults.ts` and `bulkhead.ts` for bugs.
 * - Time: `clock.ts` is the only reader of the time, and `dates.ts` survives a wrong clock.
 * - Repeated work and waiting: `backoff.ts`, `keyed-retry.ts`, `reconcile-loop.ts`, `waiters.ts` and `lifecycle.ts`.
 * - Files and programs: `durable-file.ts`, `read-state.ts` and `program.ts`.
 * - Versions: `feature-level.ts` says when a cluster may store a new format.
 */
export {}
