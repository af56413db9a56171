/** Decides which copy takes over from a silent owner, and how much may be lost. */
import type { Takeover } from '../../../proto/gen/objects.ts'
import type { CopyReport } from '../../../proto/gen/replication.ts'
import { nameNode, type Group, type NodeSummary, type Sighting } from './group.ts'
import { wantedLeaseMs } from './lease.ts'
import { compareSnapshots, findCommonMoment, findNewest, parseSnapshotName } from './snapshots.ts'

export interface Successor {
  readonly nodeId: string
  /** The node's reports and the snapshots to start from, both in the order of the group's volumes. */
  readonly reports: readonly CopyReport[]
  readonly snapshots: readonly string[]
}

/**
 * Returns the node with the newest data among those that may take over; undefined if none may. A node that has just
 * failed to take over comes last, so that it cannot block the others.
 */
export function findSuccessor(group: Group, sightings: readonly Sighting[]): Successor | undefined {
  const forced = sightings.find(({ record }) => record.forcedNodeId !== '')?.record.forcedNodeId
  if (forced !== undefined) return toSuccessor(sightings, forced, true)
  return (sightings[0]?.record.copies ?? [])
    .filter(({ nodeId }) => takesTasks(group.nodes.get(nodeId)) && group.suits(nodeId) && group.lacks(nodeId) === '')
    .filter(({ nodeId }) => sightings.every((sighting) => mayTakeOver(sighting, nodeId)))
    .flatMap(({ nodeId }) => toSuccessor(sightings, nodeId, false) ?? [])
    .sort((first, second) => compareSnapshots(second.snapshots[0] ?? '', first.snapshots[0] ?? ''))
    .sort((first, second) => Number(group.hasFailed(first.nodeId)) - Number(group.hasFailed(second.nodeId)))[0]
}

function takesTasks(node: NodeSummary | undefined): boolean {
  return node !== undefined && node.downForMs === undefined && node.isPaused !== true
}

function mayTakeOver({ record, copies }: Sighting, nodeId: string): boolean {
  const isStandby = record.copies.some((copy) => copy.nodeId === nodeId && copy.acknowledged)
  return isStandby && copies.get(nodeId)?.stale === false
}

/** A user who forces a takeover also accepts snapshots of earlier epochs and of different moments. */
function toSuccessor(sightings: readonly Sighting[], nodeId: string, isForced: boolean): Successor | undefined {
  const reports = sightings.flatMap(({ copies }) => copies.get(nodeId) ?? [])
  if (reports.length < sightings.length) return undefined
  const lists = reports.map(({ snapshots }, index) =>
    snapshots.filter((name) => isForced || parseSnapshotName(name).epoch === sightings[index]?.record.epoch),
  )
  const snapshots = findCommonMoment(lists) ?? (isForced ? lists.flatMap((names) => findNewest(names) ?? []) : [])
  return snapshots.length === sightings.length ? { nodeId, reports, snapshots } : undefined
}

/** Returns whether the old owner has certainly stopped: neither a leader's lease nor the successor's promise lasts. */
export function isFenced(sightings: readonly Sighting[], { reports }: Successor): boolean {
  return sightings.every(
    ({ record, leasedForMs }, index) =>
      record.revoked &&
      leasedForMs === 0 &&
      reports[index]?.frozen === true &&
      reports[index].version === record.version,
  )
}

/** Returns one takeover for each volume of the group. */
export function describeTakeovers(group: Group, sightings: readonly Sighting[], to: Successor): readonly Takeover[] {
  const losses = sightings.map((sighting, index) => estimateLoss(group, sighting, to.nodeId, to.reports[index]))
  const worst = (values: readonly number[]): number => (values.includes(-1) ? -1 : Math.max(...values))
  const lostMs = worst(losses.map(([least]) => least))
  const mostLostMs = worst(losses.map(([, most]) => most))
  const from = nameNode(group, group.ownerId)
  const successor = nameNode(group, to.nodeId)
  const message = `failed over from ${from} to ${successor}: ${formatLoss(from, lostMs, mostLostMs)}`
  return sightings.map(({ record }, index) => ({
    epoch: record.epoch + 1,
    snapshot: to.snapshots[index] ?? '',
    lostMs,
    mostLostMs,
    message,
  }))
}

/** Returns `Takeover.lostMs` and `Takeover.mostLostMs`. */
function estimateLoss(
  group: Group,
  sighting: Sighting,
  nodeId: string,
  report: CopyReport | undefined,
): readonly [number, number] {
  const { copies, terms } = sighting.record
  const { closedVersion = 0, ageMs = -1 } = report ?? {}
  const standbySince = copies.find((copy) => copy.nodeId === nodeId)?.standbySince ?? 0
  if (standbySince > 0 && closedVersion >= standbySince) return [0, 0]
  // The owner gets no lease while a standby is more than max-lag behind.
  const limitMs = mayTakeOver(sighting, nodeId)
    ? (terms?.maxLagMs ?? 0) + wantedLeaseMs(terms?.leaseMs ?? 0, true)
    : Infinity
  const mostMs = Math.min(ageMs < 0 ? Infinity : ageMs, limitMs)
  if (mostMs === Infinity) return [-1, -1]
  const downForMs = ageMs < 0 ? 0 : (group.nodes.get(group.ownerId)?.downForMs ?? 0)
  // An owner whose copy was equal after it had gone down has kept running, so the time of its end is unknown.
  return [ageMs > downForMs ? Math.min(Math.ceil(ageMs - downForMs), mostMs) : mostMs, mostMs]
}

function formatLoss(owner: string, lostMs: number, mostLostMs: number): string {
  if (mostLostMs === 0) return `nothing is lost, because ${owner} was shut down`
  if (mostLostMs < 0) return 'it is unknown how much is lost'
  const seconds = Math.ceil(lostMs / 1_000)
  const mostSeconds = Math.ceil(mostLostMs / 1_000)
  const ifCutOff = mostSeconds > seconds ? ` (${mostSeconds} s if ${owner} only lost its network)` : ''
  return `up to ${seconds} s of changes may be lost${ifCutOff}`
}
