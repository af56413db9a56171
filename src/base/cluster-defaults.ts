/** Defaults of a cluster that both the API and the managers apply, because zero is a valid setting. */

/** Tasks that are kept for each slot, as in Docker. */
export const DEFAULT_HISTORY_LIMIT = 5
