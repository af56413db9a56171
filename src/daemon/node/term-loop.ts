/** Runs work in the essaimd of the leader. Work that needs only the store is a loop of the manager (`RoundLoop`). */
import type { Clock } from '../../shared/base/clock.ts'
import type { Faults } from '../../shared/base/faults.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { ReconcileLoop, type ReconcileLoopOptions } from '../../shared/base/reconcile-loop.ts'
import type { SwarmNode } from './swarm.ts'

/** A node that does not lead has nothing to do until that changes. */
const IDLE_MS = 3_600_000

type Swarm = Pick<SwarmNode, 'status' | 'identity' | 'onManagerState'>

/** Has rounds only while this node is the leader. The signal of a round also aborts when that ends. */
export class TermLoop {
  readonly #swarm: Swarm
  readonly #loop: ReconcileLoop
  /** Undefined while another node is the leader. */
  #term: AbortController | undefined

  constructor(
    parts: { readonly clock: Clock; readonly logger: Logger; readonly faults: Faults },
    swarm: Swarm,
    options: Required<ReconcileLoopOptions>,
  ) {
    this.#swarm = swarm
    const pauseMs = (): number => (this.#term ? options.periodMs : IDLE_MS)
    this.#loop = new ReconcileLoop(parts, {
      part: options.part,
      failed: options.failed,
      get periodMs() {
        return pauseMs()
      },
      round: async (stopped) => {
        if (this.#term === undefined) return
        const signal = AbortSignal.any([stopped, this.#term.signal])
        await options.round(signal).catch((error: unknown) => {
          if (!signal.aborted) throw error
        })
      },
    })
  }

  start(): void {
    this.#swarm.onManagerState(() => this.#follow())
    this.#follow()
  }

  kick(): void {
    this.#loop.kick()
  }

  stop(): Promise<void> {
    return this.#loop.stop()
  }

  #follow(): void {
    const { manager, managerState } = this.#swarm.status()
    const isLeader = manager && managerState?.leaderNodeId === (this.#swarm.identity()?.nodeId ?? '')
    if (isLeader === (this.#term !== undefined)) return
    this.#term?.abort(new Error('this manager is no longer the leader'))
    this.#term = isLeader ? new AbortController() : undefined
    this.#loop.kick()
  }
}
