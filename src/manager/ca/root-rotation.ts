/**
 * The leader's loop that completes a rotation of the root. It asks the nodes to renew their certificates, and replaces
 * the old root when all have done so. Its only input is the store, so a new leader can continue it.
 */
import type { Clock } from '../../shared/base/clock.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { Random } from '../../shared/base/random.ts'
import { IssuanceState, type RootCa } from '../../../proto/gen/objects.ts'
import { RoundLoop, type Cleanup } from '../loop/round-loop.ts'
import { updateEach } from '../store/update-each.ts'
import type { LeaderLoop, Store } from '../store/contract.ts'
import { finishedRoot, planRound } from './rotation-round.ts'

/**
 * Minimum time between two checks of all nodes. The renewals of 10,000 nodes arrive within seconds, and each check
 * reads all nodes.
 */
const ROUND_MS = 200
/** Time until the next check if no node has to be asked. */
const IDLE_MS = 5_000

export interface RootRotationComponents {
  readonly store: Store
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
}

export function createRootRotation(components: RootRotationComponents): LeaderLoop {
  return new RootRotationLoop(components)
}

class RootRotationLoop extends RoundLoop {
  readonly #components: RootRotationComponents
  /** When each node was asked in the rotation to `#target`. At most one entry per node. */
  readonly #askedAtMs = new Map<string, number>()
  #target = ''

  constructor(components: RootRotationComponents) {
    super(components, { name: 'root-rotation', retryMs: IDLE_MS })
    this.#components = components
  }

  protected follow(): readonly Cleanup[] {
    this.#target = ''
    this.onChange(({ kind }) => {
      if ((kind === 'cluster' || kind === 'node') && this.#rotation()) this.wakeWithin(ROUND_MS)
    })
    return [() => this.#askedAtMs.clear()]
  }

  #rotation(): RootCa['rotation'] {
    return this.#components.store.view((view) => view.cluster()?.rootCa?.rotation)
  }

  protected async round(signal: AbortSignal): Promise<void> {
    const { store, clock, logger } = this.#components
    const rotation = this.#rotation()
    if (!rotation) return
    if (rotation.certificatePem !== this.#target) {
      this.#target = rotation.certificatePem
      this.#askedAtMs.clear()
      logger.info({}, 'root CA rotation started')
    }
    const nowMs = clock.monotonicMs()
    const { ask, converged } = store.view((view) => planRound(rotation, view.list('node'), this.#askedAtMs, nowMs))
    if (converged) {
      await this.#finish(rotation.certificatePem, signal)
      this.wakeWithin(ROUND_MS)
      return
    }
    for (const nodeId of ask) this.#askedAtMs.set(nodeId, nowMs)
    await updateEach(
      store,
      ask,
      (view, nodeId) => {
        const node = view.get('node', nodeId)
        if (!node?.certificate || node.certificate.state === IssuanceState.ROTATE) return
        view.update('node', { ...node, certificate: { ...node.certificate, state: IssuanceState.ROTATE } })
      },
      signal,
    )
    this.wakeWithin(ask.length > 0 ? ROUND_MS : IDLE_MS)
  }

  async #finish(nextPem: string, signal: AbortSignal): Promise<void> {
    const { store, clock, random, logger } = this.#components
    const finished = await store.update((view) => {
      const cluster = view.cluster()
      // Checked again, because a node may have joined since the round was planned.
      const rootCa =
        cluster && finishedRoot(cluster, nextPem, [...view.list('node')], { random, nowMs: clock.wallMs() })
      if (!rootCa) return false
      view.update('cluster', { ...cluster, rootCa })
      return true
    }, signal)
    if (finished) logger.info({}, 'root CA rotation completed; all nodes have new certificates')
  }
}
