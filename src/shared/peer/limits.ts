/** Limits for the clients of a node's ports. Each is far above what a healthy node needs. */

/** 10,000 agents with two connections each, if there is only one manager. */
export const MAX_CONNECTIONS = 24_000
/**
 * Limit of connections that have not shown a node's certificate, also those in their handshake. Beyond it, the address
 * with the most of them loses its oldest, so that a flood from one client does not block the others.
 */
export const MAX_STRANGERS = 512
/** An overloaded node needs many seconds. Refusing it earlier would only make it begin again. */
export const HANDSHAKE_TIMEOUT_MS = 30_000
/**
 * On any port, a stranger's connection is closed after this time. The methods for joining respond within the timeouts
 * for finding and asking the leader, so no client needs longer.
 */
export const STRANGER_LIFE_MS = 120_000
/**
 * On any port, a stranger's connection is closed when it has sent more, including the records of TLS. A handshake takes
 * about 3 KiB. A refused node may send HTTP/2's first window of 64 KiB before it reads why it is refused.
 */
export const MAX_STRANGER_BYTES = 96 * 1024
/** Interval at which these two limits are checked. */
export const STRANGER_CHECK_MS = 50
/**
 * Limits log lines about the same refusal of one address: three in a burst, then one in ten minutes. A refused node
 * retries for ever.
 */
export const WARNINGS_PER_SECOND = 1 / 600
export const WARNINGS_BURST = 3
/** Number of addresses remembered for these limits. The address without a call for the longest time is forgotten. */
export const MAX_RATED_ADDRESSES = 4_096

/**
 * Connections of one node to another's node port. Each stream, such as `docker logs -f`, has its own. Beyond the limit,
 * the oldest is closed.
 */
export const MAX_NODE_PORT_CONNECTIONS = 1_024
/**
 * After this time without traffic, the kernel probes a connection of the node port. That keeps its entry in a NAT
 * router, and closes it about 10 s later if the other machine is gone.
 */
export const KEEP_ALIVE_MS = 10_000

/**
 * Asking all nodes costs a manager a TLS handshake for each. So callers that repeat a request share its responses for
 * longer in a larger cluster: 0.3 seconds per node, but at most half a minute.
 */
export const toShareMs = (nodes: number, leastMs: number): number => Math.max(leastMs, Math.min(300 * nodes, 30_000))
