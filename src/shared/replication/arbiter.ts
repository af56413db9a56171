/** The leader's part in the protocol: it grants leases, and decides about replicas and takeovers. */
import type { Replication } from '../../../proto/gen/objects.ts'
import type { ReplicaReport, OwnerReport, RenewRequest } from '../../../proto/gen/replication.ts'
import type { Group, Review, VolumeObservation } from './group.ts'
import { Grants, listStandbys, renewalPeriodMs, toLeaseMs, desiredLeaseMs } from './lease.ts'
import { decide, followOwner } from './review.ts'
import { isSnapshotName } from './snapshots.ts'
import { toSafeText } from '../base/safe-text.ts'

/** A replica that has not reported for so many renewal periods is not available. */
const REPORT_PERIODS = 3
/** Limits for the data that a node can make the leader keep. A replica has two or three snapshots. */
const MOST_LISTED = 16
const LONGEST_TEXT = 300

interface Heard<Report> {
  readonly report: Report
  readonly atMs: number
}

/** The reports that this leader has received and the leases that it has granted for one volume. */
interface Ledger {
  readonly grants: Grants
  /** The last report of the owner, or else the time when this leader began to wait for it. */
  owner: Heard<OwnerReport | undefined> & { readonly nodeId: string; readonly epoch: number }
  readonly copies: Map<string, Heard<ReplicaReport>>
}

/** The leases that one request has asked for, by volume id. They already count as granted. */
export type RequestedLeases = ReadonlyMap<string, { readonly report: OwnerReport; readonly leaseMs: number }>

/**
 * An arbiter lasts for one term of one leader. For each request, the caller must:
 *
 * 1. call `hear`,
 * 2. store the result of `review` for the node's groups,
 * 3. confirm with a majority that it is still the leader of the same term,
 * 4. respond with `grant`, from the committed records.
 */
export class Arbiter {
  readonly #startedAtMs: number
  readonly #recoveredAtMs: number
  readonly #ledgers = new Map<string, Ledger>()

  /** @param recoveredAtMs see `Replication` */
  constructor(startedAtMs: number, recoveredAtMs: number) {
    this.#startedAtMs = startedAtMs
    this.#recoveredAtMs = recoveredAtMs
  }

  /** Takes a node's reports. Ignores those about volumes in which the node has no such role. */
  hear(
    nodeId: string,
    request: RenewRequest,
    find: (id: string) => Replication | undefined,
    nowMs: number,
  ): RequestedLeases {
    const requestedLeases = new Map<string, { report: OwnerReport; leaseMs: number }>()
    for (const sent of request.owned) {
      const record = find(sent.volumeId)
      if (record?.ownerId !== nodeId || record.epoch !== sent.epoch) continue
      const silentCopies = sent.silentCopies.slice(0, MOST_LISTED).map(toPrintable)
      const report = { ...sent, silentCopies, problem: toPrintable(sent.problem) }
      const ledger = this.#ledger(report.volumeId, record, nowMs)
      const leaseMs = desiredLeaseMs(record.terms?.leaseMs ?? 0, request.restarting)
      ledger.owner = { nodeId, epoch: record.epoch, report, atMs: nowMs }
      // This owner keeps asking during the takeover, which waits for the end of its leases.
      if (record.revoked && report.hasFailedDisk === true) continue
      ledger.grants.add(nowMs, leaseMs)
      requestedLeases.set(report.volumeId, { report, leaseMs })
    }
    for (const sent of request.copies) {
      const record = find(sent.volumeId)
      if (record?.copies.some((replica) => replica.nodeId === nodeId) !== true) continue
      const snapshots = sent.snapshots.filter(isSnapshotName).slice(-MOST_LISTED)
      const report = { ...sent, snapshots, problem: toPrintable(sent.problem) }
      this.#ledger(report.volumeId, record, nowMs).copies.set(nodeId, { report, atMs: nowMs })
    }
    return requestedLeases
  }

  /** Returns the changes to write to the store. Call it in the transaction that read the group. */
  review(group: Group, nowMs: number): Review {
    const observations = this.listObservations(group, nowMs)
    const { records: decided, start } = decide(group, observations, this.#recoveredAtMs)
    const records = new Map<string, Replication>()
    for (const [index, { id, record: before }] of observations.entries()) {
      const next = decided[index] ?? before
      const isNews = next.version === before.version && forNodes(next) !== forNodes(before)
      const longestLeaseMs = this.#ledger(id, before, nowMs).grants.longestToStore(nowMs, next.terms?.leaseMs ?? 0)
      const record = { ...next, version: next.version + Number(isNews), longestLeaseMs }
      if (!isSame(record, group.volumes[index]?.record)) records.set(id, record)
    }
    const waits = observations.map(({ record, silentForMs }) =>
      record.revoked || record.forcedNodeId !== '' ? 0 : group.options.waitMs - silentForMs,
    )
    return { records, dueInMs: Math.max(0, Math.min(...waits)), ...(start && { start }) }
  }

  /** Returns the group's volumes with this leader's observations. */
  listObservations(group: Group, nowMs: number): readonly VolumeObservation[] {
    const freshMs = REPORT_PERIODS * renewalPeriodMs(toLeaseMs(group.options.waitMs))
    return group.volumes.map((volume) => {
      const record = followOwner(group, volume, this.#recoveredAtMs)
      const { owner, grants, copies: heard } = this.#ledger(volume.id, record, nowMs)
      const copies = new Map<string, ReplicaReport>()
      for (const [nodeId, { report, atMs }] of heard) {
        const ageMs = report.ageMs < 0 ? -1 : Math.ceil(report.ageMs + nowMs - atMs)
        if (nowMs - atMs <= freshMs) copies.set(nodeId, { ...report, ageMs })
        else heard.delete(nodeId)
      }
      const silentForMs = nowMs - owner.atMs
      const leasedForMs = grants.remainingMs(nowMs)
      return { id: volume.id, record, owner: owner.report, silentForMs, leasedForMs, copies }
    })
  }

  /** Returns how far each replica was behind at the owner's last report. Empty if that report is old. */
  readLagsMs(volumeId: string, record: Replication, nowMs: number): Readonly<Record<string, number>> {
    const { report, atMs = 0 } = this.#ledgers.get(volumeId)?.owner ?? {}
    const freshMs = REPORT_PERIODS * renewalPeriodMs(record.terms?.leaseMs ?? 0)
    if (report?.epoch !== record.epoch || nowMs - atMs > freshMs) return {}
    const isReplica = ([id]: readonly [string, number]): boolean => record.copies.some(({ nodeId }) => nodeId === id)
    return Object.fromEntries(Object.entries(report.lagsMs).filter(isReplica))
  }

  /** Returns `Renewal.leaseMs` for one volume. */
  grant(requestedLeases: RequestedLeases, volumeId: string, record: Replication): number {
    const asked = requestedLeases.get(volumeId)
    const isGranted =
      asked?.report.epoch === record.epoch &&
      !record.revoked &&
      record.recoveredAtMs === this.#recoveredAtMs &&
      asked.leaseMs <= record.longestLeaseMs &&
      listStandbys(record).every((id) => (asked.report.lagsMs[id] ?? Infinity) <= (record.terms?.maxLagMs ?? 0))
    return isGranted ? asked.leaseMs : 0
  }

  /** Call this when a volume is removed, or gets another driver. */
  forget(volumeId: string): void {
    this.#ledgers.delete(volumeId)
  }

  #ledger(volumeId: string, { ownerId: nodeId, epoch, longestLeaseMs }: Replication, nowMs: number): Ledger {
    const owner = { nodeId, epoch, report: undefined, atMs: nowMs }
    const ledger = this.#ledgers.get(volumeId) ?? {
      grants: new Grants(this.#startedAtMs, longestLeaseMs),
      owner,
      copies: new Map(),
    }
    this.#ledgers.set(volumeId, ledger)
    if (ledger.owner.nodeId !== nodeId || ledger.owner.epoch !== epoch) ledger.owner = owner
    return ledger
  }
}

/** Users see these texts, and their terminals would obey escape sequences. */
function toPrintable(text: string): string {
  return toSafeText(text.slice(0, LONGEST_TEXT))
}

/** Returns the parts of a record on which nodes act. Their change needs a new version. */
function forNodes({ copies, terms, revoked }: Replication): string {
  const nodes = copies.map(({ nodeId, standbySince, excluded = false }) => `${nodeId}:${standbySince}:${excluded}`)
  return `${nodes.join()} ${Object.values(terms ?? {}).join()} ${revoked}`
}

function isSame(record: Replication, stored: Replication | undefined): boolean {
  return (
    record.version === stored?.version &&
    record.longestLeaseMs === stored.longestLeaseMs &&
    record.notice === stored.notice &&
    record.forcedNodeId === stored.forcedNodeId &&
    record.takeover === stored.takeover &&
    record.copies.every(
      ({ current, acknowledged, lacks }, index) =>
        current === stored.copies[index]?.current &&
        lacks === stored.copies[index].lacks &&
        acknowledged === stored.copies[index].acknowledged,
    )
  )
}
