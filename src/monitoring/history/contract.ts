/** The interface of the history store for the parts of a manager. */

export interface NewRecord {
  /** The type of `data`, such as `audit`. Readers must skip kinds that they do not know. */
  readonly kind: string
  /** The object that the record is about, such as `service/shop_web`. */
  readonly subject: string
  readonly stack?: string
  /** Who caused it. */
  readonly user?: string
  /** JSON without secrets. The whole record may have `MAX_RECORD_BYTES`. */
  readonly data: unknown
  /** Default: now. */
  readonly atMs?: number
  /** How long the record is kept if there is room. Default: 30 days. */
  readonly keepMs?: number
}

export interface HistoryRecord extends Required<NewRecord> {
  /** Id of the file in which the record was first stored. */
  readonly origin: string
  /** Grows with each record of the origin. */
  readonly sequence: number
}

/** A record must match every field that is set, and one value of each list. */
export interface RecordQuery {
  readonly kinds?: readonly string[] | undefined
  readonly subjects?: readonly string[] | undefined
  readonly stacks?: readonly string[] | undefined
  readonly users?: readonly string[] | undefined
  /** Compared with the field `Node` of `data`. */
  readonly nodes?: readonly string[] | undefined
  /** Leaves out the records of other stacks. Those about nodes stay. */
  readonly visibleStacks?: readonly string[] | undefined
  readonly sinceMs?: number | undefined
  readonly untilMs?: number | undefined
  /** The newest records are returned, at most `MAX_QUERY_RECORDS` and `MAX_QUERY_BYTES`. */
  readonly limit: number
}

export interface RecordResponse {
  /** Oldest first. */
  readonly records: readonly HistoryRecord[]
  /** Whether a limit has left out older records. */
  readonly isTruncated: boolean
}

export interface HistoryStore {
  /**
   * Stores a record soon. Never throws. Does nothing unless this node is a manager.
   *
   * @param options with `mayWait`, it is written and copied up to a minute later, together with others
   */
  add(record: NewRecord, options?: { readonly mayWait: boolean }): void
  /**
   * Returns the matching records. They include all that were added on this node.
   *
   * @throws unavailable `not-a-manager`, `timeline-failed`
   */
  query(query: RecordQuery): Promise<RecordResponse>
}

/** Half of the size limit of one call between nodes. */
export const MAX_RECORD_BYTES = 30_000
export { MAX_QUERY_RECORDS } from '../../shared/api-types/history.ts'
/** A response is copied into the event loop. 10,000 usual records fit, but only some 200 of the largest. */
export const MAX_QUERY_BYTES = 6_000_000

/**
 * The replication progress of a file: the highest sequence number of each origin. Deleting a record does not lower it.
 */
export interface CopyProgress {
  readonly origin: string
  readonly sequences: Readonly<Record<string, number>>
}
