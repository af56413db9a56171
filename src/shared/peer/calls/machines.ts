/**
 * The calls for upgrades and reboots (src/machines). They give nothing new to managers, which can start privileged
 * tasks.
 */
import * as z from 'zod/mini'
import { MAX_KEY_LENGTH, ORDERS, PACKAGE_VERSION, REPOSITORY_URL } from '../../api-types/maintenance.ts'
import { ID, listOf, MANAGERS, NODES, NOTHING, type CallTable, type MessageOf } from './declaration.ts'

const DIGEST = z.string().check(z.regex(/^[a-f\d]{64}$/))
const VERSION = z.union([z.literal(''), z.string().check(z.regex(PACKAGE_VERSION))])
const TEXT = z.string().check(z.maxLength(500))
const ARCHITECTURE = z.enum(['amd64', 'arm64'])

const ORDER = z.object({
  /** The id of the maintenance. */
  id: ID,
  order: z.enum(ORDERS),
  timeoutMs: z.int().check(z.nonnegative()),
  /** A machine that has another one has rebooted already. */
  bootId: TEXT,
  upgrade: z.optional(
    z.object({
      files: listOf(z.object({ architecture: z.string(), digest: DIGEST, nodeId: ID })),
      repository: z.optional(
        z.object({
          url: z.string().check(z.regex(REPOSITORY_URL)),
          key: z.string().check(z.maxLength(MAX_KEY_LENGTH)),
        }),
      ),
      version: VERSION,
    }),
  ),
})
export type MachineOrder = MessageOf<typeof ORDER>

const REPORT = z.object({
  /** An `UpgradeState` of src/machines. */
  state: TEXT,
  /** Why the node has failed or rolled back. */
  error: TEXT,
  /** The version of the new package. */
  version: VERSION,
  bootId: TEXT,
  /** The uptime of essaimd. */
  uptimeMs: z.number(),
  proxyProblem: TEXT,
  needsReboot: z.boolean(),
  /** Whether systemd runs essaimd, and whether that comes from the Debian package. */
  hasSystemd: z.boolean(),
  hasPackage: z.boolean(),
})
export type OwnReport = MessageOf<typeof REPORT>

export const MACHINE_CALLS = {
  'machine.order': { callers: MANAGERS, request: ORDER, reply: REPORT },
  /** Tells the leader's essaimd that there is work. */
  'machine.wake': { callers: MANAGERS, request: NOTHING, reply: NOTHING },
  /** The package that a user has sent to this manager. The receiver checks its digest. */
  'machine.upload': { callers: NODES, request: z.object({ architecture: ARCHITECTURE }), reply: 'stream' },
  /** The package that is installed on the node. */
  'machine.package': { callers: MANAGERS, request: NOTHING, reply: 'stream' },
} as const satisfies CallTable
