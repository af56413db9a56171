/**
 * The rules about tasks on which the loops must agree. A rule reads a view of the store, or writes within its caller's
 * transaction.
 *
 * Begin with `task-life.ts`, which has the predicates on a task's state. `dirty.ts` says whether a task is outdated,
 * `restart.ts` whether it is restarted, and `departure.ts` whether it must leave its node.
 */
export {}
