/**
 * The commands of `essaim stack run`. docs/design/runs.md explains the design.
 *
 * A run is a one-off task: it has the spec of a service, but belongs to none. It is removed when its client has left.
 * Callers must run the handlers on the leader, with the whole store.
 */
export { runHandlers } from './handlers.ts'
export { RunLoop } from './loop.ts'
