/** The calls of backups and restores. */
import * as z from 'zod/mini'
import { ERROR_TEXT, listOf, MANAGERS, NODES, NOTHING, TEXTS, type CallTable, type MessageOf } from './declaration.ts'

/** Lets one node use one repository, for one job. */
const PERMIT = z.object({ token: z.string(), password: z.string() })
export type RepositoryPermit = MessageOf<typeof PERMIT>

const SIZE_BYTES = z.int().check(z.nonnegative())

const EXPECTED_VOLUME = {
  name: z.string(),
  /** `Volume.dataId`. It tells the current data from an old copy of the same name. */
  dataId: z.string(),
  /** `Volume.generation`. Older data must not become the newest backup. */
  generation: z.number(),
}

const SAVE_REQUEST = z.object({
  maxPauseMs: z.number(),
  /** For dump commands. */
  maxSilenceMs: z.number(),
  volumes: listOf(
    z.object({
      ...EXPECTED_VOLUME,
      dump: z.optional(z.object({ containerId: z.string(), command: z.string() })),
      permit: PERMIT,
    }),
  ),
})
export type SaveRequest = MessageOf<typeof SAVE_REQUEST>

const SAVE_REPLY = z.object({
  /** In the order of the request. */
  sizes: listOf(SIZE_BYTES),
  /** See `Backup.unsaved`. */
  unsaved: z.optional(listOf(ERROR_TEXT)),
  /** See `Backup.stray`. */
  strays: z.optional(listOf(z.nullable(z.object({ path: ERROR_TEXT, mount: ERROR_TEXT, file: ERROR_TEXT })))),
  /** See `Backup.badLink`; '' for a volume without one. */
  badLinks: z.optional(listOf(ERROR_TEXT)),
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

const TEST_REQUEST = z.object({
  /** For a dump, the size is the larger of the dump's size and the volume's size. */
  volumes: listOf(
    z.object({ name: z.string(), snapshotId: z.string(), dump: z.boolean(), sizeBytes: SIZE_BYTES, permit: PERMIT }),
  ),
  /** For `backup.test-plan`. The plan has secrets and configs, which are too large for a request. */
  planToken: z.string(),
  maxSilenceMs: z.number(),
})
export type RestoreTestRequest = MessageOf<typeof TEST_REQUEST>

/** See `RestoreTest` in proto/objects.proto. In the order of the request. */
const TEST_REPLY = listOf(z.object({ kind: z.enum(['files', 'service', 'dump']), error: ERROR_TEXT }))
export type RestoreTestReply = MessageOf<typeof TEST_REPLY>

const JOB_STATE = z.object({
  kind: z.enum(['save', 'prune', 'verify', 'test']),
  repositories: TEXTS,
  /** False while it waits for other jobs. */
  isRunning: z.boolean(),
  /** For so long it has run, or waited. */
  elapsedMs: z.number(),
  /** Sent to or read from the target by the node. */
  bytes: SIZE_BYTES,
})
export type BackupJobState = MessageOf<typeof JOB_STATE>

const COMMAND = z.object({
  command: z.enum(['save', 'verify', 'remove', 'test', 'cancel']),
  repositories: TEXTS,
  extra: z.optional(z.boolean()),
})
export type BackupCommand = MessageOf<typeof COMMAND>

/** The error for each repository that the command has worked on; '' for success. */
const JOB_ERRORS = z.record(z.string(), z.string())
export type JobErrors = z.output<typeof JOB_ERRORS>

export const BACKUP_CALLS = {
  /** A manager passes a user's command to the coordinator. */
  'backup.command': { callers: MANAGERS, request: COMMAND, reply: JOB_ERRORS },
  /** The coordinator lets a node save volumes at one point in time. */
  'backup.save': { callers: MANAGERS, request: SAVE_REQUEST, reply: SAVE_REPLY },
  /** A manager asks the coordinator what it is doing. */
  'backup.jobs': { callers: MANAGERS, request: NOTHING, reply: listOf(JOB_STATE) },
  /** A manager asks one that reaches the target for the ids of the snapshots in these repositories. */
  'backup.list-snapshots': { callers: MANAGERS, request: z.object({ repositories: TEXTS }), reply: TEXTS },
  /** The coordinator lets a node test the backups of its volumes. */
  'backup.test': { callers: MANAGERS, request: TEST_REQUEST, reply: TEST_REPLY },
  /** The coordinator lets a manager save an image. */
  'backup.save-image': {
    callers: MANAGERS,
    request: z.object({ reference: z.string(), permit: PERMIT }),
    reply: SIZE_BYTES,
  },
  /** The leader lets a manager load an image from its backup. */
  'backup.restore-image': { callers: MANAGERS, request: z.object({ reference: z.string() }), reply: NOTHING },
  /** A manager reads volumes for a user. The stream is the body of `POST /stacks/{name}/export/volumes`. */
  'backup.export-volumes': {
    callers: MANAGERS,
    request: z.object({ maxPauseMs: z.number(), volumes: listOf(z.object(EXPECTED_VOLUME)) }),
    reply: 'stream',
  },
  /** The same for `POST /stacks/{name}/export/image`. */
  'backup.export-image': {
    callers: MANAGERS,
    request: z.object({ reference: z.string(), path: z.optional(z.string()) }),
    reply: 'stream',
  },
  /** Opens a stream to the gateway of a permit. */
  'backup.repository': { callers: NODES, request: z.object({ token: z.string() }), reply: 'stream' },
  /** Returns the `RestoreTestPlan` of a token, in base64. */
  'backup.test-plan': { callers: NODES, request: z.object({ token: z.string() }), reply: z.string() },
  // These two need a restore that the store assigns to the caller.
  'backup.restore': { callers: NODES, request: RESTORE_REQUEST, reply: RESTORE_REPLY },
  'backup.restore-stream': { callers: NODES, request: RESTORE_REQUEST, reply: 'stream' },
} as const satisfies CallTable
