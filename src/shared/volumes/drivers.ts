/** The name of the volume driver that keeps replicas on several nodes. See docs/design/replication.md. */
export const REPLICATED = 'replicated'
