/** The routes for the cluster's status, alerts, history, archived logs and metrics. */
export {}
