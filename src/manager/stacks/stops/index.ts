/**
 * Stops, starts and restarts the services of a stack. docs/design/stops.md explains the design.
 *
 * A handler only records the command in the services. The loop then follows `depends_on`, and the orchestrator acts on
 * the tasks, so a command continues if its client or the leader dies. Run the handlers on the leader, with the whole
 * store.
 */
export { stopHandlers } from './handlers.ts'
export { StopLoop } from './loop.ts'
export { listWaitingStarts } from './state.ts'
