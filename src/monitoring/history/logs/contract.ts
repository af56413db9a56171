/** The messages between the API, the manager, the nodes and their processes. Times are as `LogLineJson.Time`. */
import type { LogLineJson, LogSearchMessage, LogServices } from '../../../shared/api-types/logs.ts'
import type { TaskLog } from '../../../engine/contract.ts'
import type { DateRange } from '../../../shared/base/clock.ts'

export interface LineFilter {
  /** The beginning of a task's id. */
  readonly task?: string | undefined
  readonly since?: string | undefined
  /** Lines of this time are left out. */
  readonly until?: string | undefined
  readonly grep?: string | undefined
  readonly ignoreCase?: boolean | undefined
  readonly stream?: LogLineJson['Stream'] | undefined
  /** Number of lines from the end. A node sends them newest first. */
  readonly tail?: number | undefined
  /**
   * For `docker service logs`: lines have `Attributes` and `LacksNewline`, and each character of `Text` is one byte.
   */
  readonly exact?: boolean
}

export interface LogSearch extends LineFilter {
  /** Names or ids. */
  readonly services: readonly string[]
  readonly stacks: readonly string[]
  readonly follow: boolean
}

/** The stacks whose services the caller may see. Undefined stands for all services, also those without a stack. */
export type VisibleStacks = readonly string[] | undefined

/**
 * `Attributes` are the attributes that `logs --details` shows. The archive has none, because they may have values of
 * the environment.
 */
export type FoundLine = LogLineJson & {
  readonly Attributes?: TaskLog['attributes'] | undefined
  /** The task has written no newline after this text. */
  readonly LacksNewline?: boolean | undefined
}

export interface FoundMessage extends LogSearchMessage {
  readonly Lines?: readonly FoundLine[] | undefined
}

export interface RemovedTask {
  readonly serviceId: string
  readonly nodeId: string
  readonly slot: number
}

/** The logs of all nodes. Works only on a manager. */
export interface ClusterLogs {
  services(visibleStacks: VisibleStacks, signal: AbortSignal): Promise<LogServices>
  /** @throws not-found `service-not-found`, `stack-not-found` */
  search(search: LogSearch, visibleStacks: VisibleStacks, signal: AbortSignal): Promise<AsyncIterable<LogSearchMessage>>
  /**
   * Returns all lines of a service up to now, which is `untilMs`. Later lines are in containers.
   * Returns undefined if no archive has a line in the filter's time.
   */
  archived(
    serviceId: string,
    filter: LineFilter,
    signal: AbortSignal,
  ): Promise<{ readonly untilMs: number; readonly messages: AsyncIterable<FoundMessage> } | undefined>
  /** Returns a task whose lines `archived` has recently returned. */
  recentTask(taskId: string): RemovedTask | undefined
}

export interface StoredService {
  readonly id: string
  readonly name: string
  readonly stack: string
}

/** The reply to `logs.list`. */
export interface NodeInventory {
  readonly nowMs: number
  /** `archivedUntilMs` is later than each line in the archive, and 0 if only containers have lines. */
  readonly services: readonly (StoredService & { readonly archivedUntilMs: number })[]
}

/** The request of the stream `logs.search`. */
export interface NodeSearch extends LineFilter {
  readonly serviceIds: readonly string[]
}

export type StoredLine = Omit<FoundLine, 'Service' | 'NodeID' | 'Node'>

/** One line of JSON from a process. An empty one shows that the process is alive. */
export interface JobReport {
  readonly lines?: readonly StoredLine[]
  /** Why lines are missing. */
  readonly problem?: string
  /** For each text that a `match` job has received, whether it matches. */
  readonly matches?: readonly boolean[]
  /** Files that a `tidy` job has left for the next one. */
  readonly postponed?: number
  readonly done?: true
}

export interface ArchiveLimits {
  /** Deletes at least so many bytes, and compresses nothing. */
  readonly yieldBytes?: number
  readonly maxBytes: number
  readonly maxAgeMs: number
  /** The date at which ages are measured, because only essaimd notices jumps of the clock. Defaults to now. */
  readonly date?: DateRange
}

/** The first line of a process's input. A `match` job then gets one list of texts per line. */
export type LogJob =
  | {
      readonly kind: 'search'
      readonly directory: string
      readonly live: readonly TaskLog[]
      readonly search: NodeSearch
    }
  | { readonly kind: 'tidy'; readonly directory: string; readonly limits: ArchiveLimits }
  | { readonly kind: 'match'; readonly filter: LineFilter }
