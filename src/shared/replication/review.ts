/** Computes the next records of a group of volumes. This is the only code that changes a record. */
import { NO_FAILOVER } from '../volumes/volume-notices.ts'
import { Replication, type VolumeReplica } from '../../../proto/gen/objects.ts'
import { nameNode, type Group, type GroupVolume, type Review, type VolumeObservation } from './group.ts'
import { toLeaseMs } from './lease.ts'
import { placeReplicas } from './placement.ts'
import { describeTakeovers, findSuccessor, isFenced, type Successor } from './takeover.ts'

/** The new records, in the order of the group's volumes. Their versions are not raised yet. */
interface Decision {
  readonly records: readonly Replication[]
  readonly start?: NonNullable<Review['start']>
}

/**
 * Returns the volume's record for its current epoch and owner. A new owner has no standbys, and so needs no lease,
 * until it has sent its data to them.
 */
export function followOwner(group: Group, { epoch, record }: GroupVolume, recoveredAtMs: number): Replication {
  const { ownerId } = group
  if (record === undefined || record.ownerId === '') {
    const version = Math.max((record?.version ?? 0) + 1, recoveredAtMs)
    return Replication.fromPartial({ version, epoch, ownerId, recoveredAtMs })
  }
  // An old owner that joins again with a new id must not undo a takeover.
  if (record.epoch === epoch && (record.ownerId === ownerId || group.operation?.isTakeover === true)) return record
  return handOver(record, epoch, ownerId)
}

/**
 * Returns the record for data that a user has restored from a backup. That is a decision like `essaim volume failover`,
 * so a recovered cluster need not prove that no other node has newer data.
 */
export function followRestore(record: Replication, epoch: number, ownerId: string): Replication {
  return { ...handOver(record, epoch, ownerId), forcedNodeId: ownerId }
}

function handOver(record: Replication, epoch: number, ownerId: string): Replication {
  const holders = [record.ownerId, ...record.copies.map(({ nodeId }) => nodeId)].filter((id) => id !== ownerId)
  return {
    ...record,
    version: record.version + 1,
    epoch,
    ownerId,
    copies: holders.sort().map((nodeId) => toResetReplica(record, nodeId)),
    revoked: false,
    forcedNodeId: '',
    notice: '',
  }
}

/** An exclusion stays, because the owner may send data before the next review. */
function toResetReplica({ copies }: Replication, nodeId: string): VolumeReplica {
  const wasExcluded = copies.some((replica) => replica.nodeId === nodeId && replica.excluded)
  return wasExcluded ? toExcludedReplica(nodeId) : { nodeId, current: false, standbySince: 0, acknowledged: false }
}

function isForced({ forcedNodeId }: Replication): boolean {
  return forcedNodeId !== ''
}

/** The target of a move needs the data until that move has ended. */
const isExcluded = (group: Group, nodeId: string): boolean =>
  group.excludes(nodeId) && group.operation?.nodeId !== nodeId

/** A new owner sends data before its first report. By then, it must know if the previous owner is excluded. */
function withExclusions(group: Group, record: Replication): Replication {
  const copies = record.copies.map((replica) =>
    isExcluded(group, replica.nodeId) ? toExcludedReplica(replica.nodeId) : replica,
  )
  return { ...record, copies }
}

function toExcludedReplica(nodeId: string): VolumeReplica {
  return { nodeId, current: false, standbySince: 0, acknowledged: false, excluded: true }
}

export function decide(group: Group, observations: readonly VolumeObservation[], recoveredAtMs: number): Decision {
  if (group.operation?.isTakeover === true) return { records: observations.map(({ record }) => record) }
  if (observations.some(({ record }) => record.recoveredAtMs !== recoveredAtMs))
    return { records: observations.map((observation) => decideAfterRecovery(group, observation, recoveredAtMs)) }
  const isDown = (group.nodes.get(group.ownerId) ?? { downForMs: 0 }).downForMs !== undefined
  // A new leader waits as if it had just heard the owner, unless its predecessor has begun a takeover.
  const isLost = ({ owner, record, silentForMs }: VolumeObservation): boolean =>
    silentForMs >= group.options.waitMs || (owner === undefined && record.revoked) || (isForced(record) && isDown)
  if (observations.some(isLost)) return decideWithoutOwner(group, observations)
  if (observations.some(({ owner }) => owner === undefined))
    return { records: observations.map(({ record }) => withExclusions(group, record)) }
  const successor = findSuccessorOfFailedDisk(group, observations)
  if (successor !== undefined) return decideTakeover(group, observations, successor)
  const nodeIds = placeReplicas(group, observations)
  return { records: observations.map((observation, index) => decideWithOwner(group, observation, nodeIds, index)) }
}

/**
 * A recovered store may have missed a takeover or a move. The first one would have gone to a replica in the owner's own
 * record, and that node would promise nothing since. So the promises of all these replicas prove that there was none.
 */
function decideAfterRecovery(group: Group, { record, owner }: VolumeObservation, recoveredAtMs: number): Replication {
  if (record.recoveredAtMs === recoveredAtMs) return record
  const awaited = owner?.silentCopies.filter((nodeId) => !group.isRemoved(nodeId)) ?? [group.ownerId]
  const isProven = awaited.length === 0 && owner?.revoked === false
  if (isProven || isForced(record)) {
    // The standbys of the old record may have been dropped since.
    const copies = record.copies.map(({ nodeId }) => toResetReplica(record, nodeId))
    // Versions rise more slowly than milliseconds, so this one is beyond any that a lost cluster has reached.
    const version = Math.max(record.version + 1, recoveredAtMs)
    const forcedNodeId = record.forcedNodeId === record.ownerId ? '' : record.forcedNodeId
    return { ...record, version, recoveredAtMs, copies, forcedNodeId, notice: '' }
  }
  const names = (awaited.length > 0 ? awaited : record.copies.map(({ nodeId }) => nodeId)).map((id) =>
    nameNode(group, id),
  )
  const notice =
    `the cluster was recovered, and cannot tell whether ${names.join(' or ')} has newer data: ` +
    'start that node, remove it, or use "essaim volume failover"'
  return { ...record, notice }
}

function decideWithoutOwner(group: Group, observations: readonly VolumeObservation[]): Decision {
  const records = observations.map(({ record }) => record)
  // The owner is still creating the volume.
  if (records.every(({ terms }) => terms === undefined)) return { records }
  const obstacle = records.some(isForced) ? '' : findObstacle(group)
  const successor = obstacle === '' ? findSuccessor(group, observations) : undefined
  const owner = nameNode(group, group.ownerId)
  if (successor === undefined) {
    const why =
      obstacle ||
      explainLack(group, records[0]?.copies ?? []) ||
      'no replica that is known to be within max-lag is available'
    const notice = `waiting for ${owner}, because ${why}: start it, or use "essaim volume failover"`
    return { records: records.map((record) => ({ ...record, notice })) }
  }
  // A long lease is for a restart of essaimd. Revoking it would pause the owner when essaimd is back.
  if (observations.some(({ leasedForMs }) => leasedForMs > 0)) return { records }
  return decideTakeover(group, observations, successor)
}

/** Returns why no replica takes over by itself now, as a clause. '' if one may. */
function findObstacle(group: Group): string {
  if (!group.options.automatic) return 'failover is manual'
  if (group.obstacle !== '') return group.obstacle
  if (group.nodes.get(group.ownerId)?.isAwaited === true)
    return 'the cluster was shut down, and its nodes may still boot'
  return group.awaitsStart() ? 'the failover waits for the start of its stopped services' : ''
}

/** Such an owner may still serve reads. So it loses its lease only while a standby can take over. */
function findSuccessorOfFailedDisk(group: Group, observations: readonly VolumeObservation[]): Successor | undefined {
  const hasFailed = observations.every(({ owner, record }) => owner?.hasFailedDisk === true && !isForced(record))
  if (!hasFailed || findObstacle(group) !== '') return undefined
  const successor = findSuccessor(group, observations)
  return successor && !group.hasFailed(successor.nodeId) ? successor : undefined
}

/** Revokes the records, and starts the takeover once the owner is fenced. */
function decideTakeover(group: Group, observations: readonly VolumeObservation[], successor: Successor): Decision {
  const records = observations.map(({ record }) => record)
  const notice = `${nameNode(group, successor.nodeId)} is taking over from ${nameNode(group, group.ownerId)}`
  if (!isFenced(observations, successor))
    return { records: records.map((record) => ({ ...record, revoked: true, notice })) }
  const takeovers = describeTakeovers(group, observations, successor)
  return {
    records: records.map((record, index) => ({ ...record, notice, takeover: takeovers[index] })),
    start: { nodeId: successor.nodeId, takeovers },
  }
}

function decideWithOwner(
  group: Group,
  observation: VolumeObservation,
  nodeIds: readonly string[],
  index: number,
): Replication {
  const { record } = observation
  const { everyMs, waitMs, maxLagMs, automatic } = group.options
  const copies = nodeIds.map((nodeId) => {
    if (isExcluded(group, nodeId)) return toExcludedReplica(nodeId)
    const lacks = group.lacks(nodeId)
    return { ...decideReplica(group, observation, nodeId), ...(lacks !== '' && { lacks }) }
  })
  return {
    ...record,
    copies,
    terms: {
      group: group.volumes[0]?.id ?? '',
      everyMs,
      leaseMs: toLeaseMs(waitMs),
      maxLagMs,
      sizeBytes: group.volumes[index]?.sizeBytes ?? 0,
      automatic,
    },
    revoked: false,
    forcedNodeId: '',
    notice: explainReplicas(group, observation, copies),
    takeover: (record.takeover?.epoch ?? 0) > record.epoch ? undefined : record.takeover,
  }
}

function decideReplica(group: Group, { record, owner }: VolumeObservation, nodeId: string): VolumeReplica {
  const { maxLagMs, automatic } = group.options
  const current = (owner?.lagsMs[nodeId] ?? Infinity) <= maxLagMs
  // The owner would pause for the sake of a standby that cannot take over anyway.
  const isUseful = group.suits(nodeId) && (group.nodes.get(nodeId)?.downForMs ?? 0) <= maxLagMs
  if (!current || !automatic || group.obstacle !== '' || !isUseful)
    return { nodeId, current, standbySince: 0, acknowledged: false }
  const before = record.copies.find((replica) => replica.nodeId === nodeId)
  if (!before?.standbySince) return { nodeId, current, standbySince: record.version + 1, acknowledged: false }
  const { standbySince } = before
  return {
    nodeId,
    current,
    standbySince,
    acknowledged: before.acknowledged || (owner?.enforcedVersion ?? 0) >= standbySince,
  }
}

/** Returns the ids of the nodes to which the owner sends data. */
export function listReceivers({ copies }: Pick<Replication, 'copies'>): readonly string[] {
  return copies.filter(({ excluded }) => !excluded).map(({ nodeId }) => nodeId)
}

/** Returns true if the replica would take over now. */
export const wouldTakeOver = ({ acknowledged, lacks }: VolumeReplica): boolean => acknowledged && lacks === undefined

function explainLack(group: Group, copies: readonly VolumeReplica[]): string {
  const lacking = copies.find(({ nodeId, standbySince }) => standbySince > 0 && group.lacks(nodeId) !== '')
  return lacking ? `${nameNode(group, lacking.nodeId)} ${group.lacks(lacking.nodeId)}` : ''
}

function explainMissingStandby(group: Group, copies: readonly VolumeReplica[]): string {
  return copies.some(({ standbySince }) => standbySince > 0)
    ? `${nameNode(group, group.ownerId)} has not confirmed yet that it can pause the containers`
    : 'no node with a current replica may run the tasks'
}

function explainReplicas(group: Group, observation: VolumeObservation, copies: readonly VolumeReplica[]): string {
  if (observation.owner?.problem) return observation.owner.problem
  const desired = group.options.copies
  const current = copies.filter(
    (replica) => replica.current && group.nodes.get(replica.nodeId)?.downForMs === undefined,
  )
  if (current.length + 1 >= desired) {
    if (desired === 1 || !group.options.automatic || copies.some(wouldTakeOver)) return ''
    return `${NO_FAILOVER}, because ${group.obstacle || explainLack(group, copies) || explainMissingStandby(group, copies)}`
  }
  const reasons = copies
    .filter((replica) => !current.includes(replica))
    .map(({ nodeId, excluded }) => {
      if (excluded) return `${nameNode(group, nodeId)}: excluded by the constraints, so it has only older data`
      const isDown = group.nodes.get(nodeId)?.downForMs !== undefined
      return `${nameNode(group, nodeId)}: ${isDown ? 'down' : observation.copies.get(nodeId)?.problem || 'copying'}`
    })
  if (listReceivers({ copies }).length + 1 < desired)
    reasons.push('no other active node has btrfs and meets the constraints')
  return `${current.length + 1} of ${desired} replicas (${reasons.join('; ')})`
}
