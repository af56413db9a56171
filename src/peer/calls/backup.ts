/** The calls of backups and restores. */
import * as z from 'zod/mini'
import { listOf, MANAGERS, NODES, TEXTS, type CallTable, type MessageOf } from './declaration.ts'

/** Lets one node use one repository, for one job. */
const PERMIT = z.object({ token: z.string(), password: z.string() })
export type RepositoryPermit = MessageOf<typeof PERMIT>

const SIZE_BYTES = z.int().check(z.nonnegative())

const SAVE_REQUEST = z.object({
  maxPauseMs: z.number(),
  volumes: listOf(
    z.object({
      name: z.string(),
      /** `Volume.secretHash`. It tells the current data from an old copy of the same name. */
      dataId: z.string(),
      /** `Volume.generation`. Older data must not become the newest backup. */
      generation: z.number(),
      dump: z.optional(z.object({ containerId: z.string(), command: z.string() })),
      permit: PERMIT,
    }),
  ),
})
export type SaveRequest = MessageOf<typeof SAVE_REQUEST>

const SAVE_REPLY = z.object({
  /** In the order of the request. */
  sizes: listOf(SIZE_BYTES),
  /** How long after the request the data was captured. */
  capturedAfterMs: z.number().check(z.nonnegative()),
})
export type SaveReply = MessageOf<typeof SAVE_REPLY>

const RESTORE_REQUEST = z.object({ volumeId: z.string() })

const RESTORE_REPLY = z.object({
  password: z.string(),
  /** The manager that serves `backup.restore-stream`. */
  nodeId: z.string(),
  /** A `DumpReader` in base64. */
  reader: z.optional(z.string()),
})

const COMMAND = z.object({ command: z.enum(['save', 'verify', 'remove']), repositories: TEXTS })
export type BackupCommand = MessageOf<typeof COMMAND>

/** The error for each repository that the command has worked on; '' for success. */
const JOB_ERRORS = z.record(z.string(), z.string())
export type JobErrors = z.output<typeof JOB_ERRORS>

export const BACKUP_CALLS = {
  /** A manager passes a user's command to the coordinator. */
  'backup.command': { callers: MANAGERS, request: COMMAND, reply: JOB_ERRORS },
  /** The coordinator lets a node save volumes at one point in time. */
  'backup.save': { callers: MANAGERS, request: SAVE_REQUEST, reply: SAVE_REPLY },
  /** The coordinator lets a manager save an image. */
  'backup.save-image': {
    callers: MANAGERS,
    request: z.object({ reference: z.string(), permit: PERMIT }),
    reply: SIZE_BYTES,
  },
  /** Opens a stream to the gateway of a permit. */
  'backup.repository': { callers: NODES, request: z.object({ token: z.string() }), reply: 'stream' },
  // These two need a restore that the store assigns to the caller.
  'backup.restore': { callers: NODES, request: RESTORE_REQUEST, reply: RESTORE_REPLY },
  'backup.restore-stream': { callers: NODES, request: RESTORE_REQUEST, reply: 'stream' },
} as const satisfies CallTable
