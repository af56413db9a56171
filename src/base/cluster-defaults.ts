/**
 * Defaults of a cluster that both the API and the managers need. For these settings, 0 is a valid value and cannot mean
 * "use the default". So the API must fill in the default itself.
 */

/** Tasks that are kept for each slot, as in Docker. */
export const DEFAULT_HISTORY_LIMIT = 5

/** With `overlap=allow`, further runs of a scheduled job are skipped, so that a job that hangs cannot fill the cluster. */
export const MAX_RUNS_AT_ONCE = 10
