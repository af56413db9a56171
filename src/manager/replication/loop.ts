/** Grants the leases of replicated volumes, places their replicas, and starts takeovers. */
import { NodeState, Replication, type Volume } from '../../../proto/gen/objects.ts'
import type { Renewal, RenewRequest, RenewResponse } from '../../../proto/gen/replication.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { unavailable } from '../../shared/base/errors.ts'
import { newClusterObjectId } from '../../shared/base/ids.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { Random } from '../../shared/base/random.ts'
import {
  Arbiter,
  type Group,
  type Review,
  type VolumeObservation,
  listReceivers,
} from '../../shared/replication/index.ts'
import type { RaftNode } from '../raft/contract.ts'
import { RoundLoop, type Cleanup } from '../round-loop.ts'
import { volumeKeys, type Commit, type ReadView, type Store, type WriteView } from '../store/index.ts'
import { abortOperation, startOperation } from '../volumes/operations.ts'
import { createUserFinder, describeNodes, findGroups, isReplicated, toGroup, type ReviewContext } from './groups.ts'
import { ReplicaNeeds } from './needs.ts'

/** While an owner is silent, its volumes are reviewed at this interval. Otherwise its renewals cause the reviews. */
const SILENT_ROUND_MS = 500

export interface ReplicationLoopComponents {
  readonly store: Store
  readonly raft: Pick<RaftNode, 'status' | 'readIndex'>
  /** The machine's clock. The store's clock may stand still or jump, which leases must not. */
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
  /** See `RaftSettings`. */
  readonly recoveredAtMs: number
  /** Returns a ticket with which the node can fetch an image from other nodes. */
  issueTicket(nodeId: string, digest: string): string
}

/** The state that a leader keeps for one term. */
interface Reign {
  readonly term: number
  readonly arbiter: Arbiter
  readonly needs: ReplicaNeeds
}

export class ReplicationLoop extends RoundLoop {
  readonly #components: ReplicationLoopComponents
  /** Undefined while this manager is not the leader. */
  #reign: Reign | undefined
  /** When this leader saw each node go down. */
  readonly #downSinceMs = new Map<string, number>()
  /** The volumes that are replicated, or still have a replication record. */
  readonly #volumeIds = new Set<string>()

  constructor(components: ReplicationLoopComponents) {
    super(components, { name: 'replication' })
    this.#components = components
  }

  protected override follow(): readonly Cleanup[] {
    const { store, raft, clock, recoveredAtMs, issueTicket } = this.#components
    const arbiter = new Arbiter(clock.monotonicMs(), recoveredAtMs)
    this.#reign = { term: raft.status().term, arbiter, needs: new ReplicaNeeds(issueTicket) }
    this.#downSinceMs.clear()
    this.#volumeIds.clear()
    store.view((view) => {
      for (const { id } of view.list('node')) this.#noteNode(view, id)
      for (const { id } of view.list('volume')) this.#noteVolume(view, id)
    })
    return [store.onCommit((commit) => this.#noteCommit(commit)), () => (this.#reign = undefined)]
  }

  #noteCommit({ changes }: Commit): void {
    this.#components.store.view((view) => {
      for (const { kind, object } of changes) {
        if (kind === 'node') this.#noteNode(view, object.id)
        if (kind === 'volume') this.#noteVolume(view, object.id)
        if (this.#volumeIds.has(object.id) || (kind === 'node' && this.#volumeIds.size > 0)) this.wake()
      }
    })
  }

  #noteNode(view: ReadView, nodeId: string): void {
    if (view.get('node', nodeId)?.status?.state !== NodeState.DOWN) this.#downSinceMs.delete(nodeId)
    else if (!this.#downSinceMs.has(nodeId)) this.#downSinceMs.set(nodeId, this.#components.clock.monotonicMs())
  }

  #noteVolume(view: ReadView, volumeId: string): void {
    const volume = view.get('volume', volumeId)
    if (volume?.replication?.ownerId || isReplicated(volume)) this.#volumeIds.add(volumeId)
    else if (this.#volumeIds.delete(volumeId)) this.#reign?.arbiter.forget(volumeId)
  }

  protected override async round(signal: AbortSignal): Promise<void> {
    const { store } = this.#components
    const volumes = store.view((view) => [...this.#volumeIds].flatMap((id) => view.get('volume', id) ?? []))
    const retired = volumes.filter((volume) => !isReplicated(volume))
    await Promise.all([
      this.#review(volumes, signal),
      ...retired.map(({ id }) => store.update((view) => retireRecord(view, id), signal)),
    ])
  }

  /**
   * Handles `Leases.Renew`. `Arbiter` requires this order of steps.
   *
   * @throws unavailable `not-leader`
   */
  async renew(nodeId: string, request: RenewRequest, signal: AbortSignal): Promise<RenewResponse> {
    const { store, raft, clock, recoveredAtMs } = this.#components
    const reign = this.#need()
    const findVolumes = (): readonly Volume[] =>
      store.view((view) => view.byName('volume', volumeKeys.node(nodeId))).filter(isReplicated)
    const find = (id: string): Volume | undefined => store.view((view) => view.get('volume', id))
    const requestedLeases = reign.arbiter.hear(nodeId, request, (id) => findRecord(find(id)), clock.monotonicMs())
    reign.needs.hear(nodeId, request.needs)
    await this.#review(findVolumes(), signal)
    await raft.readIndex(signal)
    // `readIndex` also succeeds on a follower. The new leader would know nothing of this lease.
    const { role, term } = raft.status()
    if (role !== 'leader' || term !== reign.term) throw notLeader()
    const renewals = findVolumes().flatMap((volume): Renewal[] => {
      const record = findRecord(volume)
      if (record === undefined || !takesPart(record, nodeId)) return []
      const leaseMs = reign.arbiter.grant(requestedLeases, volume.id, record)
      const { id: volumeId, name, dataId, generation } = volume
      return [{ volumeId, record, leaseMs, name, dataId, generation }]
    })
    const copied = findVolumes().filter(({ replication }) => replication && listReceivers(replication).includes(nodeId))
    const needs = store.view((view) => reign.needs.listFor(view, nodeId, copied))
    return { renewals, ...findObsoleteHoldings(request.held, find, nodeId, recoveredAtMs), recoveredAtMs, needs }
  }

  /**
   * Returns the group of a replicated volume, with this leader's observations.
   *
   * @throws unavailable `not-leader`
   */
  inspect(
    view: ReadView,
    volume: Volume,
  ): { readonly group: Group; readonly observations: readonly VolumeObservation[] } | undefined {
    const around = this.#survey(view)
    const volumeIds = findGroups(view, volume.nodeId, around.findUsers).find((ids) => ids.includes(volume.id)) ?? []
    const group = toGroup(view, volumeIds, around)
    return (
      group && {
        group,
        observations: this.#need().arbiter.listObservations(group, this.#components.clock.monotonicMs()),
      }
    )
  }

  /** Returns how far each replica is behind, by node id. Empty unless this manager is the leader. */
  readLagsMs(volume: Volume): Readonly<Record<string, number>> {
    const record = findRecord(volume)
    return (record && this.#reign?.arbiter.readLagsMs(volume.id, record, this.#components.clock.monotonicMs())) ?? {}
  }

  #need(): Reign {
    if (this.#reign === undefined) throw notLeader()
    return this.#reign
  }

  #survey(view: ReadView): ReviewContext {
    const { clock, raft, store } = this.#components
    const nowMs = clock.monotonicMs()
    const nodes = describeNodes(view, (nodeId) => {
      const sinceMs = this.#downSinceMs.get(nodeId)
      return sinceMs === undefined ? undefined : nowMs - sinceMs
    })
    const voters = raft.status().members.flatMap(({ voter, nodeId }) => (voter ? [nodeId] : []))
    return { nodes, voters, wallMs: store.clock.wallMs(), needs: this.#need().needs, findUsers: createUserFinder(view) }
  }

  /** Reviews all groups of these volumes' owners. Only those that change get a transaction. */
  async #review(volumes: readonly Volume[], signal: AbortSignal): Promise<void> {
    if (volumes.length === 0) return
    const { store, clock } = this.#components
    const { arbiter } = this.#need()
    const changing = store.view((view) => {
      const around = this.#survey(view)
      const ownerIds = new Set(volumes.map(({ nodeId }) => nodeId))
      const groups = [...ownerIds].flatMap((ownerId) => findGroups(view, ownerId, around.findUsers))
      return groups.filter((volumeIds) => {
        const group = toGroup(view, volumeIds, around)
        if (group === undefined) return false
        const { records, start, dueInMs } = arbiter.review(group, clock.monotonicMs())
        this.wakeWithin(Math.max(dueInMs, SILENT_ROUND_MS))
        return records.size > 0 || start !== undefined
      })
    })
    const write = (view: WriteView, volumeIds: readonly string[]): void => {
      const group = toGroup(view, volumeIds, this.#survey(view))
      if (group !== undefined && this.#reign?.arbiter === arbiter)
        this.#apply(view, group, arbiter.review(group, clock.monotonicMs()))
    }
    await Promise.all(changing.map((volumeIds) => store.update((view) => write(view, volumeIds), signal)))
  }

  #apply(view: WriteView, group: Group, { records, start }: Review): void {
    const { store, random, logger } = this.#components
    const read = (): readonly Volume[] => group.volumes.flatMap(({ id }) => view.get('volume', id) ?? [])
    const nowMs = store.clock.wallMs()
    if (start !== undefined && (group.hasFailed(start.nodeId) || !read().every(mayStartTakeover))) return
    for (const volume of read()) {
      const replication = records.get(volume.id)
      if (replication !== undefined) view.update('volume', { ...volume, replication })
    }
    if (start === undefined) return
    for (const operationId of new Set(read().flatMap(({ operation }) => operation?.id ?? [])))
      abortOperation(view, operationId, 'the node of the volume is lost', nowMs)
    const id = newClusterObjectId(random)
    const time = new Date(nowMs).toISOString().slice(0, 19).replace(/[-:]/g, '').replace('T', '-')
    for (const [index, volume] of read().entries()) {
      const value = start.takeovers[index]
      if (value === undefined) continue
      const keepAs = (): string => (value.mostLostMs === 0 ? '' : `${volume.name.slice(0, 200)}.lost-${time}`)
      startOperation(view, [volume], {
        id,
        nodeId: start.nodeId,
        kind: { $case: 'takeover', value },
        fenced: true,
        keepAs,
      })
      logger.warn({ volume: volume.name, outcome: value.message }, 'a replica takes over a volume')
    }
  }
}

const notLeader = (): Error => unavailable('not-leader', 'this manager is no longer the leader')

/** Returns undefined from the commit of an operation until the record has followed it. */
function findRecord(volume: Volume | undefined): Replication | undefined {
  const record = isReplicated(volume) ? volume?.replication : undefined
  return record?.epoch === volume?.epoch && record?.ownerId === volume?.nodeId ? record : undefined
}

/** Returns the volumes that a node holds and should not. See `RenewResponse`. */
export function findObsoleteHoldings(
  held: readonly string[],
  find: (id: string) => Volume | undefined,
  nodeId: string,
  recoveredAtMs: number,
): Pick<RenewResponse, 'dropped' | 'unknown'> {
  const dropped = held.filter((id) => {
    const record = findRecord(find(id))
    return record ? record.recoveredAtMs === recoveredAtMs && !takesPart(record, nodeId) : find(id)?.removing
  })
  // A recovered store may be from before the volume was created or became replicated. Only the node can tell.
  return { dropped, unknown: held.filter((id) => !isReplicated(find(id)) && !find(id)?.removing) }
}

function takesPart({ ownerId, copies }: Replication, nodeId: string): boolean {
  return ownerId === nodeId || copies.some((replica) => replica.nodeId === nodeId)
}

/** A takeover replaces a move and a conversion, which need the owner. A restore does not need it, and goes on. */
function mayStartTakeover({ operation }: Volume): boolean {
  return operation === undefined || operation.kind?.$case === 'move' || operation.kind?.$case === 'convert'
}

/** Only the version is kept. Nodes would ignore a record that starts again at 1. */
function retireRecord(view: WriteView, volumeId: string): void {
  const volume = view.get('volume', volumeId)
  if (!volume?.replication?.ownerId || isReplicated(volume)) return
  view.update('volume', { ...volume, replication: Replication.fromPartial({ version: volume.replication.version }) })
}
