/** Takes the snapshots of one group of volumes during one epoch, and sends them to the replicas. */
import pLimit from 'p-limit'
import { EssaimError, hasCode, internalError, unavailable } from '../../shared/base/errors.ts'
import { newLocalId } from '../../shared/base/ids.ts'
import { KeyedQueue, SerialQueue } from '../../shared/base/lifecycle.ts'
import { readAtMost } from '../../shared/base/streams.ts'
import { toSafeText } from '../../shared/base/safe-text.ts'
import { parseMessage } from '../../shared/peer/calls/index.ts'
import type { LiveVolume } from '../../runtime/volume/index.ts'
import { readSubvolume } from './btrfs.ts'
import { takeTogether } from './capture.ts'
import type { ReplicationComponents } from './contract.ts'
import type { HeldVolume, Holdings } from './holdings.ts'
import type { Leases } from './leases.ts'
import { usedSpace } from '../../runtime/volume/changed-files.ts'
import { RECEIPT, type SnapshotOffer } from '../../shared/peer/calls/replication.ts'
import type { Pool } from './pool.ts'
import * as protocol from '../../shared/replication/index.ts'
import { STALL_LIMIT_MS } from './receiver.ts'
import type { SnapshotStore } from './snapshot-store.ts'

const LONGEST_RECEIPT_BYTES = 4_096

/**
 * Creates the concurrency limits that all groups of the node share. Full transfers have a separate limit, so that they
 * do not delay incremental transfers.
 */
export function createLimits() {
  return { captures: pLimit(4), differences: pLimit(8), fullCopies: pLimit(2) }
}

export interface SenderParts {
  readonly holdings: Holdings
  readonly pool: Pool
  readonly snapshots: SnapshotStore
  readonly leases: Leases
  readonly limits: ReturnType<typeof createLimits>
  /** Called when a replica has caught up, so that the leader can be told. */
  caughtUp(): void
}

/** A group snapshot: one snapshot of each volume, taken at the same instant, in the order of the group's volumes. */
export interface Moment {
  readonly names: readonly string[]
  /** The last time at which the volumes were known to be identical to these snapshots. */
  equalAtMs: number
}

export class GroupSender {
  readonly volumes: readonly HeldVolume[]
  readonly #components: ReplicationComponents
  readonly #parts: SenderParts
  readonly #epochs: readonly number[]
  readonly #stopping = new AbortController()
  readonly #captures = new SerialQueue()
  readonly #sends = new KeyedQueue()
  /**
   * The snapshots that must not be pruned. A node id maps to the snapshots that this replica may have. A group snapshot
   * is a key while it is being transferred.
   */
  readonly #held = new Map<string | Moment, readonly string[]>()
  /** The nodes whose replicas failed to apply an incremental transfer. */
  readonly #needFullCopy = new Set<string>()
  readonly #busy = new Set<string>()
  #moment: Moment | undefined

  constructor(components: ReplicationComponents, parts: SenderParts, volumes: readonly HeldVolume[]) {
    this.#components = components
    this.#parts = parts
    this.volumes = volumes
    this.#epochs = volumes.map(({ member }) => member.record.epoch)
    const existing = volumes.flatMap(({ id }) => parts.snapshots.list(id))
    for (const nodeId of this.replicas) this.#held.set(nodeId, existing)
  }

  /** The ids of the nodes that receive all volumes of the group. */
  get replicas(): readonly string[] {
    const [first, ...others] = this.volumes.map(({ member }) => protocol.listReceivers(member.record))
    return first?.filter((nodeId) => others.every((nodeIds) => nodeIds.includes(nodeId))) ?? []
  }

  /** Aborts the transfers, and resolves when no snapshot is being taken. */
  stop(): Promise<void> {
    this.#stopping.abort(unavailable('group-changed', 'the volume has another owner or other users now'))
    return this.#captures.run(() => Promise.resolve())
  }

  isBusyWith(nodeId: string): boolean {
    return this.#busy.has(nodeId)
  }

  /**
   * Returns snapshots that contain all writes made before `syncedAtMs`. Reuses the last snapshots if nothing has
   * changed.
   *
   * @param syncedAtMs the time at which the last sync of the pool started
   * @throws unavailable `group-changed`, `volume-not-here`; failed-precondition `nested-subvolume`
   */
  capture(syncedAtMs: number): Promise<Moment> {
    return this.#captures.run(async () => {
      this.#stopping.signal.throwIfAborted()
      const data = this.#findData()
      const moment =
        this.#findUnchanged(data, syncedAtMs) ?? (await this.#parts.limits.captures(() => this.#take(data)))
      this.#moment = moment
      for (const [index, { member }] of this.volumes.entries())
        member.markUnchanged(moment.names[index] ?? '', moment.equalAtMs)
      return moment
    })
  }

  #findData(): readonly LiveVolume[] {
    return this.volumes.map((holding, index) => {
      const live = this.#parts.holdings.findData(holding)
      if (live !== undefined && holding.member.record.epoch === this.#epochs[index]) return live
      throw unavailable('volume-not-here', `this node does not have the data of volume ${holding.name} yet`)
    })
  }

  #findUnchanged(data: readonly LiveVolume[], syncedAtMs: number): Moment | undefined {
    const { snapshots } = this.#parts
    const names = this.#moment?.names ?? protocol.findCommonMoment(this.volumes.map(({ id }) => snapshots.list(id)))
    const isUnchanged = (name: string, index: number): boolean => {
      // Never reuse a snapshot of an earlier epoch. When a user accepts older data, the subvolume stays the same, but
      // its snapshots must sort after the replicas' snapshots.
      if (protocol.parseSnapshotName(name).epoch !== this.#epochs[index]) return false
      const live = readSubvolume(data[index]?.path ?? '')
      const snapshot = readSubvolume(snapshots.path(this.volumes[index]?.id ?? '', name))
      return snapshot.parentUuid === live.uuid && snapshot.changedIn === live.changedIn
    }
    if (names?.every(isUnchanged) !== true) return undefined
    const moment = this.#moment ?? { names, equalAtMs: syncedAtMs }
    moment.equalAtMs = Math.max(moment.equalAtMs, syncedAtMs)
    return moment
  }

  async #take(data: readonly LiveVolume[]): Promise<Moment> {
    const { snapshots } = this.#parts
    const moment = newLocalId().slice(0, 16)
    const taken = this.volumes.map(({ id, member }, index) => ({
      id,
      name: protocol.nameNextSnapshot(
        snapshots.list(id),
        this.#epochs[index] ?? 0,
        moment,
        member.record.recoveredAtMs,
      ),
    }))
    for (const { id } of taken) await snapshots.prepare(id)
    const equalAtMs = this.#components.clock.monotonicMs()
    await takeTogether(this.#components, data, ({ path }, index) =>
      snapshots.take(taken[index]?.id ?? '', taken[index]?.name ?? '', path),
    )
    for (const { id, name } of taken) await snapshots.mark(id, name)
    return { names: taken.map(({ name }) => name), equalAtMs }
  }

  /** Deletes the snapshots that no replica needs as the parent of an incremental transfer. */
  prune(): Promise<void> {
    return this.#captures.run(async () => {
      const { replicas } = this
      for (const key of this.#held.keys())
        if (typeof key === 'string' && !replicas.includes(key)) this.#held.delete(key)
      const held = [...this.#held.values(), this.#moment?.names ?? []].flat()
      if (this.#stopping.signal.aborted) return
      for (const { id } of this.volumes)
        await this.#parts.snapshots.delete(id, protocol.planOwnerPruning(this.#parts.snapshots.list(id), held))
    })
  }

  /** Returns true if the node's replica is known to have the group snapshot. */
  hasSent(nodeId: string, { names }: Moment): boolean {
    return this.volumes.every(({ member }, index) => member.snapshotOn(nodeId) === names[index])
  }

  /**
   * Sends the latest group snapshot to a replica, after any running transfer to that replica. Resolves with the group
   * snapshot once it is on the replica's disk.
   *
   * @throws unavailable `copy-not-ready`, `node-unreachable`, `group-changed`, `volume-not-here`; internal
   *   `copy-failed`, `no-snapshot`, `program-failed`
   */
  send(nodeId: string): Promise<Moment> {
    this.#busy.add(nodeId)
    return this.#sends.run(nodeId, async () => {
      // Wait for any running `prune`, which does not know about this transfer and could delete its snapshots.
      const moment = await this.#captures.run(async () => {
        if (this.#moment === undefined) throw internalError('no-snapshot', 'no snapshot was taken')
        const sent = { ...this.#moment }
        this.#held.set(sent, sent.names)
        return sent
      })
      this.#busy.add(nodeId)
      try {
        if (!this.hasSent(nodeId, moment)) await this.#sendMoment(nodeId, moment)
        return moment
      } finally {
        this.#held.delete(moment)
        this.#busy.delete(nodeId)
      }
    })
  }

  async #sendMoment(nodeId: string, moment: Moment): Promise<void> {
    const { leases, snapshots } = this.#parts
    const responses = await leases.askReplica(nodeId, this.volumes)
    const theirs = this.volumes.map((_, index) => responses[index]?.snapshots)
    if (theirs.includes(undefined)) throw unavailable('copy-not-ready', 'the node does not expect this volume yet')
    const common = this.volumes.flatMap(({ id }, index) =>
      snapshots.list(id).filter((name) => theirs[index]?.includes(name)),
    )
    this.#held.set(nodeId, [...common, ...moment.names])
    const data = this.#findData()
    for (const [index, { id }] of this.volumes.entries()) {
      const ancestors = this.#needFullCopy.has(nodeId) ? [] : this.#listAncestors(id, data[index]?.path ?? '', common)
      const transfer = protocol.planTransfer(moment.names[index] ?? '', ancestors, theirs[index] ?? [])
      if (transfer !== undefined) await this.#transfer(nodeId, id, transfer)
    }
    this.#stopping.signal.throwIfAborted()
    // This throws if the owner or the epoch has changed during the transfers.
    this.#findData()
    this.#needFullCopy.delete(nodeId)
    this.#held.set(nodeId, moment.names)
    for (const [index, { member }] of this.volumes.entries())
      member.markSent(nodeId, moment.names[index] ?? '', moment.equalAtMs)
    await leases.askReplica(nodeId, this.volumes)
    const isKnown = this.volumes[0]?.member.record.copies.some(
      (replica) => replica.nodeId === nodeId && replica.current,
    )
    if (isKnown !== true) this.#parts.caughtUp()
  }

  /**
   * Returns the candidates that can be the parent of an incremental transfer: snapshots of the live subvolume, and the
   * snapshot from which it was created. Snapshots from before a restore are unrelated to the live data.
   */
  #listAncestors(volumeId: string, dataPath: string, candidates: readonly string[]): readonly string[] {
    const { snapshots } = this.#parts
    const live = readSubvolume(dataPath)
    return snapshots
      .list(volumeId)
      .filter((name) => candidates.includes(name))
      .filter((name) => {
        const { uuid, parentUuid } = readSubvolume(snapshots.path(volumeId, name))
        return parentUuid === live.uuid || uuid === live.parentUuid
      })
  }

  async #transfer(nodeId: string, volumeId: string, transfer: protocol.Transfer): Promise<void> {
    const { differences, fullCopies } = this.#parts.limits
    try {
      await (transfer.parent === undefined ? fullCopies : differences)(() => this.#stream(nodeId, volumeId, transfer))
    } catch (error) {
      // Fall back to a full transfer. The replica keeps its old snapshots until the full snapshot has arrived.
      if (hasCode(error, 'copy-failed') && error.facts['code'] === 'program-failed') this.#needFullCopy.add(nodeId)
      throw error
    }
  }

  async #stream(nodeId: string, volumeId: string, transfer: protocol.Transfer): Promise<void> {
    const ended = new AbortController()
    const signal = AbortSignal.any([this.#stopping.signal, ended.signal])
    const { snapshot, parent } = transfer
    const bytes = parent === undefined ? await usedSpace(this.#parts.snapshots.path(volumeId, snapshot), signal) : 0
    const offer: SnapshotOffer = { volumeId, snapshot, bytes }
    const socket = await this.#components.peers.stream(nodeId, 'replication.receive', offer, { signal })
    try {
      socket.setTimeout(STALL_LIMIT_MS, () => socket.destroy())
      const sender = this.#parts.snapshots.send(volumeId, transfer, signal)
      sender.data.pipe(socket)
      const receipt = readAtMost(socket, LONGEST_RECEIPT_BYTES).then(String)
      const response: unknown = JSON.parse(await Promise.race([receipt, sender.ended.then(() => receipt)]))
      const { error, code = '' } = parseMessage(RECEIPT, response, 'bad-reply', 'receipt')
      if (error !== '') throw internalError('copy-failed', toSafeText(error), { facts: { code } })
    } catch (error) {
      if (error instanceof EssaimError) throw error
      throw unavailable('node-unreachable', 'the connection to the replica broke during a transfer', { cause: error })
    } finally {
      ended.abort()
      socket.destroy()
    }
  }
}
