import type { Random } from '../../shared/base/random.ts'
import type { SamplesByNode } from '../placement/index.ts'
import type { WriteView } from '../store/index.ts'

/** A draft of the store in which one node is drained or down. */
export interface Scenario {
  readonly draft: WriteView
  readonly nodeId: string
  /** False for a drain. */
  readonly fails: boolean
  /** Why the cluster cannot react at all. */
  readonly obstacle: string | undefined
  readonly samples: SamplesByNode
  readonly nowMs: number
  readonly random: Random
}
