import type { Random } from '../../shared/base/random.ts'
import type { SamplesByNode } from '../placement/index.ts'
import type { WriteView } from '../store/index.ts'

/** A draft of the store in which some nodes are drained, down or about to reboot. */
export interface Scenario {
  readonly draft: WriteView
  readonly nodeIds: readonly string[]
  readonly event: 'drain' | 'failure' | 'reboot'
  /** Why the cluster cannot react at all. */
  readonly obstacle: string | undefined
  readonly samples: SamplesByNode
  readonly nowMs: number
  readonly random: Random
}
