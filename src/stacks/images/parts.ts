/** The components of the node, with the stores that this directory adds. */
import type { FileStore } from '../file-trees/index.ts'
import type { ImageComponents } from './contract.ts'
import type { ProjectTrees } from './files.ts'
import type { BuildLogs } from './logs.ts'
import type { PossessionProofs } from './possession.ts'

export interface ImageParts extends ImageComponents {
  readonly store: FileStore
  readonly logs: BuildLogs
  readonly proofs: PossessionProofs
  readonly trees: ProjectTrees
}
