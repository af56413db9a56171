/** The calls for `essaim status` and alerts. */
import * as z from 'zod/mini'
import { listOf, MANAGERS, NOTHING, TEXTS, type CallTable } from './declaration.ts'

/** A `NodeReport` of proto/status.proto. `parseNodeReport` (src/shared/problems) shortens and cleans its texts. */
const REPORT = z.looseObject({
  freeBytes: z.number(),
  totalBytes: z.number(),
  warnings: TEXTS,
  proxyProblem: z.string(),
  routes: listOf(z.looseObject({ id: z.string(), problem: z.string() })),
})

/** A `Ledger` of src/monitoring/alerts. A problem keeps all its fields, because managers of different releases pass it on. */
export const LEDGER = z.object({
  alerts: listOf(
    z.object({
      id: z.string(),
      problem: z.looseObject({ ID: z.string(), Subject: z.looseObject({}), Services: TEXTS }),
      startedMs: z.number(),
      endedMs: z.number(),
      sent: TEXTS,
    }),
  ),
  attempts: z.record(z.string(), z.object({ atMs: z.number(), error: z.string() })),
})

export const STATUS_CALLS = {
  'node.report': { callers: MANAGERS, request: NOTHING, reply: REPORT },
  /** A ledger fits only into a reply, so a caller that has news asks to be called back. */
  'alerts.exchange': { callers: MANAGERS, request: z.object({ callBack: z.boolean() }), reply: LEDGER },
} as const satisfies CallTable
