/** The inputs of a build: the services of the node, the client's request, and a temporary directory. */
import type { Allowance } from '../../shared/base/allowance.ts'
import type { BuildArguments, Escape } from '../../shared/dockerfile/index.ts'
import type { ContainerEngine } from '../contract.ts'
import type { BuildImages } from '../../runtime/image/build-steps.ts'
import type { ImageService } from '../../runtime/image/contract.ts'
import type { SnapshotService } from '../../runtime/layers/contract.ts'
import type { DirectoryMapping, Remapping } from '../../runtime/userns/index.ts'
import type { CacheDirectories } from './cache-directories.ts'
import type { BuildReporter } from './reporter.ts'
import type { BuildRequest } from './contract.ts'

export interface BuildServices {
  readonly engine: ContainerEngine
  readonly images: BuildImages
  readonly library: ImageService
  readonly snapshots: SnapshotService
  readonly caches: CacheDirectories
}

export interface BuildParts extends BuildServices {
  readonly request: BuildRequest
  readonly reporter: BuildReporter
  readonly signal: AbortSignal
  /** Ids of images that must not be removed during the build. */
  readonly holds: Set<string>
  readonly openUrl: ImageService['openUrl']
  /** Undefined if the commands run with the host's ids. */
  readonly remapping: Remapping | undefined
  /** For the helper that does COPY and ADD. Undefined if this node cannot map layers. */
  readonly sandboxMapping: DirectoryMapping | undefined
}

/** Each of them sees an image's files with other ids. */
export type TreeReader = 'essaimd' | 'container' | 'sandbox'

/** The components that a stage needs from its build. */
export interface StageParts extends BuildParts {
  readonly escape: Escape
  readonly arguments: BuildArguments
  /** Returns the tree that `--from` names. '' means the main context. The tree stays until the build ends. */
  readonly treeOf: (from: string, reader?: TreeReader) => Promise<string>
  /** Returns whether that tree is of an image. Only its files have owners and extended attributes. */
  readonly isImage: (from: string) => boolean
  /** A directory that is removed after the build. */
  readonly scratch: string
  /** Limits the memory that the configs of new images take, in bytes. */
  readonly configs: Allowance
}

export interface BuildRun {
  readonly request: BuildRequest
  readonly reporter: BuildReporter
  readonly signal: AbortSignal
  readonly holds: Set<string>
  /** An empty directory. The caller removes it. */
  readonly scratch: string
}
