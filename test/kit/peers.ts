/** Real peer layers on the loopback interface, with the certificates of one cluster. No manager or agent runs. */
import { systemClock } from '../../src/shared/base/clock.ts'
import { systemRandom } from '../../src/shared/base/ids.ts'
import { silentLogger, type Logger } from '../../src/shared/base/logger.ts'
import { createRoot, type RootMaterial } from '../../src/manager/ca/authority.ts'
import type { NodeRoleName } from '../../src/shared/peer/identity.ts'
import { PeerLayer, type NodeContact, type Membership, type OwnNode } from '../../src/shared/peer/index.ts'
import { createFaults } from './basics.ts'
import { issueFor } from './node-certificates.ts'

const HOUR_MS = 3_600_000

export class TestPeers {
  /** The cluster's store. Change it, and then call `announce`. */
  readonly store = new Map<string, NodeContact & { readonly role: NodeRoleName; readonly isDown: boolean }>()
  /** Makes the list of nodes hang. */
  isLeaderSilent = false
  #skippedMs = 0
  readonly #clock = { ...systemClock(), monotonicMs: () => performance.now() + this.#skippedMs }
  readonly #clusterId: string
  readonly #root: Promise<RootMaterial>
  readonly #nodes = new Map<string, { readonly layer: PeerLayer; readonly own: OwnNode }>()

  /** @param root the root CA of another `TestPeers`, to make a second cluster with the same CA */
  constructor(clusterId = 'cluster', root?: Promise<RootMaterial>) {
    this.#clusterId = clusterId
    this.#root = root ?? createRoot({ random: systemRandom }, Date.now())
  }

  get root(): Promise<RootMaterial> {
    return this.#root
  }

  /** Starts a node. As in a real cluster, a worker knows only the managers without asking. */
  async add(
    nodeId: string,
    role: NodeRoleName,
    { port = 0, logger = silentLogger }: { port?: number; logger?: Logger } = {},
  ): Promise<PeerLayer> {
    const subject = { nodeId, role, clusterId: this.#clusterId }
    const life = { fromMs: Date.now() - 2 * HOUR_MS, toMs: Date.now() + HOUR_MS }
    const credentials = await issueFor(await this.#root, subject, life)
    const own = { ...subject, credentials, advertiseAddress: '127.0.0.1', managers: [] }
    const layer = new PeerLayer(
      { clock: this.#clock, logger, faults: createFaults(), membership: this.#membership, hasAddress: () => true },
      { port },
    )
    await layer.become(own)
    this.#nodes.set(nodeId, { layer, own })
    this.store.set(nodeId, { nodeId, role, hostname: `host-${nodeId}`, peerAddress: layer.address, isDown: false })
    await this.announce()
    return layer
  }

  identity(nodeId: string): OwnNode {
    const managers = [...this.store.values()].filter(({ role }) => role === 'manager')
    return { ...this.#nodes.get(nodeId)!.own, managers }
  }

  /** Changes a node in the store, or removes it. Its certificate stays the same. */
  async change(
    nodeId: string,
    change: Partial<{ role: NodeRoleName; peerAddress: string; isDown: boolean }> | 'removed',
  ): Promise<void> {
    if (change === 'removed') this.store.delete(nodeId)
    else this.store.set(nodeId, { ...this.store.get(nodeId)!, ...change })
    await this.announce()
  }

  /** Tells all running nodes who the managers are, and makes what they have looked up out of date. */
  async announce(): Promise<void> {
    this.#skippedMs += HOUR_MS
    for (const [nodeId, { layer }] of this.#nodes) if (layer.address !== '') await layer.become(this.identity(nodeId))
  }

  async stop(): Promise<void> {
    for (const { layer } of this.#nodes.values()) await layer.stop()
  }

  readonly #membership: Membership = {
    assigned: (nodeId) => [this.store.get(nodeId)].find((node) => node?.role === 'manager'),
    find: async (nodeId) => this.store.get(nodeId),
    list: () => (this.isLeaderSilent ? new Promise(() => undefined) : Promise.resolve([...this.store.values()])),
  }
}
