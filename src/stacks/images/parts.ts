/** The components of the node, with the stores that this folder adds. */
import type { FileStore } from '../file-trees/index.ts'
import type { ImageComponents } from './contract.ts'
import type { ProjectTrees } from './files.ts'
import type { BuildLogs } from './logs.ts'

export interface ImageParts extends ImageComponents {
  readonly store: FileStore
  readonly logs: BuildLogs
  readonly trees: ProjectTrees
}
