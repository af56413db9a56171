/** The context that the helper gives each job, besides its request. */
import type { Readable } from 'node:stream'
import type { NodeMaker } from '../tree/index.ts'

export interface JobParts {
  /** An uncompressed archive. */
  readonly upload: Readable
  readonly makeNode: NodeMaker
}
