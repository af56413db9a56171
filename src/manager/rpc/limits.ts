/** Limits for the clients of a manager's servers. Each is far above what a healthy node needs. */

/**
 * Limit for a request. A secret has up to 500 KiB, a config 1 MB, and assignments are split into frames of 1 MiB. The
 * limit leaves space for a service spec around them.
 */
export const MAX_MESSAGE_BYTES = 4 * 1024 * 1024
/**
 * Limit for a reply to another manager or to this machine's essaimd: the largest message of protobuf. A list is a part
 * of the store, which both can hold in memory. With a lower limit, one user's objects could break a list for everybody.
 */
export const MAX_REPLY_BYTES = 2 ** 31 - 1
/** A follower sends all forwarded calls of its users over one connection. */
export const MAX_STREAMS_PER_CONNECTION = 1_000

/**
 * A worker has one stream on each connection, and two while it replaces that stream. Each stream can hold an unfinished
 * request in the manager's memory. With `MAX_CONNECTIONS_PER_NODE` and `MAX_MESSAGE_BYTES`, a hostile worker can occupy
 * at most 1 GiB.
 */
export const MAX_WORKER_STREAMS = 4
/**
 * Limits for one connection of a client that is not a node of the cluster: its bytes of HTTP/2, its calls, and its
 * calls at a time. Beyond the first two, the connection is closed. Joining needs one call of 1 KiB on each connection.
 */
export const MAX_ANONYMOUS_BYTES = 8 * 1024
export const MAX_ANONYMOUS_CALLS = 8
export const MAX_ANONYMOUS_STREAMS = 4
/**
 * An agent has two connections. A manager has one each for relay, forwarded calls and logs to every other manager.
 * Beyond the limit, the node's oldest connection is closed.
 */
export const MAX_CONNECTIONS_PER_NODE = 64
/**
 * Memory that HTTP/2 may use for one connection, mainly for replies that the client does not read. Beyond it, the
 * connection gets no new streams. Workers get no lists.
 */
export const MAX_SESSION_MEMORY_MB = 64
export const MAX_MANAGER_SESSION_MEMORY_MB = 4_096
/**
 * A connection without traffic for this long is checked with a ping. Heartbeats keep the connections of agents busy.
 */
export const KEEPALIVE_TIME_MS = 30_000
export const KEEPALIVE_TIMEOUT_MS = 10_000
/**
 * Timeout for a ping between essaimd and its manager process. The kernel reports when either ends, so this only
 * detects a process that hangs. On an overloaded machine, a healthy one can take many seconds.
 */
export const LOCAL_KEEPALIVE_TIMEOUT_MS = 30_000

/**
 * Rate limit per address for the methods without a certificate: calls per second, and the largest burst. 50 machines
 * can join at the same time.
 */
export const ANONYMOUS_CALLS_PER_SECOND = 5
export const ANONYMOUS_BURST = 60
/**
 * How long a call waits for the election of a leader before it fails. Longer than an election, and short enough for a
 * waiting user.
 */
export const LEADER_WAIT_MS = 5_000
/** Timeout for a call that was forwarded to the leader. */
export const FORWARD_TIMEOUT_MS = 30_000
/** How long a manager that stops, or a leader that was replaced, has to respond to the changes that it has begun. */
export const LAST_RESPONSE_MS = 1_000
