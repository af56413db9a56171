/** Starts the notice of a replicated volume that has all its copies, of which none may take over. */
export const NO_FAILOVER = 'no automatic failover'
