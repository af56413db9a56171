/**
 * How long the running requests of a route may delay the stop of a task that it needs. New requests may be held
 * meanwhile.
 */
export const FINISH_TIMEOUT_MS = 5_000
