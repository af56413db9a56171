/**
 * Renews this node's leases with the leader and with the replicas. Requests to a node are batched for all volumes.
 *
 * A volume whose work throws is left out of the batch. Its lease then runs out as if the node were cut off.
 */
import type { OwnerReport, Renewal, RenewRequest, RenewResponse } from '../../../proto/gen/replication.ts'
import { Bulkhead, type Pass } from '../../shared/base/bulkhead.ts'
import { type Timer, endsWithin } from '../../shared/base/clock.ts'
import { messageOf, unlessErrno, unlessMalformed } from '../../shared/base/errors.ts'
import { isBug } from '../../shared/base/faults.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import { ReconcileLoop } from '../../shared/base/reconcile-loop.ts'
import type { WriteProbe } from '../../shared/base/write-probe.ts'
import type { ReplicationComponents } from './contract.ts'
import type { Fences } from './fences.ts'
import { toFaultObject, type HeldVolume, type Holdings } from './holdings.ts'
import type { PromiseGiven } from '../../shared/peer/calls/replication.ts'
import { renewalPeriodMs, FAILED_DISK_MS } from '../../shared/replication/index.ts'
import type { SnapshotStore } from './snapshot-store.ts'

/** The lease duration to assume until the leader has set a volume's terms. */
const FIRST_LEASE_MS = 4_000
/** The number of promise requests that fit into one call. */
const PROMISES_PER_CALL = 200
const SHORTEST_CALL_LIMIT_MS = 3_000
/**
 * How long a renewal waits for the state file to be written. Continuing is safe, because the report acknowledges only
 * saved state.
 */
const SAVE_TIMEOUT_MS = 1_000

export interface LeaseParts {
  readonly holdings: Holdings
  readonly fences: Fences
  /** Tests whether the pool is writable. */
  readonly probe: WriteProbe
  readonly snapshots: SnapshotStore
  /** Called after each response from the leader, with the ids of the volumes whose snapshots are no longer needed. */
  onResponse(obsolete: readonly string[]): void
}

export interface PromiseOptions {
  readonly isRestarting?: boolean
  /** Set at shutdown: the name of the snapshot that contains each volume's final data, by volume id. */
  readonly finalSnapshots?: ReadonlyMap<string, string>
  /** With it, a volume whose work throws is left out, also of the result. */
  readonly pass?: Pass
}

export class Leases {
  readonly #components: ReplicationComponents
  readonly #parts: LeaseParts
  readonly #loop: ReconcileLoop
  readonly #stopping = new AbortController()
  readonly #paused = new Set<string>()
  readonly #renewalFaults: Bulkhead
  readonly #promiseFaults: Bulkhead
  #timer: Timer | undefined
  /**
   * True if the leader must be asked even if this node holds no volumes, because a new volume may have been assigned.
   */
  #isRenewalRequested = false
  #hasLeader = true
  #saving: Promise<void> | undefined

  constructor(components: ReplicationComponents, parts: LeaseParts) {
    this.#components = components
    this.#parts = parts
    const retry = (): void => this.kick()
    this.#renewalFaults = new Bulkhead(components, { part: 'renewal of leases', retry })
    this.#promiseFaults = new Bulkhead(components, { part: 'request for promises', retry })
    this.#loop = new ReconcileLoop(components, {
      part: 'renewal of leases',
      failed: 'cannot renew leases',
      // Disable the loop's own timer. `#tick` schedules the renewals, and a call that hangs does not delay it.
      periodMs: 2 ** 30,
      round: () => this.#askLeader(false),
    })
  }

  /** Sends a renewal to the leader immediately. */
  kick(): void {
    this.#isRenewalRequested = true
    if (this.#timer === undefined) this.#tick()
    else this.#loop.kick()
  }

  async stop(): Promise<void> {
    this.#stopping.abort(new Error('essaimd stops'))
    this.#timer?.clear()
    await this.#loop.stop()
    this.#renewalFaults.clear()
    this.#promiseFaults.clear()
  }

  /** Returns the names of the volumes in use that have no lease. */
  get paused(): readonly string[] {
    return [...this.#paused]
  }

  /** Requests leases that outlast a restart of essaimd. Resolves when every request has succeeded or failed. */
  async extend(): Promise<void> {
    const needsNoLease = ({ member }: HeldVolume): boolean => unlessMalformed(() => member.deadlineMs()) === Infinity
    if (this.#parts.holdings.owned().every(needsNoLease)) return
    await Promise.all([this.#askLeader(true), this.#askAllReplicas({ isRestarting: true })])
  }

  /**
   * Tests whether the pool is writable if a replica is about to exceed `max-lag`. With a short `max-lag`, the node's
   * next regular probe would come too late.
   */
  probeIfLagging(): void {
    const { holdings, probe } = this.#parts
    const nowMs = this.#components.clock.monotonicMs()
    const isLagging = ({ member }: HeldVolume): boolean => {
      const maxLagMs = member.record.terms?.maxLagMs ?? 0
      const lagsMs = Object.values(member.reportAsOwner(nowMs).lagsMs)
      return lagsMs.some((lagMs) => lagMs > maxLagMs / 2 && lagMs <= maxLagMs)
    }
    // The report to the leader meets the same error, and records it.
    if (holdings.owned().some((holding) => unlessMalformed(() => isLagging(holding)))) void probe.check()
  }

  get #leaseMs(): number {
    return Math.min(...this.#parts.holdings.all().map(({ member }) => member.record.terms?.leaseMs ?? FIRST_LEASE_MS))
  }

  get #callLimitMs(): number {
    return Math.max(SHORTEST_CALL_LIMIT_MS, renewalPeriodMs(this.#leaseMs))
  }

  #tick(): void {
    this.#timer?.clear()
    this.#timer = undefined
    if (this.#stopping.signal.aborted || (!this.#isRenewalRequested && this.#parts.holdings.all().length === 0)) return
    this.#timer = this.#components.clock.after(renewalPeriodMs(this.#leaseMs), () => this.#tick())
    this.#loop.kick()
    void this.#askAllReplicas({})
  }

  async #askLeader(restarting: boolean): Promise<void> {
    const { clock, logger } = this.#components
    this.#saving ??= this.#parts.holdings.save().finally(() => (this.#saving = undefined))
    await endsWithin(clock, SAVE_TIMEOUT_MS, this.#saving)
    const askedAtMs = clock.monotonicMs()
    const wasRequested = this.#isRenewalRequested
    this.#isRenewalRequested = false
    const pass = this.#renewalFaults.beginPass()
    let response: RenewResponse
    try {
      const signal = AbortSignal.any([this.#stopping.signal, AbortSignal.timeout(this.#callLimitMs)])
      response = await this.#components.renew({ ...this.#report(askedAtMs, pass), restarting }, signal)
    } catch (error) {
      this.#isRenewalRequested ||= wasRequested
      if (isBug(error)) throw error
      if (this.#hasLeader && !this.#stopping.signal.aborted)
        logger.warn({ error: messageOf(error) }, 'cannot renew the leases of volumes with the leader')
      this.#hasLeader = false
      return
    }
    this.#hasLeader = true
    const isNews = this.#take(response, askedAtMs, pass)
    pass.end()
    await this.#parts.fences.enforce()
    if (!isNews || restarting) return
    // Renew again immediately. A new version of a record invalidates the promises and may shorten the renewal period,
    // and the leader is waiting for this node to acknowledge it.
    this.#tick()
  }

  #report(nowMs: number, pass: Pass): Omit<RenewRequest, 'restarting'> {
    const { holdings, snapshots, probe } = this.#parts
    const hasFailedDisk = Math.max(probe.unwritableMs, this.#components.dataRootProbe.unwritableMs) >= FAILED_DISK_MS
    const reportAsOwner = (holding: HeldVolume): OwnerReport | undefined => {
      const { id, member, problem, fenceProblem } = holding
      // Omit the volumes whose data this owner has lost, so that a replica takes over.
      if (!unlessErrno(['EIO'], () => pathExists(holdings.findData(holding)?.path ?? ''))) return undefined
      return {
        volumeId: id,
        problem: problem || fenceProblem || holdings.problem,
        ...member.reportAsOwner(nowMs, probe.unwritableMs),
        hasFailedDisk,
      }
    }
    const reportAsReplica = ({ id, member, problem }: HeldVolume): RenewRequest['copies'][number] => ({
      volumeId: id,
      problem,
      ...member.reportAsReplica(snapshots.list(id), nowMs),
    })
    const replicas = holdings.all().filter(({ member }) => !member.isOwner)
    return {
      owned: holdings.owned().flatMap((each) => pass.attempt(toFaultObject(each), () => reportAsOwner(each)) ?? []),
      copies: replicas.flatMap((each) => pass.attempt(toFaultObject(each), () => reportAsReplica(each)) ?? []),
      held: holdings.all().map(({ id }) => id),
    }
  }

  /** Applies the leader's response, and returns true if any record has a new version. */
  #take({ renewals, dropped, unknown, recoveredAtMs }: RenewResponse, askedAtMs: number, pass: Pass): boolean {
    const { holdings } = this.#parts
    const news = renewals.map((renewal) =>
      pass.attempt(toFaultObject({ id: renewal.volumeId }), () => this.#takeRenewal(renewal, recoveredAtMs, askedAtMs)),
    )
    // A cluster that was recovered from a backup may not know a volume that still exists, so keep its snapshots.
    const removed = unknown.filter((id) => holdings.get(id)?.member.record.recoveredAtMs === recoveredAtMs)
    for (const id of [...dropped, ...unknown]) holdings.drop(id)
    this.#parts.onResponse([...dropped, ...removed])
    return news.includes(true)
  }

  /** Returns true if the record has a new version. */
  #takeRenewal(renewal: Renewal, recoveredAtMs: number, askedAtMs: number): boolean {
    const { holdings, snapshots } = this.#parts
    const { volumeId, record, leaseMs } = renewal
    const isConfirmed = record?.recoveredAtMs === recoveredAtMs
    const known = holdings.get(volumeId)
    if (record === undefined || (known === undefined && !isConfirmed)) return false
    const isNews = record.version > (known?.member.record.version ?? 0)
    const holding = known ?? holdings.join(renewal, record, snapshots.list(volumeId).length > 0)
    if (record.version > holding.member.record.version && record.epoch !== holding.member.record.epoch)
      holding.problem = ''
    holding.member.renewed(record, leaseMs, askedAtMs)
    holding.isConfirmed = isConfirmed
    if (record.version === holding.member.record.version) holdings.identify(holding, renewal)
    this.#reportWhenFrozen(holding)
    return isNews
  }

  #reportWhenFrozen({ member }: HeldVolume): void {
    const { clock } = this.#components
    const delayMs = member.isOwner ? Infinity : member.freezesInMs(clock.monotonicMs())
    if (delayMs > 0 && delayMs < renewalPeriodMs(this.#leaseMs)) clock.after(delayMs + 1, () => this.#loop.kick())
  }

  async #askAllReplicas(options: PromiseOptions): Promise<void> {
    const { holdings } = this.#parts
    const pass = this.#promiseFaults.beginPass()
    const byNode = new Map<string, HeldVolume[]>()
    for (const holding of holdings.owned())
      for (const { nodeId } of holding.member.record.copies)
        byNode.set(nodeId, [...(byNode.get(nodeId) ?? []), holding])
    const calls = [...byNode].flatMap(([nodeId, all]) =>
      Array.from({ length: Math.ceil(all.length / PROMISES_PER_CALL) }, (_, index) =>
        this.askReplica(nodeId, all.slice(index * PROMISES_PER_CALL, (index + 1) * PROMISES_PER_CALL), {
          ...options,
          pass,
        }),
      ),
    )
    // Ignore failures. The lease from the leader still holds, and the leader tells users about nodes that are down.
    await Promise.allSettled(calls)
    if (this.#stopping.signal.aborted) return
    this.#notePauses(pass)
    pass.end()
  }

  /**
   * Requests promises from one node, and tells it how current its replicas are. Returns its response for each volume.
   *
   * @throws the errors of `Peers.call`
   */
  async askReplica(
    nodeId: string,
    volumes: readonly HeldVolume[],
    options: PromiseOptions = {},
    mayRepeat = true,
  ): Promise<readonly (PromiseGiven | null)[]> {
    const { clock, peers } = this.#components
    const askedAtMs = clock.monotonicMs()
    const attempt = <T>(holding: HeldVolume, work: () => T): T | undefined =>
      options.pass ? options.pass.attempt(toFaultObject(holding), work) : work()
    const toRequest = ({ id, member }: HeldVolume) => ({
      volumeId: id,
      ...member.askPromise(nodeId, options.isRestarting === true, options.finalSnapshots?.get(id)),
      unwritableMs: this.#parts.probe.unwritableMs,
    })
    const asked = volumes.flatMap((holding) => attempt(holding, () => ({ holding, request: toRequest(holding) })) ?? [])
    const requests = asked.map(({ request }) => request)
    const limits = { signal: this.#stopping.signal, timeoutMs: this.#callLimitMs }
    const given = await peers.call(nodeId, 'replication.promise', requests, limits)
    const repeats = asked.map(({ holding, request }, index) =>
      attempt(holding, () => {
        const { member } = holding
        const reply = given[index]
        if (member.snapshotOn(nodeId) === request.snapshot && reply?.snapshots.includes(request.snapshot) !== true)
          member.markLost(nodeId)
        return reply && member.promised(nodeId, request, reply, askedAtMs, clock.monotonicMs())
      }),
    )
    if (repeats.includes(true) && mayRepeat) return await this.askReplica(nodeId, volumes, options, false)
    await this.#parts.fences.enforce()
    return given
  }

  #notePauses(pass: Pass): void {
    const { clock, logger } = this.#components
    const { holdings } = this.#parts
    const isPaused = (holding: HeldVolume): boolean =>
      holding.member.deadlineMs() <= clock.monotonicMs() && holdings.findData(holding)?.isMounted === true
    const paused = holdings
      .owned()
      .filter((holding) => pass.attempt(toFaultObject(holding), () => isPaused(holding)))
      .map(({ name }) => name)
    for (const volume of paused.filter((name) => !this.#paused.has(name))) {
      this.#paused.add(volume)
      logger.warn(
        { volume },
        'containers are paused: this node reaches neither the leader nor all replicas of the volume, or its disk has failed',
      )
      this.#components.emit('pause', volume)
    }
    for (const volume of this.paused.filter((name) => !paused.includes(name))) {
      this.#paused.delete(volume)
      logger.info({ volume }, 'the pause of a volume has ended')
      this.#components.emit('unpause', volume)
    }
  }
}
