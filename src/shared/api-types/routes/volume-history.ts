/** The restore points and backups of volumes, in one list. Deployers see only the volumes of their stacks. */
import * as z from 'zod/mini'
import { RestoredVolume, VolumeRestoreRequest } from './backups.ts'
import { FLAG, INTEGER, TEXT, TEXTS, TIME, type Infer, type RouteTable } from './declaration.ts'

/** Earlier data of a volume that can be restored. */
export const VolumeHistoryEntry = z.object({
  /** Unique for one volume. */
  ID: TEXT,
  /** All kinds except `backup` are restore points, which are lost with their node. */
  Kind: z.enum(['periodic', 'release', 'manual', 'removed', 'replaced', 'backup']),
  Time: TIME,
  /** The volume's name, id and stack at that time. */
  Name: TEXT,
  VolumeID: TEXT,
  Stack: TEXT,
  /** The hostname of the node that has the point, or that had the volume at its last backup. */
  Node: TEXT,
  /** The volume's size in bytes. -1 when it is not known. */
  Size: INTEGER,
  /** The release that ran. 0 when it is not known. */
  Release: INTEGER,
  /** For the kind `release`: the release that has made it. Otherwise 0. */
  BeforeRelease: INTEGER,
  /** For the kind `replaced`: the volume that has the data. Otherwise ''. */
  KeptAs: TEXT,
  /** Set for a restore point that its node has no room to restore, even without caches and history. An estimate. */
  LackingBytes: z.optional(INTEGER),
})
export type VolumeHistoryEntry = Infer<typeof VolumeHistoryEntry>

/** The newest entry comes first. An incomplete list has another name, so that no client takes it for complete. */
export const VolumeHistory = z.union([
  z.object({
    Entries: z.array(VolumeHistoryEntry),
    /** Empty. */
    SilentNodes: TEXTS,
    /** Only with `check`: why some of the listed backups cannot be restored now. */
    TargetProblem: z.optional(TEXT),
  }),
  z.object({
    PartialEntries: z.array(VolumeHistoryEntry),
    /** The hostnames of nodes that may have further points, and have not responded. */
    SilentNodes: TEXTS,
    TargetProblem: z.optional(TEXT),
  }),
])
export type VolumeHistory = Infer<typeof VolumeHistory>

export const HistoryRestoreRequest = z.strictObject({
  ...VolumeRestoreRequest.shape,
  /** The newest restore point or backup up to this time is used. */
  At: z.optional(TEXT),
  /** Instead of `At`: the ids of entries of the history. One for each volume, or one for all. */
  Points: z.optional(TEXTS),
  /** Ignores restore points. */
  OnlyBackups: z.optional(FLAG),
  /** Returns what would be restored, and changes nothing. */
  DryRun: z.optional(FLAG),
})
export type HistoryRestoreRequest = Infer<typeof HistoryRestoreRequest>

export const RestoredEntry = z.object({ ...RestoredVolume.shape, Source: VolumeHistoryEntry })
export type RestoredEntry = Infer<typeof RestoredEntry>

/** Has exactly one of its fields. */
export const ManualPointRequest = z.strictObject({
  /** NAME, NAME@NODE or the id of each volume. The other volumes of their tasks are included. */
  Volumes: z.optional(TEXTS),
  Stack: z.optional(TEXT),
})
export type ManualPointRequest = Infer<typeof ManualPointRequest>

export const ManualPoint = z.object({ ID: TEXT, Volumes: TEXTS })
export type ManualPoint = Infer<typeof ManualPoint>

/** The span of a volume's latest changes that could not be brought back. -1 if all its data would be lost. */
export const VolumeLoss = z.object({
  VolumeID: TEXT,
  /** After a wrong command or a bad migration. Restore points and backups count. */
  ByMistakeSeconds: INTEGER,
  /** After the loss of its node. Replicas and backups count. */
  WithNodeSeconds: INTEGER,
  /** Why it gets fewer periodic restore points, or why they are not counted. */
  Obstacle: z.enum(['', 'too-large', 'too-busy', 'no-space', 'failed', 'no-response']),
})
export type VolumeLoss = Infer<typeof VolumeLoss>

export const VOLUME_HISTORY_ROUTES = {
  /** Says for each volume how much would be lost now. */
  'GET /volume-history/losses': { role: 'viewer', reply: z.array(VolumeLoss) },
  /** Lists the restore points and backups of a volume, which may have been removed. */
  'GET /volume-history': {
    role: 'deployer',
    query: z.object({
      /** NAME, NAME@NODE or an id. Without it, the removed volumes that can be restored are listed. */
      volume: z._default(TEXT, ''),
      /** Also asks the backup target whether it has the listed backups. This can take 15 s. */
      check: z._default(FLAG, false),
    }),
    reply: VolumeHistory,
  },
  /** Restores all of these volumes or none. The reply has the order of the request. */
  'POST /volume-history/restore': {
    role: 'deployer',
    long: true,
    body: HistoryRestoreRequest,
    reply: z.array(RestoredEntry),
  },
  /** Makes a restore point that does not expire. */
  'POST /volume-history/points': {
    role: 'deployer',
    long: true,
    body: ManualPointRequest,
    status: 201,
    reply: ManualPoint,
  },
  /** Deletes the automatic restore points and the archived logs of a node, unless they take hardly any space. */
  'POST /nodes/{id}/prune': { role: 'admin', long: true, reply: z.object({ SpaceReclaimed: INTEGER }) },
  /** Deletes a restore point that does not expire. */
  'DELETE /volume-history/points/{id}': { role: 'deployer', long: true, status: 204 },
  /** Removes a volume, and deletes its data and its restore points. Backups stay. A worker deletes only its own. */
  'POST /volume-history/purge': {
    role: 'admin',
    long: true,
    body: z.strictObject({
      /** NAME, NAME@NODE or the id of a volume. A volume that was removed earlier needs the id of its entry. */
      Volume: TEXT,
      Force: z.optional(FLAG),
    }),
    status: 204,
  },
  /** Like `POST /volumes/prune`, but also deletes the data and the restore points that this node would keep. */
  'POST /volume-history/prune': {
    role: 'admin',
    long: true,
    query: z.object({ filters: z._default(z.record(TEXT, TEXTS), {}) }),
    reply: z.object({ VolumesDeleted: TEXTS, SpaceReclaimed: INTEGER }),
  },
  /** Deletes the data and the restore points of a removed volume by its id, and returns them. Refuses a name. */
  'DELETE /volume-history/{volume}': {
    role: 'admin',
    long: true,
    query: z.object({
      /** Deletes only what this node has. This also works without managers. */
      local: z._default(FLAG, false),
    }),
    reply: z.array(VolumeHistoryEntry),
  },
} satisfies RouteTable
