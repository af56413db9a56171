/** Handles the requests that volume owners send to the replicas on this node. */
import type { Socket } from 'node:net'
import { finished } from 'node:stream/promises'
import {
  failedPrecondition,
  messageOf,
  permissionDenied,
  resourceExhausted,
  EssaimError,
} from '../../shared/base/errors.ts'
import { KeyedQueue, whenSettled } from '../../shared/base/lifecycle.ts'
import type { StreamContext, RequestOf } from '../../shared/peer/index.ts'
import type { ReplicationComponents } from './contract.ts'
import { toFaultObject, type HeldVolume, type Holdings } from './holdings.ts'
import type { PromiseGiven, Receipt, SnapshotOffer } from '../../shared/peer/calls/replication.ts'
import type { Pool } from './pool.ts'
import { parseSnapshotName, planReplicaPruning } from '../../shared/replication/index.ts'
import type { SnapshotStore } from './snapshot-store.ts'

/** The idle timeout of a transfer. It is long because `btrfs send` writes nothing while it compares large trees. */
export const STALL_LIMIT_MS = 10 * 60_000
/** The maximum number of snapshots that a replica keeps, even if the owner never confirms any of them. */
const MOST_SNAPSHOTS = 16
const POOL_IS_FULL = 'the pool of replicated volumes is full'

export interface ReceiverParts {
  readonly holdings: Holdings
  readonly pool: Pool
  readonly snapshots: SnapshotStore
  /** Grows the pool for all volumes of the node. */
  provideSpace(): Promise<void>
}

export class Receiver {
  readonly #components: ReplicationComponents
  readonly #parts: ReceiverParts
  readonly #changes = new KeyedQueue()
  /** The running transfers, by volume id. */
  readonly #transfers = new Map<string, AbortController>()

  constructor(components: ReplicationComponents, parts: ReceiverParts) {
    this.#components = components
    this.#parts = parts
  }

  /**
   * Handles `replication.promise`, in which an owner asks this node not to take over its volumes for a time. Returns
   * null for each volume whose request is rejected.
   */
  async promise(
    requests: RequestOf<'replication.promise'>,
    senderId: string,
  ): Promise<readonly (PromiseGiven | null)[]> {
    const { holdings, snapshots } = this.#parts
    const nowMs = this.#components.clock.monotonicMs()
    const prepare = (request: RequestOf<'replication.promise'>[number]) => {
      const { volumeId } = request
      const member = holdings.get(volumeId)?.member
      if (member?.accepts(senderId, request.epoch, nowMs) !== true) return undefined
      const reply = member.promise(senderId, request, snapshots.list(volumeId), nowMs)
      const old = planReplicaPruning(snapshots.list(volumeId), request.snapshot)
      if (old.length > 0) this.#inBackground(volumeId, () => snapshots.delete(volumeId, old))
      return () => ({ ...reply(), snapshots: snapshots.list(volumeId).filter((name) => !old.includes(name)) })
    }
    // A bug costs only its volume the promise. The owner asks again with each renewal.
    const attempt = <T>(id: string, work: () => T): T | undefined =>
      this.#components.faults.attemptForPeer({ part: 'promise of a replica', object: toFaultObject({ id }) }, work)
    const replies = requests.map((request) => attempt(request.volumeId, () => prepare(request)))
    await holdings.save()
    return requests.map(({ volumeId }, index) => {
      const reply = replies[index]
      return (reply && attempt(volumeId, reply)) ?? null
    })
  }

  /**
   * Handles `replication.receive`: stores a snapshot from the owner, and responds with a receipt that reports any
   * error.
   *
   * @throws permission-denied `not-the-owner`
   */
  async receive(offer: SnapshotOffer, context: StreamContext): Promise<void> {
    const { volumeId, snapshot } = offer
    const holding = this.#admit(volumeId, snapshot, context.caller.nodeId)
    // The owner sends one snapshot at a time, so it has abandoned any earlier transfer.
    this.#transfers.get(volumeId)?.abort(new Error('the owner has started another transfer'))
    const transfer = new AbortController()
    this.#transfers.set(volumeId, transfer)
    const socket = context.accept().setTimeout(STALL_LIMIT_MS, () => socket.destroy())
    const signal = AbortSignal.any([transfer.signal, context.signal])
    let receipt: Receipt = { error: '' }
    try {
      await this.#changes.run(volumeId, () => this.#store(offer, context.caller.nodeId, socket, signal))
    } catch (error) {
      receipt = { error: messageOf(error), code: error instanceof EssaimError ? error.code : '' }
      this.#inBackground(volumeId, () => this.#parts.snapshots.prepare(volumeId))
    } finally {
      if (this.#transfers.get(volumeId) === transfer) this.#transfers.delete(volumeId)
    }
    if (!context.signal.aborted) holding.problem = receipt.error
    // Unread data would make the kernel reset the connection, and the receipt could be lost.
    await whenSettled(finished(socket.resume().end(JSON.stringify(receipt))))
  }

  #admit(volumeId: string, snapshot: string, senderId: string): HeldVolume {
    const holding = this.#parts.holdings.get(volumeId)
    const { epoch } = parseSnapshotName(snapshot)
    if (holding?.member.accepts(senderId, epoch, this.#components.clock.monotonicMs()) === true) return holding
    throw permissionDenied('not-the-owner', `this node takes no data of that volume from the caller in epoch ${epoch}`)
  }

  async #store(
    { volumeId, snapshot: name, bytes }: SnapshotOffer,
    senderId: string,
    data: Socket,
    signal: AbortSignal,
  ): Promise<void> {
    const { pool, snapshots } = this.#parts
    signal.throwIfAborted()
    await pool.open()
    const present = snapshots.list(volumeId)
    // Check the reservations only for a new replica. A reservation that does not fit must not stop existing replicas.
    if (present.length === 0 && this.#admit(volumeId, name, senderId).member.record.terms?.sizeBytes)
      await this.#parts.provideSpace()
    // The pool never shrinks, so it must not grow for a replica that cannot fit.
    if (pool.isTight || bytes > pool.roomBytes) throw resourceExhausted('pool-full', POOL_IS_FULL)
    if (present.includes(name))
      throw failedPrecondition('snapshot-exists', `this node already has the snapshot ${name}`)
    // Keep the oldest snapshot, because it belongs to the last group snapshot that the owner has confirmed.
    await snapshots.delete(volumeId, present.slice(1, 2 - MOST_SNAPSHOTS))
    await snapshots.receive(volumeId, name, data, signal)
    this.#admit(volumeId, name, senderId)
    await snapshots.mark(volumeId, name)
  }

  /**
   * Aborts all incoming transfers if the pool is nearly full, to leave the remaining space to this node's own volumes.
   */
  guardSpace(): void {
    if (this.#transfers.size > 0 && this.#parts.pool.isOpen && this.#parts.pool.isTight)
      for (const transfer of this.#transfers.values()) transfer.abort(resourceExhausted('pool-full', POOL_IS_FULL))
  }

  /** Deletes all snapshots of a volume in the background, unless the volume is assigned to this node again by then. */
  discard(volumeId: string): void {
    this.#transfers.get(volumeId)?.abort(new Error('this node no longer keeps a replica'))
    this.#inBackground(volumeId, async () => {
      if (this.#parts.holdings.get(volumeId) === undefined) await this.#parts.snapshots.deleteAll(volumeId)
    })
  }

  /** Aborts any incoming transfer of the volume, and runs `work` while none of its snapshots is received or deleted. */
  whileQuiet<Result>(volumeId: string, work: () => Promise<Result>): Promise<Result> {
    this.#transfers.get(volumeId)?.abort(new Error('this node takes the volume over'))
    return this.#changes.run(volumeId, work)
  }

  #inBackground(volumeId: string, work: () => Promise<void>): void {
    this.#changes.run(volumeId, work).catch((error: unknown) => {
      this.#components.logger.warn({ volume: volumeId, error: messageOf(error) }, 'cannot delete snapshots')
    })
  }
}
