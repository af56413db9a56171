/** The calls that find problems: for `essaim status`, alerts and the plans of releases. */
import * as z from 'zod/mini'
import { ID, listOf, MANAGERS, NOTHING, TEXTS, type CallTable, type MessageOf } from './declaration.ts'

/** A `NodeReport` of proto/status.proto. `parseNodeReport` (src/shared/problems) shortens and cleans its texts. */
const REPORT = z.looseObject({
  warnings: TEXTS,
  proxyProblem: z.string(),
  routes: listOf(z.looseObject({ id: z.string(), problem: z.string() })),
})

/**
 * A `Ledger` of src/monitoring/alerts. A problem keeps all its fields, because managers of different releases pass it
 * on.
 */
export const LEDGER = z.object({
  alerts: listOf(
    z.object({
      id: z.string(),
      problem: z.looseObject({ ID: z.string(), Subject: z.looseObject({}), Services: TEXTS }),
      startedMs: z.number(),
      endedMs: z.number(),
      stacks: z.optional(TEXTS),
      sent: TEXTS,
    }),
  ),
  releases: z.optional(
    listOf(
      z.object({
        id: z.string(),
        release: z.looseObject({ Stack: z.string() }),
        startedMs: z.number(),
        endedMs: z.number(),
        sent: TEXTS,
      }),
    ),
  ),
  releasesSinceMs: z.optional(z.number()),
  attempts: z.record(z.string(), z.object({ atMs: z.number(), error: z.string() })),
})

/** Further ports of a container count as closed. */
export const MAX_OPEN_PORTS = 256
const OPEN_PORTS = z.object({ serviceId: ID, ports: listOf(z.int().check(z.gte(1), z.lte(65_535)), MAX_OPEN_PORTS) })

/** A node sends only the end of a longer log. */
export const MAX_SECTION_LENGTH = 512 << 10
const MAX_SECTIONS = 8
const BUNDLE_SECTION = z.object({
  title: z.string().check(z.maxLength(100)),
  text: z.string().check(z.maxLength(MAX_SECTION_LENGTH)),
})
export type BundleSection = MessageOf<typeof BUNDLE_SECTION>

export const STATUS_CALLS = {
  /** The reply covers only the requested services that run on the node. */
  'services.open-ports': {
    callers: MANAGERS,
    request: z.object({ serviceIds: listOf(ID) }),
    reply: listOf(OPEN_PORTS),
  },
  'node.report': { callers: MANAGERS, request: NOTHING, reply: REPORT },
  /** Returns the node's part of a support bundle. */
  'node.support': { callers: MANAGERS, request: NOTHING, reply: listOf(BUNDLE_SECTION, MAX_SECTIONS) },
  /** A ledger fits only into a reply, so a caller that has news asks to be called back. */
  'alerts.exchange': { callers: MANAGERS, request: z.object({ callBack: z.boolean() }), reply: LEDGER },
} as const satisfies CallTable
