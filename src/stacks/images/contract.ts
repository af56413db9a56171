/** What this folder needs of the node. */
import type { StoredUser } from '../../../proto/gen/objects.ts'
import type { ControlClient } from '../../shared/peer/control-client.ts'
import type { Clock } from '../../shared/base/clock.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { Builder } from '../../engine/build/index.ts'
import type { Peers } from '../../shared/peer/index.ts'
import type { ImageService } from '../../runtime/image/index.ts'
import type { BlobSource } from '../../runtime/registry/index.ts'

/** Finds images by their names, with the rights of an admin or of a deployer. It works on managers. */
export interface ImageNames {
  /** Returns `name@digest` of an image that was built or loaded on a manager. Asks no registry. */
  findOnManagers(deployer: StoredUser | undefined, name: string, signal: AbortSignal): Promise<string | undefined>
  /** Returns `name@digest` as the registry says now. @throws permission-denied `not-granted`; the errors of a pull */
  findInRegistry(deployer: StoredUser | undefined, name: string, login: string, signal: AbortSignal): Promise<string>
}

export interface ImageComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly dataRoot: string
  readonly control: ControlClient
  readonly peers: Peers
  readonly builder: Builder
  readonly images: ImageService
  readonly names: ImageNames
  nodeId(): string
  blobSources(nodeIds: readonly string[], ticket: string): readonly BlobSource[]
  /** Repeats work that has failed for lack of disk space, after removing what services no longer need. */
  withRoom<T>(work: () => Promise<T>): Promise<T>
  /** Returns the name of a network on which containers reach the outside, but no other container. */
  isolatedNetwork(): Promise<string>
  /** Called when the work for a release has ended. */
  onWorkEnded(): void
}
