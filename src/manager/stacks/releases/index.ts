/**
 * The releases of stacks. docs/design/releases.md explains the design.
 *
 * - `plan.ts` makes all changes of a release on a draft of the store. `stack diff` and the release use the same plan.
 * - `loop.ts` carries the plan's steps out, and goes back after a failure. It writes only services and their objects. Each
 *   change is in one transaction with the record of its step, so the next leader continues where this one has stopped.
 * - `advance.ts` lists the kinds of steps. `judge.ts` and `traffic.ts` decide whether new tasks have failed, and
 *   `ending.ts` goes back. A failure is a cause with facts; src/shared/causes makes its sentence.
 * - `recording.ts` turns changes of single services into releases, so that every stack has a history.
 *
 * Callers must run the handlers on the leader, with the whole store.
 */
export { releaseHandlers } from './handlers.ts'
export { ReleaseLoop } from './loop.ts'
