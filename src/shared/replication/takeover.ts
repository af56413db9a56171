/** Decides which replica takes over from a silent owner, and how much may be lost. */
import type { Takeover } from '../../../proto/gen/objects.ts'
import type { ReplicaReport } from '../../../proto/gen/replication.ts'
import { nameNode, type Group, type NodeSummary, type VolumeObservation } from './group.ts'
import { desiredLeaseMs } from './lease.ts'
import { compareSnapshots, findCommonMoment, findNewest, parseSnapshotName } from './snapshots.ts'

export interface Successor {
  readonly nodeId: string
  /** The node's reports and the snapshots to start from, both in the order of the group's volumes. */
  readonly reports: readonly ReplicaReport[]
  readonly snapshots: readonly string[]
}

/**
 * Returns the node with the newest data among those that may take over; undefined if none may. A node that has just
 * failed to take over comes last, so that it cannot block the others.
 */
export function findSuccessor(group: Group, observations: readonly VolumeObservation[]): Successor | undefined {
  const forced = observations.find(({ record }) => record.forcedNodeId !== '')?.record.forcedNodeId
  if (forced !== undefined) return toSuccessor(observations, forced, true)
  return (observations[0]?.record.copies ?? [])
    .filter(({ nodeId }) => takesTasks(group.nodes.get(nodeId)) && group.suits(nodeId) && group.lacks(nodeId) === '')
    .filter(({ nodeId }) => observations.every((observation) => mayTakeOver(observation, nodeId)))
    .flatMap(({ nodeId }) => toSuccessor(observations, nodeId, false) ?? [])
    .sort((first, second) => compareSnapshots(second.snapshots[0] ?? '', first.snapshots[0] ?? ''))
    .sort((first, second) => Number(group.hasFailed(first.nodeId)) - Number(group.hasFailed(second.nodeId)))[0]
}

function takesTasks(node: NodeSummary | undefined): boolean {
  return node !== undefined && node.downForMs === undefined && node.isPaused !== true
}

function mayTakeOver({ record, copies }: VolumeObservation, nodeId: string): boolean {
  const isStandby = record.copies.some((replica) => replica.nodeId === nodeId && replica.acknowledged)
  return isStandby && copies.get(nodeId)?.stale === false
}

/** A user who forces a takeover also accepts snapshots of earlier epochs and of different moments. */
function toSuccessor(
  observations: readonly VolumeObservation[],
  nodeId: string,
  isForced: boolean,
): Successor | undefined {
  const reports = observations.flatMap(({ copies }) => copies.get(nodeId) ?? [])
  if (reports.length < observations.length) return undefined
  const lists = reports.map(({ snapshots }, index) =>
    snapshots.filter((name) => isForced || parseSnapshotName(name).epoch === observations[index]?.record.epoch),
  )
  const snapshots = findCommonMoment(lists) ?? (isForced ? lists.flatMap((names) => findNewest(names) ?? []) : [])
  return snapshots.length === observations.length ? { nodeId, reports, snapshots } : undefined
}

/** Returns whether the old owner has certainly stopped: neither a leader's lease nor the successor's promise lasts. */
export function isFenced(observations: readonly VolumeObservation[], { reports }: Successor): boolean {
  return observations.every(
    ({ record, leasedForMs }, index) =>
      record.revoked &&
      leasedForMs === 0 &&
      reports[index]?.frozen === true &&
      reports[index].version === record.version,
  )
}

/** Returns one takeover for each volume of the group. */
export function describeTakeovers(
  group: Group,
  observations: readonly VolumeObservation[],
  to: Successor,
): readonly Takeover[] {
  const losses = observations.map((observation, index) =>
    estimateLoss(group, observation, to.nodeId, to.reports[index]),
  )
  const worst = (values: readonly number[]): number => (values.includes(-1) ? -1 : Math.max(...values))
  const lostMs = worst(losses.map(([least]) => least))
  const mostLostMs = worst(losses.map(([, most]) => most))
  const from = nameNode(group, group.ownerId)
  const successor = nameNode(group, to.nodeId)
  const message = `failed over from ${from} to ${successor}: ${formatLoss(from, lostMs, mostLostMs)}`
  return observations.map(({ record }, index) => ({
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
  observation: VolumeObservation,
  nodeId: string,
  report: ReplicaReport | undefined,
): readonly [number, number] {
  const { copies, terms } = observation.record
  const { closedVersion = 0, ageMs = -1 } = report ?? {}
  const standbySince = copies.find((replica) => replica.nodeId === nodeId)?.standbySince ?? 0
  if (standbySince > 0 && closedVersion >= standbySince) return [0, 0]
  // The owner gets no lease while a standby is more than max-lag behind.
  const limitMs = mayTakeOver(observation, nodeId)
    ? (terms?.maxLagMs ?? 0) + desiredLeaseMs(terms?.leaseMs ?? 0, true)
    : Infinity
  const mostMs = Math.min(ageMs < 0 ? Infinity : ageMs, limitMs)
  if (mostMs === Infinity) return [-1, -1]
  const downForMs = ageMs < 0 ? 0 : (group.nodes.get(group.ownerId)?.downForMs ?? 0)
  // An owner whose replica was equal after it had gone down has kept running, so the time of its end is unknown.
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
