/**
 * Runs the commands of `essaim stack run`. docs/design/runs.md explains the design.
 *
 * A run is a one-off task: it uses a service's spec, but belongs to no service. Once started, it needs no
 * client. Callers must run the handlers on the leader, with the whole store.
 */
export { runHandlers } from './handlers.ts'
export { RunLoop } from './loop.ts'
