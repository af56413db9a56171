/**
 * What the cluster remembers outside the Raft log, and whom it tells. `history/` has the events, the logs of ended
 * tasks and the metrics. `alerts/` sends a message when a problem begins or ends, and after releases.
 */
export {}
