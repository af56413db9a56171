/**
 * The calls for the history store and the logs. src/monitoring/history has the types of their messages, with comments.
 */
import * as z from 'zod/mini'
import { isText, mapOf } from '../../base/json-shape.ts'
import { listOf, ID, MANAGERS, NOTHING, TEXTS, type CallTable } from './declaration.ts'

const RECORD = z.object({
  origin: z.string(),
  sequence: z.int(),
  kind: z.string(),
  subject: z.string(),
  stack: z.string(),
  user: z.string(),
  atMs: z.number(),
  keepMs: z.number(),
  data: z.unknown().check(z.refine((data) => data !== undefined)),
})

const TIME_MS = z.number().check(z.nonnegative(), z.lt(2 ** 47))
const STREAM = z.enum(['stdout', 'stderr'])

const STORED_SERVICE = z.object({
  id: ID,
  name: z.string().check(z.regex(/^[\w.-]{0,255}$/)),
  stack: z.string(),
  archivedUntilMs: TIME_MS,
})

const SEARCH = z.object({
  serviceIds: TEXTS,
  task: z.optional(z.string()),
  since: z.optional(z.string()),
  until: z.optional(z.string()),
  grep: z.optional(z.string()),
  ignoreCase: z.optional(z.boolean()),
  stream: z.optional(STREAM),
  tail: z.optional(z.number()),
  exact: z.exactOptional(z.boolean()),
})

/** The lines of one report in the stream `logs.search`. */
export const LOG_LINES = listOf(
  z.object({
    Time: z.string().check(z.regex(/^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{9}Z$/)),
    ServiceID: z.string(),
    TaskID: ID,
    Slot: z.int(),
    Stream: STREAM,
    Text: z.string(),
    Attributes: z.optional(z.custom<Record<string, string>>(mapOf(isText))),
    LacksNewline: z.optional(z.boolean()),
  }),
)

export const HISTORY_CALLS = {
  /** Sends records to another manager. The reply is the highest sequence number that it has of each origin. */
  'timeline.copy': {
    callers: MANAGERS,
    request: z.object({ forOrigin: z.string(), records: listOf(RECORD) }),
    reply: z.object({ origin: z.string(), sequences: z.record(z.string(), z.number()) }),
  },
  'logs.list': {
    callers: MANAGERS,
    request: NOTHING,
    reply: z.object({ nowMs: TIME_MS, services: listOf(STORED_SERVICE) }),
  },
  'logs.search': { callers: MANAGERS, request: SEARCH, reply: 'stream' },
} as const satisfies CallTable
