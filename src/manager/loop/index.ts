/**
 * The base of the leader's loops. `round-loop.ts` starts, stops and retries them, and `usage.ts` gives them the load
 * that the nodes have reported.
 *
 * Loops never call each other: they read and write the store. See "Add a loop on the leader" in HACKING.md.
 */
export {}
