/** Chooses the nodes that keep the replicas of a group of volumes. */
import type { Group, VolumeObservation } from './group.ts'

/**
 * Returns the ids of the nodes that should have replicas, in order.
 *
 * A replica that is no longer needed is kept until enough others are current: an old replica is better than none.
 */
export function placeReplicas(group: Group, observations: readonly VolumeObservation[]): readonly string[] {
  const desired = group.options.copies - 1
  const present = [...new Set(observations.flatMap(({ record }) => record.copies.map(({ nodeId }) => nodeId)))]
    .filter((nodeId) => group.nodes.has(nodeId))
    .sort()
  const isCurrent = (nodeId: string): boolean =>
    observations.every(({ record }) => record.copies.some((replica) => replica.nodeId === nodeId && replica.current))
  const sound = present
    .filter((nodeId) => isSound(group, observations, nodeId, isCurrent(nodeId)))
    .sort((first, second) => Number(isCurrent(second)) - Number(isCurrent(first)))
  const chosen = sound.slice(0, desired)
  while (chosen.length < desired) {
    const next = findBestNode(group, chosen, present)
    if (next === undefined) break
    chosen.push(next)
  }
  const kept = chosen.length === desired && chosen.every(isCurrent) ? [] : present
  const target = group.operation?.nodeId ?? group.ownerId
  return [...new Set([...chosen, ...kept, target])].filter((nodeId) => nodeId !== group.ownerId).sort()
}

/** A current replica may be away for `max-lag`, so that a reboot causes no full copy to another node. */
function isSound(
  group: Group,
  observations: readonly VolumeObservation[],
  nodeId: string,
  isCurrent: boolean,
): boolean {
  const downForMs = group.nodes.get(nodeId)?.downForMs
  if (!group.suits(nodeId)) return false
  if (group.nodes.get(nodeId)?.isAwaited === true) return true
  if (isCurrent) return (downForMs ?? 0) <= group.options.maxLagMs
  return downForMs === undefined && observations.every(({ copies }) => !copies.get(nodeId)?.problem)
}

/** Prefers a zone without the data, and then the node with the fewest volumes. */
function findBestNode(group: Group, chosen: readonly string[], present: readonly string[]): string | undefined {
  const zones = [group.ownerId, ...chosen].map((nodeId) => group.nodes.get(nodeId)?.zone)
  const inZone = (zone: string): number => zones.filter((each) => each === zone).length
  const [best] = [...group.nodes]
    .filter(([id, { downForMs }]) => downForMs === undefined && group.suits(id))
    .filter(([id]) => id !== group.ownerId && !chosen.includes(id) && !present.includes(id))
    .sort(([leftId, left], [rightId, right]) => {
      return inZone(left.zone) - inZone(right.zone) || left.load - right.load || (leftId < rightId ? -1 : 1)
    })
  return best?.[0]
}
