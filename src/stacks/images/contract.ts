/** The node components that this directory needs. */
import type { StoredUser } from '../../../proto/gen/objects.ts'
import type { ControlClient } from '../../shared/peer/control-client.ts'
import type { Clock } from '../../shared/base/clock.ts'
import type { Faults } from '../../shared/base/faults.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { Builder } from '../../engine/build/index.ts'
import type { Peers } from '../../shared/peer/index.ts'
import type { ImageService } from '../../runtime/image/index.ts'
import type { SnapshotService } from '../../runtime/layers/contract.ts'
import type { BlobSource } from '../../runtime/registry/index.ts'

/** Finds images by their names, with the permissions of an admin or of a deployer. It works on managers. */
export interface ImageNames {
  /** Returns `name@digest` of an image that a manager has under this name, and its origin. Asks no registry. */
  findOnManagers(
    deployer: StoredUser | undefined,
    name: string,
    signal: AbortSignal,
  ): Promise<{ readonly reference: string; readonly isPulled: boolean } | undefined>
  /** Returns `name@digest` as the registry says now. @throws permission-denied `not-granted`; the errors of a pull */
  findInRegistry(deployer: StoredUser | undefined, name: string, login: string, signal: AbortSignal): Promise<string>
  /**
   * Returns whether the user may still use `name@digest`, which an earlier build has found.
   * @throws permission-denied `not-granted`
   */
  mayReuse(deployer: StoredUser | undefined, pinned: string, login: string, signal: AbortSignal): Promise<boolean>
}

/** The node's policy for disk space. */
export interface ImageDisk {
  /** Repeats work that has failed for lack of disk space, after deleting caches. */
  withRoom<T>(work: () => Promise<T>, purpose?: 'build' | 'build of a preview'): Promise<T>
  /** Deletes caches until `bytes` fit without touching the node's reserve, as far as that is possible. */
  makeRoom(bytes: number): Promise<void>
  /** Whether more spare data would only push other data out. */
  readonly isCrowded: boolean
}

export interface ImageComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
  readonly dataRoot: string
  readonly control: ControlClient
  readonly peers: Peers
  readonly builder: Builder
  readonly images: ImageService
  readonly snapshots: Pick<SnapshotService, 'prepareRootfs' | 'mountLayers' | 'remove'>
  readonly names: ImageNames
  nodeId(): string
  blobSources(nodeIds: readonly string[], ticket: string): readonly BlobSource[]
  readonly disk: ImageDisk
  /** Returns the name of a network on which containers reach the outside, but no other container. */
  isolatedNetwork(): Promise<string>
  /** Called when the nodes need a new keep order: before a build, and after the work for a release. */
  onNeedsChanged(): void
}
