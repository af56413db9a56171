/** The calls between nodes. Their rows in src/peer/authorisation.ts say who may make them. */
import { z } from 'zod'

/** Lets one node use one repository, for one job. */
const PERMIT = z.object({ token: z.string(), password: z.string() })
export type RepositoryPermit = z.infer<typeof PERMIT>

/** `backup.repository`: a node opens a stream to the gateway of a permit. */
export const OPEN_REQUEST = z.object({ token: z.string() })

/** `backup.save`: the coordinator lets a node save volumes at one moment. */
export const SAVE_REQUEST = z.object({
  maxPauseMs: z.number(),
  volumes: z.array(
    z.object({
      name: z.string(),
      /** `Volume.secretHash`. It tells the current data from an old copy of the same name. */
      dataId: z.string(),
      /** `Volume.generation`. Older data must not become the newest backup. */
      generation: z.number(),
      dump: z.object({ containerId: z.string(), command: z.string() }).optional(),
      permit: PERMIT,
    }),
  ),
})
export type SaveRequest = z.infer<typeof SAVE_REQUEST>

export const SAVE_REPLY = z.object({
  /** In the order of the request. */
  sizes: z.array(z.int().nonnegative()),
  /** How long after the request the data was captured. */
  capturedAfterMs: z.number().nonnegative(),
})
export type SaveReply = z.infer<typeof SAVE_REPLY>

/** `backup.save-image`: the coordinator lets a manager save an image. The reply is its size. */
export const IMAGE_REQUEST = z.object({ reference: z.string(), permit: PERMIT })

/** `backup.restore` and `backup.restore-stream`: the working node of a restore asks a manager for the backup. */
export const RESTORE_REQUEST = z.object({ volumeId: z.string() })

export const RESTORE_REPLY = z.object({
  password: z.string(),
  /** The manager that serves `backup.restore-stream`. */
  nodeId: z.string(),
  /** A `DumpReader` in base64. */
  reader: z.string().optional(),
})

/** `backup.command`: a manager passes a user's command to the coordinator. */
export const COMMAND_REQUEST = z.object({
  command: z.enum(['save', 'verify', 'remove']),
  repositories: z.array(z.string()),
})
export type BackupCommand = z.infer<typeof COMMAND_REQUEST>

/** The error for each repository that the command has worked on; '' for success. */
export const COMMAND_REPLY = z.record(z.string(), z.string())
export type JobErrors = z.infer<typeof COMMAND_REPLY>
