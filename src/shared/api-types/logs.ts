/**
 * JSON of the routes that search the logs of services, which Docker does not have. Viewers may call them, and get the
 * services of their stacks.
 *
 *     GET /logs             parameters: `LogQuery`; answer: one `LogSearchMessage` per line
 *     GET /logs/services    answer: `LogServices`
 */

/** The largest value of `tail`. */
export const MAX_LOG_TAIL = 10_000

/** Without `service` and `stack`, all services are searched. */
export interface LogQuery {
  /** Name or id, also of a removed service. Can be repeated. */
  readonly service?: readonly string[]
  /** Can be repeated. */
  readonly stack?: readonly string[]
  /** A task's id, or its beginning. */
  readonly task?: string
  /** Seconds since the Unix epoch, a time in RFC 3339, or a duration before now. */
  readonly since?: string
  /** As `since`. Lines of exactly this time are left out. Lines that were written at once have the same time. */
  readonly until?: string
  /** A regular expression of JavaScript, which the text must match. */
  readonly grep?: string
  readonly ignoreCase?: boolean
  /** Default: both. */
  readonly stream?: 'stdout' | 'stderr'
  /** Returns only this many of the newest matching lines, of all tasks together. */
  readonly tail?: number
  /** Continues with new lines. Not with `until`. */
  readonly follow?: boolean
}

export interface LogLineJson {
  /** RFC 3339 in UTC with nine decimal places, so that times can be compared as text. By the clock of the node. */
  readonly Time: string
  readonly ServiceID: string
  readonly Service: string
  readonly TaskID: string
  /** 0 for a task of a global service. */
  readonly Slot: number
  readonly NodeID: string
  /** The node's hostname. */
  readonly Node: string
  readonly Stream: 'stdout' | 'stderr'
  /** Without the newline. It is hostile, and has the escape sequences that the container wrote. */
  readonly Text: string
}

/** A node whose lines are missing or incomplete. */
export interface MissingLogs {
  readonly NodeID: string
  readonly Node: string
  readonly Reason: string
}

/** Has one of its fields. Lines come oldest first. */
export interface LogSearchMessage {
  readonly Lines?: readonly LogLineJson[]
  readonly Missing?: MissingLogs
  /** All stored lines have been sent. Without `follow`, this is the last message of a complete answer. */
  readonly Searched?: true
}

export interface LogServices {
  /** Sorted by name. */
  readonly Services: readonly {
    readonly ID: string
    readonly Name: string
    /** '' without a stack. */
    readonly Stack: string
    /** True if only its logs are left. */
    readonly Removed: boolean
  }[]
  readonly Missing: readonly MissingLogs[]
}
