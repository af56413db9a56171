/** Checks the reports of other nodes about their proxies, because a worker may be hostile. Loaded on demand. */
import * as z from 'zod/mini'
import { unavailable } from '../../../shared/base/errors.ts'
import { toPlainText } from '../../../shared/base/safe-text.ts'
import type { AccessLogEntry, NodeHttpReport } from '../../../shared/api-types/http.ts'
import { listOf } from '../../../shared/peer/calls/declaration.ts'

/** The largest `tail` that a user can ask for. */
const MAX_LOG_ENTRIES = 10_000

/** Texts end up on a terminal, where control characters are commands. */
const text = z.string().check(z.overwrite(toPlainText))
const texts = listOf(text)
const number = z.number()

const ROUTE = z.object({
  ID: text,
  Rule: text,
  Schemes: texts,
  Domains: texts,
  Service: text,
  Stack: text,
  Loss: text,
  Problem: text,
  Tasks: number,
  HealthyTasks: number,
  RequestsPerSecond: number,
  ErrorsPerSecond: number,
  Latencies: listOf(z.tuple([number, number])),
})

const LOG_ENTRY = z.object({
  Time: text,
  Client: text,
  Method: text,
  URL: text,
  Router: text,
  Task: text,
  Status: number,
  Bytes: number,
  DurationMs: number,
})

const parser =
  <T>(schema: z.ZodMiniType<T>) =>
  (json: unknown): T => {
    const result = schema.safeParse(json)
    if (!result.success) throw unavailable('node-answer', 'the response of the node cannot be read')
    return result.data
  }

export const parseReport = parser<NodeHttpReport>(z.object({ Problem: text, Warnings: texts, Routes: listOf(ROUTE) }))
export const parseLog = parser<readonly AccessLogEntry[]>(listOf(LOG_ENTRY, MAX_LOG_ENTRIES))
