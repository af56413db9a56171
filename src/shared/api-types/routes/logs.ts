/** The search in the logs of services. Viewers and deployers get the services of their stacks. */
import * as z from 'zod/mini'
import { MAX_LOG_TAIL } from '../allowed-values.ts'
import { between, FLAG, INTEGER, TEXT, TEXTS, TIME, type Infer, type RouteTable } from './declaration.ts'

/** Compiling a pattern takes time in essaimd. */
const MAX_PATTERN_LENGTH = 1_000

/** Without `service` and `stack`, all services are searched. */
export const LogQuery = z.object({
  /** Name or id, also of a removed service. Can be repeated. */
  service: z.optional(TEXTS),
  /** Can be repeated. */
  stack: z.optional(TEXTS),
  /** A task's id, or its beginning. */
  task: z.optional(TEXT),
  /** Seconds since the Unix epoch, a time in RFC 3339, or a duration before now. */
  since: z.optional(TEXT),
  /** As `since`. Lines of exactly this time are left out. Lines that were written together have the same time. */
  until: z.optional(TEXT),
  /** A regular expression of JavaScript, which the text must match. */
  grep: z.optional(TEXT.check(z.maxLength(MAX_PATTERN_LENGTH))),
  ignoreCase: z.optional(FLAG),
  /** Default: both. */
  stream: z.optional(z.enum(['stdout', 'stderr'])),
  /** Returns only this many of the newest matching lines, of all tasks together. */
  tail: z.optional(between(0, MAX_LOG_TAIL)),
  /** Continues with new lines. Not with `until`. */
  follow: z.optional(FLAG),
})
export type LogQuery = Infer<typeof LogQuery>

export const LogLineJson = z.object({
  /** RFC 3339 in UTC with nine decimal places, so that times can be compared as text. By the clock of the node. */
  Time: TIME,
  ServiceID: TEXT,
  Service: TEXT,
  TaskID: TEXT,
  /** 0 for a task of a global service. */
  Slot: INTEGER,
  NodeID: TEXT,
  /** The node's hostname. */
  Node: TEXT,
  Stream: z.enum(['stdout', 'stderr']),
  /** Without the newline. It is hostile, and has the escape sequences that the container wrote. */
  Text: TEXT,
})
export type LogLineJson = Infer<typeof LogLineJson>

/** A node whose lines are missing or incomplete. */
export const MissingLogs = z.object({
  NodeID: TEXT,
  Node: TEXT,
  Reason: TEXT,
})
export type MissingLogs = Infer<typeof MissingLogs>

/** Has one of its fields. Lines come oldest first. */
export const LogSearchMessage = z.object({
  Lines: z.optional(z.array(LogLineJson)),
  Missing: z.optional(MissingLogs),
  /** All stored lines have been sent. Without `follow`, this is the last message of a complete response. */
  Searched: z.optional(z.literal(true)),
})
export type LogSearchMessage = Infer<typeof LogSearchMessage>

export const LogServices = z.object({
  /** Sorted by name. */
  Services: z.array(
    z.object({
      ID: TEXT,
      Name: TEXT,
      /** '' without a stack. */
      Stack: TEXT,
      /** True if only its logs are left. */
      Removed: FLAG,
    }),
  ),
  Missing: z.array(MissingLogs),
})
export type LogServices = Infer<typeof LogServices>

export const LOG_ROUTES = {
  /** Searches the logs on all nodes. */
  'GET /logs': { role: 'viewer', long: true, query: LogQuery, lines: LogSearchMessage },
  /** Lists the services whose logs can be searched. */
  'GET /logs/services': { role: 'viewer', reply: LogServices },
} satisfies RouteTable
