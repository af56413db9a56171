import type { Readable } from 'node:stream'
import type { GitCommit } from '../../../proto/gen/releases.ts'
import type { ReleaseRequest, StackSpecs } from '../../shared/api-types/releases.ts'
import type { TreeUpload } from '../../shared/releases/built-images.ts'
import type { Clock } from '../../shared/base/clock.ts'
import type { Faults } from '../../shared/base/faults.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { ControlClient } from '../../shared/peer/control-client.ts'

export interface GitComponents {
  /** Repeats work that has failed for lack of disk space, after deleting spare data. */
  withRoom<T>(work: () => Promise<T>, isPreview: boolean): Promise<T>
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
  readonly control: ControlClient
  /** For checkouts. It is emptied when this node becomes the leader. */
  readonly directory: string
  /** The path of `project/process.ts`, or of its bundle. */
  readonly program: string
  /** Returns how much the checkouts may add to the disk. */
  roomBytes(): number
  /** Takes one round of an upload, and returns the objects that are still missing. */
  upload(tree: TreeUpload, pack: Readable): Promise<readonly string[]>
  /** @param asAdmin false for the permissions of the stack's account */
  releasesOf(stack: string, asAdmin: boolean, signal: AbortSignal): Promise<StackReleases>
}

/** The Engine API's routes for the releases of one stack. */
export interface StackReleases {
  /** The id of the account whose permissions the releases have; '' for admin permissions. */
  readonly uploaderId: string
  readSpecs(): Promise<StackSpecs>
  create(request: ReleaseRequest, commit: GitCommit): Promise<void>
}
