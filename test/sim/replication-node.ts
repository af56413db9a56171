/**
 * A node in the simulation of replicated volumes: its disk, its kernel, its container and essaimd. essaimd calls the
 * protocol in the same order as src/data/replication does, and can be stopped or killed between any two steps.
 */
import * as protocol from '../../src/shared/replication/index.ts'
import {
  VOLUME_IDS,
  type LeaderResponse,
  type SimCluster,
  type SimOperation,
  type SimStore,
} from './replication-leader.ts'
import type { Origin, SimUsers, Write } from './replication-users.ts'
import { SimMachine, SimProcess } from './replication-world.ts'

export interface SimScene extends SimCluster {
  readonly machines: readonly SimNode[]
  readonly users: SimUsers
}

/** Writable data of both volumes. */
export interface Data {
  head: Write
  readonly origin: Origin | undefined
}

export class SimNode extends SimMachine {
  readonly #scene: SimScene
  // On the disk.
  readonly stored = new Map<string, protocol.StoredMember>()
  readonly snapshots = new Map(VOLUME_IDS.map((id) => [id, new Map<string, Write>()]))
  readonly data = new Map<number, Data>()
  /** The operation for which the owner has locked its data. */
  lockedFor = 0
  /** By the node's clock. While it is set, the disk takes no data, snapshot or record. */
  readOnlySinceMs: number | undefined
  // In the kernel.
  container: Data | undefined
  /** True time until which the container's packets pass. */
  openUntilMs = Infinity
  /** Transfers from this node take so much longer. */
  transferMs = 0
  daemon: SimDaemon | undefined

  constructor(scene: SimScene, id: string) {
    super(scene.world, id)
    this.#scene = scene
  }

  get isReadOnly(): boolean {
    return this.readOnlySinceMs !== undefined
  }

  isServing(): boolean {
    return this.container !== undefined && this.world.nowMs < this.openUntilMs
  }

  names(volumeId: string): string[] {
    return [...this.snapshots.get(volumeId)!.keys()]
  }

  start(): void {
    this.isOn = true
    if (this.daemon?.isAlive !== true) this.daemon = new SimDaemon(this.#scene, this)
  }

  kill(): void {
    if (this.daemon) this.daemon.isAlive = false
  }

  cutPower(): void {
    this.kill()
    this.isOn = false
    this.container = undefined
    for (const leader of [this.#scene.leader, this.#scene.deposed]) if (leader?.machine === this) leader.isAlive = false
  }
}

/** A call that has no response after this time is given up. Its response may still be used. */
const CALL_LIMIT_MS = 10_000

class SimDaemon extends SimProcess {
  readonly #scene: SimScene
  readonly #node: SimNode
  readonly #run: string
  readonly #members = new Map<string, protocol.VolumeMember>()
  /** The store as the leader has last shown it to this process. */
  #known: SimStore | undefined
  #isStopping = false
  #isFencing = false
  #mustFence = false
  #askedAtMs = -Infinity
  /** By node: when the transfer in progress began, and the snapshots that the node may have. */
  readonly #sending = new Map<string, number>()
  readonly #held = new Map<string, readonly string[]>()
  #latest: { readonly names: readonly string[]; readonly head: Write; equalAtMs: number } | undefined

  constructor(scene: SimScene, node: SimNode) {
    super(node)
    this.#scene = scene
    this.#node = node
    this.#run = String(scene.nextId())
    for (const [id, stored] of node.stored) this.#join(id, stored).markSaved(stored)
    this.#repeat(protocol.renewalPeriodMs(scene.options.waitMs * 0.8), () => this.renew())
    this.#repeat(scene.options.everyMs, () => this.#replicate())
  }

  get #nowMs(): number {
    return this.#node.protocolMs()
  }

  get #unwritableMs(): number {
    return this.#nowMs - (this.#node.readOnlySinceMs ?? this.#nowMs)
  }

  get #data(): Data | undefined {
    return this.#node.container ?? this.#node.data.get(this.#known?.dataId ?? -1)
  }

  #repeat(periodMs: number, action: () => void): void {
    if (this.#isStopping) return
    action()
    this.after(periodMs, () => this.#repeat(periodMs, action))
  }

  #join(id: string, stored: protocol.StoredMember): protocol.VolumeMember {
    const member = new protocol.VolumeMember({ nodeId: this.#node.id, run: this.#run }, stored, this.#nowMs)
    this.#members.set(id, member)
    return member
  }

  /** Writes the members' state, and continues even if the disk refuses. */
  #save(then: () => void): void {
    const { world } = this.#scene
    if ([...this.#members.values()].every((member) => member.isSaved)) {
      then()
      return
    }
    this.after(world.delayMs(), () => {
      if (!world.chance(world.slowPercent) && !this.#node.isReadOnly)
        for (const [id, member] of this.#members) {
          this.#node.stored.set(id, member.stored)
          member.markSaved(member.stored)
        }
      then()
    })
  }

  // ---------------------------------------------------------------------------------------------------------- leases

  renew(restarting = false): void {
    this.askLeader(restarting)
    const copies = this.#members.get('data')?.isOwner ? this.#members.get('data')!.record.copies : []
    for (const { nodeId } of copies) this.#askPromises(nodeId, restarting)
  }

  askLeader(restarting = false): void {
    if (this.#isStopping && !restarting) return
    this.#save(() => {
      const { world, leader, deposed } = this.#scene
      const askedAtMs = (this.#askedAtMs = this.#nowMs)
      const members = [...this.#members].map(([volumeId, member]) => ({ volumeId, member, problem: '' }))
      const hasData = this.#known === undefined || this.#data !== undefined
      const owned = members
        .filter(({ member }) => member.isOwner && hasData)
        .map(({ volumeId, member }) => ({
          volumeId,
          problem: '',
          ...member.reportAsOwner(askedAtMs, this.#unwritableMs),
          hasFailedDisk: this.#unwritableMs >= protocol.FAILED_DISK_MS,
        }))
      const copies = members
        .filter(({ member }) => !member.isOwner)
        .map(({ volumeId, member }) => ({
          volumeId,
          problem: '',
          ...member.reportAsReplica(this.#node.names(volumeId), askedAtMs),
        }))
      const target =
        deposed?.isAlive && world.reaches(this.#node, deposed.machine) && world.chance(80) ? deposed : leader
      world.send(this, target, () =>
        target!.renew(this.#node.id, { owned, copies, restarting, held: [] }, (response) =>
          // Only one call is in progress at a time.
          world.send(target!, this, () => askedAtMs === this.#askedAtMs && this.#renewed(response, askedAtMs)),
        ),
      )
    })
  }

  #renewed({ renewals, store }: LeaderResponse, askedAtMs: number): void {
    this.#known = store
    for (const { volumeId, record, leaseMs } of renewals) {
      const isConfirmed = record!.recoveredAtMs === store.recoveredAtMs
      if (record!.ownerId === this.#node.id || record!.copies.some(({ nodeId }) => nodeId === this.#node.id)) {
        const member =
          this.#members.get(volumeId) ??
          (isConfirmed ? this.#join(volumeId, protocol.VolumeMember.initial(record!, false)) : undefined)
        member?.renewed(record!, leaseMs, askedAtMs)
      } else if (isConfirmed) {
        this.#members.delete(volumeId)
        this.#node.stored.delete(volumeId)
        this.#node.snapshots.get(volumeId)!.clear()
      }
    }
    this.#fence()
    this.#follow(store)
  }

  #askPromises(nodeId: string, restarting: boolean, final?: readonly string[]): void {
    const { world } = this.#scene
    const askedAtMs = this.#nowMs
    const peer = this.#peer(nodeId)
    const asked = VOLUME_IDS.flatMap((id, index) => {
      const member = this.#members.get(id)
      if (member === undefined) return []
      const request = { ...member.askPromise(nodeId, restarting, final?.[index]), unwritableMs: this.#unwritableMs }
      return [{ id, member, request }]
    })
    world.send(this, peer, () => {
      const replies = asked.map(({ id, request }) =>
        peer!.#members.get(id)?.promise(this.#node.id, request, peer!.#node.names(id), peer!.#nowMs),
      )
      for (const { id, request } of asked)
        if (peer!.#members.get(id)?.accepts(this.#node.id, request.epoch, peer!.#nowMs))
          for (const name of protocol.planReplicaPruning(peer!.#node.names(id), request.snapshot))
            peer!.#node.snapshots.get(id)!.delete(name)
      peer!.#save(() => {
        const sent = replies.map((reply) => reply?.())
        world.send(peer!, this, () => {
          const repeats = asked.map(
            ({ member, request }, index) =>
              sent[index] && member.promised(nodeId, request, sent[index], askedAtMs, this.#nowMs),
          )
          if (repeats.includes(true)) this.#askPromises(nodeId, restarting, final)
          this.#fence()
        })
      })
    })
  }

  #peer(nodeId: string): SimDaemon | undefined {
    return this.#scene.machines.find(({ id }) => id === nodeId)?.daemon
  }

  #deadlineMs(): number {
    return Math.min(...VOLUME_IDS.map((id) => this.#members.get(id)?.deadlineMs() ?? -Infinity))
  }

  /** Gives the kernel the lease in two steps. essaimd may be stopped before each. */
  #fence(): void {
    this.#mustFence = this.#isFencing
    const deadlineMs = this.#deadlineMs()
    const timeoutMs = deadlineMs === Infinity ? Infinity : protocol.planFence(deadlineMs, this.#nowMs)
    if (this.#isFencing || timeoutMs === undefined) return
    this.#isFencing = true
    const { world } = this.#scene
    const versions = [...this.#members.values()].map((member) => [member, member.record.version] as const)
    const end = (): void => {
      this.#isFencing = false
      if (this.#mustFence) this.#fence()
    }
    this.after(world.delayMs(), () => {
      const untilMs = world.nowMs + timeoutMs / this.#node.rate
      if (!protocol.isInTime(deadlineMs, timeoutMs, this.#nowMs)) {
        end()
        return
      }
      this.after(world.delayMs(), () => {
        this.#node.openUntilMs = untilMs
        for (const [member, version] of versions) member.markEnforced(version)
        this.#maybeStartTask()
        this.#scene.users.checkAlone(this.#scene.machines)
        end()
      })
    })
  }

  // ------------------------------------------------------------------------------------------- tasks and operations

  /** Does what the loop of all volumes does with an assignment. */
  #follow({ ownerId, dataId, operation }: SimStore): void {
    const node = this.#node
    const isOwner = ownerId === node.id
    const isMoving = operation !== undefined && operation.origin === undefined
    node.lockedFor = isOwner && isMoving ? operation.id : 0
    if (!isOwner || isMoving || node.container !== node.data.get(dataId)) node.container = undefined
    if (operation?.nodeId !== node.id || node.isReadOnly) return
    if (node.data.has(operation.id)) this.#report(operation, true)
    else if (operation.origin) this.#takeOver(operation)
    else this.#fetchLast(operation, ownerId)
  }

  #maybeStartTask(): void {
    const node = this.#node
    const known = this.#known
    const data = node.data.get(known?.dataId ?? -1)
    if (node.container || !data || known?.ownerId !== node.id || node.lockedFor > 0 || this.#isStopping) return
    if (this.#members.get('data')?.record.epoch !== known.epoch || this.#deadlineMs() <= this.#nowMs) return
    if ([...known.records.values()].some(({ recoveredAtMs }) => recoveredAtMs !== known.recoveredAtMs)) return
    // The leader may have decided on a takeover since. The fence keeps such a container silent.
    if (this.#scene.world.nowMs >= node.openUntilMs) return
    node.container = data
    this.#scene.users.checkStart(data.head, known.epoch, data.origin)
  }

  #takeOver(operation: SimOperation): void {
    const isConfirmed = [...this.#known!.records.values()].every(
      (each) => each.recoveredAtMs === this.#known!.recoveredAtMs,
    )
    if (isConfirmed) this.#finish(operation, operation.snapshots)
    else this.#report(operation, false)
  }

  #fetchLast(operation: SimOperation, ownerId: string): void {
    const { world } = this.#scene
    const owner = this.#peer(ownerId)
    world.send(this, owner, () => {
      if (owner!.#node.lockedFor !== operation.id) return
      owner!.#save(() => {
        const isKnown = [...owner!.#members.values()].every(
          (member) => member.isSaved && member.record.copies.some(({ nodeId }) => nodeId === this.#node.id),
        )
        const names = isKnown ? owner!.#capture() : undefined
        if (names)
          owner!.#sendAll(this.#node.id, names, () => world.send(owner!, this, () => this.#finish(operation, names)))
      })
    })
  }

  #finish(operation: SimOperation, names: readonly string[]): void {
    const [head, other] = VOLUME_IDS.map((id, index) => this.#node.snapshots.get(id)!.get(names[index]!))
    if (head && other) this.#scene.world.check(head === other, () => 'the volumes of the task have different moments')
    const earlier = this.#known?.ownerId === undefined ? undefined : this.#peer(this.#known.ownerId)
    // The loss of a takeover is checked when a task starts, which may be only after a later move.
    const origin = operation.origin ?? (earlier && earlier.#data?.origin)
    // The product runs one job for each operation, and seals its result. Here, a second transfer can end much later.
    const isSealed = this.#node.data.has(operation.id)
    if (head && other && !isSealed) this.#node.data.set(operation.id, { head, origin })
    this.#report(operation, this.#node.data.has(operation.id))
  }

  #report({ id, nodeId, origin }: SimOperation, isDone: boolean): void {
    const { world, leader } = this.#scene
    const change = (store: SimStore): SimStore => {
      if (store.operation?.id !== id) return store
      if (!isDone) return { ...store, operation: undefined }
      world.count(origin ? 'takeovers' : 'moves')
      return { ...store, operation: undefined, ownerId: nodeId, epoch: store.epoch + 1, dataId: id }
    }
    world.send(this, leader, () => leader!.update(change))
  }

  // ------------------------------------------------------------------------------------------------------- snapshots

  /** Returns the snapshots to which the volumes are equal now. Takes them if the data has changed. */
  #capture(): readonly string[] | undefined {
    if (this.#node.isReadOnly) return undefined
    const members = VOLUME_IDS.flatMap((id) => this.#members.get(id) ?? [])
    const head = this.#data?.head
    const epoch = members[0]?.record.epoch ?? 0
    if (!head || members.length < 2 || !members.every((member) => member.isOwner && member.record.epoch === epoch))
      return undefined
    if (this.#known && this.#known.epoch !== epoch) return undefined
    if (this.#latest?.head !== head || protocol.parseSnapshotName(this.#latest.names[0]!).epoch !== epoch) {
      const moment = String(this.#scene.nextId()).padStart(8, '0')
      const held = [...this.#held.values()].flat()
      const names = VOLUME_IDS.map((id) => {
        const own = this.#node.snapshots.get(id)!
        const name = protocol.nameNextSnapshot(this.#node.names(id), epoch, moment)
        own.set(name, head)
        for (const old of protocol.planOwnerPruning([...own.keys()], held)) own.delete(old)
        return name
      })
      this.#latest = { names, head, equalAtMs: 0 }
    }
    this.#latest.equalAtMs = this.#nowMs
    for (const [index, member] of members.entries()) member.markUnchanged(this.#latest.names[index]!, this.#nowMs)
    return this.#latest.names
  }

  #replicate(): void {
    const names = this.#capture()
    if (!names) return
    const member = this.#members.get('data')!
    for (const { nodeId } of member.record.copies) {
      const isBusy = this.#nowMs - (this.#sending.get(nodeId) ?? -Infinity) < CALL_LIMIT_MS + 2 * this.#node.transferMs
      if (!isBusy && member.snapshotOn(nodeId) !== names[0])
        this.#sendAll(nodeId, names, () => this.#askPromises(nodeId, false))
    }
  }

  /** Sends one volume after the other, so that a failure can leave a replica with different moments. */
  #sendAll(nodeId: string, names: readonly string[], then: () => void): void {
    const { world } = this.#scene
    const { head, equalAtMs } = this.#latest!
    const { epoch } = protocol.parseSnapshotName(names[0]!)
    this.#sending.set(nodeId, this.#nowMs)
    this.#held.set(nodeId, names)
    const send = (index: number): void => {
      const id = VOLUME_IDS[index]
      const name = names[index]!
      const peer = this.#peer(nodeId)
      if (id === undefined) {
        if (this.#members.get('data')?.record.epoch !== epoch) return
        for (const [at, each] of VOLUME_IDS.entries()) this.#members.get(each)?.markSent(nodeId, names[at]!, equalAtMs)
        this.#sending.delete(nodeId)
        then()
        return
      }
      const receive = (): void => {
        if (peer!.#node.isReadOnly) return
        if (!peer!.#members.get(id)?.accepts(this.#node.id, epoch, peer!.#nowMs)) return
        peer!.#node.snapshots.get(id)!.set(name, head)
        world.send(peer!, this, () => send(index + 1))
      }
      world.send(this, peer, receive, this.#node.transferMs)
    }
    send(0)
  }

  // ------------------------------------------------------------------------------------------------------------ ends

  /** Asks for long leases, and ends after a moment. */
  announceRestart(): void {
    this.#isStopping = true
    this.renew(true)
    this.after(2_000, () => this.#node.kill())
  }

  /** Stops the container, sends the last changes, and switches the machine off. */
  shutDown(): void {
    const data = this.#data
    this.#isStopping = true
    const names = this.#capture()
    this.#node.container = undefined
    for (const member of this.#members.values()) if (member.isOwner) member.close()
    this.#save(() => {
      if (data && names)
        for (const { nodeId } of this.#members.get('data')?.record.copies ?? [])
          this.#sendAll(nodeId, names, () => this.#askPromises(nodeId, false, names))
    })
    this.after(3_000, () => this.#node.cutPower())
  }
}
