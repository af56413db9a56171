/**
 * The scheduler: moves tasks from PENDING to ASSIGNED.
 *
 * `core.ts` makes the decisions, without a clock or I/O. `loop.ts` runs on the leader, reads the store and writes the
 * decisions. `../placement` refuses nodes and gives the reason. `strategies.ts` ranks the remaining nodes.
 *
 * Large numbers of tasks need no full pass over the nodes per task: each service version has a sorted list of candidate
 * nodes (`candidates.ts`). Small services with the same requirements share one list. Tasks without a node are tried
 * again whenever a node, its resources, its labels or a network changes. Their status says what is missing. A decision
 * that conflicts with a newer state of the store is dropped and made again.
 *
 * Start it only on the leader, after the store has applied all committed entries. Stop it before another manager can
 * lead. The allocator must first move the tasks to PENDING.
 */
export { SchedulerCore, type Decisions } from './core.ts'
export { createScheduler } from './loop.ts'
