/**
 * Responds to nodes that announce a shutdown, and notices when the whole cluster shuts down. The slots and the
 * failovers of volumes read what this loop stores. See docs/design/slots.md.
 */
import type { Node } from '../../../proto/gen/objects.ts'
import { RoundLoop, type Cleanup } from '../loop/round-loop.ts'
import type { ReadView, WriteView } from '../store/index.ts'
import { hasAnnouncedShutdown, isAwaitedByCluster, mayBeRebooting } from '../task-rules/shutdown.ts'
import { isLost } from '../task-rules/task-life.ts'
import type { WithdrawalTracker } from './withdrawal.ts'
import type { LoopComponents } from './service-loop.ts'

/** Timeout for the nodes to change their load balancers. The machine itself waits for five seconds in total. */
const PROGRAMMED_TIMEOUT_MS = 3_000
/** After a shutdown of the cluster, a machine may boot this much later than the managers. It then counts as failed. */
const CLUSTER_START_TIMEOUT_MS = 2 * 60_000
const ROUND_MS = 1_000
/** Below the store's limit of changes. Further nodes wait for the next round. */
const MAX_WITHDRAWALS = 100

interface ShutdownComponents extends Omit<LoopComponents, 'random'> {
  readonly programmed: WithdrawalTracker
  /** See `Dispatcher.silenceMs`. */
  silenceMs(nodeId: string): number
}

interface Announcement {
  readonly storeIndex: number
  /** On the monotonic clock. */
  readonly deadlineMs: number
}

export class ShutdownLoop extends RoundLoop {
  readonly #components: ShutdownComponents
  /** The announcements without a response, by node id. */
  readonly #announcements = new Map<string, Announcement>()
  /** When this leader stops waiting for the nodes in `Cluster.shutdown`, on the monotonic clock. */
  #startDeadlineMs = 0

  constructor(components: ShutdownComponents) {
    super(components, { name: 'shutdowns' })
    this.#components = components
  }

  protected follow(): readonly Cleanup[] {
    const { clock, programmed } = this.#components
    this.#announcements.clear()
    this.#startDeadlineMs = clock.monotonicMs() + CLUSTER_START_TIMEOUT_MS
    this.onChange(({ kind, object }, view) => {
      if (kind === 'node') this.#track(view, object.id)
    }).replay('node')
    return [
      programmed.onChange(() => {
        if (this.#announcements.size > 0) this.wake()
      }),
    ]
  }

  #track(view: ReadView, nodeId: string): void {
    if (!awaitsResponse(view.get('node', nodeId))) this.#announcements.delete(nodeId)
    else if (!this.#announcements.has(nodeId)) {
      const deadlineMs = this.#components.clock.monotonicMs() + PROGRAMMED_TIMEOUT_MS
      this.#announcements.set(nodeId, { storeIndex: view.index, deadlineMs })
      this.wake()
    }
  }

  protected async round(signal: AbortSignal): Promise<void> {
    const { store } = this.#components
    const isClusterShutDown = store.view((view) => view.cluster()?.shutdown !== undefined)
    if (this.#announcements.size === 0 && !isClusterShutDown) return
    await store.update((view) => {
      for (const node of this.#listDue(view).slice(0, MAX_WITHDRAWALS)) this.#respond(view, node)
      this.#followClusterStart(view)
    }, signal)
    this.wakeWithin(ROUND_MS)
  }

  #listDue(view: ReadView): readonly Node[] {
    const { clock, programmed } = this.#components
    const isDue = ({ storeIndex, deadlineMs }: Announcement): boolean =>
      programmed.allProgrammedSince(storeIndex) || clock.monotonicMs() >= deadlineMs
    return [...this.#announcements]
      .filter(([, announcement]) => isDue(announcement))
      .flatMap(([nodeId]) => view.get('node', nodeId) ?? [])
      .filter(awaitsResponse)
  }

  #respond(view: WriteView, node: Node): void {
    const { clock } = this.#components
    const nowMs = clock.wallMs()
    const nodes = [...view.list('node')]
    const endsCluster = node.manager !== undefined && !keepsMajority(nodes)
    const isAlone = !nodes.some((other) => other.id !== node.id && mayBeRebooting(other, nowMs))
    view.update('node', { ...node, withdrawal: { atMs: nowMs, movesTasks: isAlone && !endsCluster } })
    if (!endsCluster) return
    // The nodes that shut down from now on may find no leader to tell.
    const isExpected = (each: Node): boolean =>
      !isLost(each) || mayBeRebooting(each, nowMs) || isAwaitedByCluster(view, each.id)
    const awaited = nodes.filter(isExpected).map(({ id }) => id)
    writeAwaitedNodes(view, awaited)
    this.#startDeadlineMs = clock.monotonicMs() + CLUSTER_START_TIMEOUT_MS
  }

  /** Stops waiting for the nodes that are back, and at the deadline for all. */
  #followClusterStart(view: WriteView): void {
    const awaited = view.cluster()?.shutdown?.awaitedNodeIds
    if (awaited === undefined) return
    // The stored state of a node that had no leader to tell is still READY.
    const isAway = (nodeId: string): boolean =>
      hasAnnouncedShutdown(view.get('node', nodeId)) || this.#components.silenceMs(nodeId) === Infinity
    if (this.#components.clock.monotonicMs() >= this.#startDeadlineMs) writeAwaitedNodes(view, [])
    else if (keepsMajority([...view.list('node')])) writeAwaitedNodes(view, awaited.filter(isAway))
  }
}

function awaitsResponse(node: Node | undefined): boolean {
  return hasAnnouncedShutdown(node) && node?.withdrawal === undefined
}

/** Returns true if more than half of the managers are up, and are not shutting down. */
function keepsMajority(nodes: readonly Node[]): boolean {
  const managers = nodes.filter(({ manager }) => manager !== undefined)
  const staying = managers.filter((node) => !isLost(node) && !hasAnnouncedShutdown(node))
  return staying.length > managers.length / 2
}

function writeAwaitedNodes(view: WriteView, awaitedNodeIds: readonly string[]): void {
  const cluster = view.cluster()
  if (cluster === undefined || cluster.shutdown?.awaitedNodeIds.join() === awaitedNodeIds.join()) return
  view.update('cluster', { ...cluster, shutdown: awaitedNodeIds.length > 0 ? { awaitedNodeIds } : undefined })
}
