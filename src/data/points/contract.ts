/** What restore points need from the rest of the node. */
import type { Volume } from '../../../proto/gen/objects.ts'
import type { PointReport } from '../../../proto/gen/volumes.ts'
import type { ClusterDisk, KeptDisk } from '../../runtime/volume/index.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { CaptureComponents } from '../backup/capture.ts'
import type { PointSnapshots } from '../replication/index.ts'

export interface Space {
  readonly freeBytes: number
  readonly totalBytes: number
  /** Absent or 0 if the file system has no fixed number of inodes. */
  readonly freeInodes?: number
  readonly totalInodes?: number
}

export interface PointComponents extends Pick<CaptureComponents, 'clock' | 'engine' | 'volumes'> {
  readonly logger: Logger
  readonly disk: Pick<ClusterDisk, 'find' | 'live' | 'onChange'>
  readonly kept: KeptDisk
  readonly snapshots: PointSnapshots
  /** Remembers which data was deleted for lack of space. */
  readonly lossFile: string
  nodeId(): string
  /** Returns the volumes that concern this node. There are none until a manager has sent them. */
  assigned(): readonly Volume[]
  /** Sends answers to the leader. */
  report(points: readonly PointReport[], signal: AbortSignal): Promise<unknown>
  /** Measures the disk of the local volumes. */
  measureDisk(): Promise<Space>
  /** Frees up to so many bytes of the disk, from what yields before restore points: caches, old releases and old logs. */
  freeCaches(bytes: number): Promise<void>
  /** Estimates how many bytes `freeCaches` can free. */
  measureCaches(): Promise<number>
  /** Grows the pool if `folder` is in it. */
  makeRoom(folder: string, bytes: number): Promise<void>
}
