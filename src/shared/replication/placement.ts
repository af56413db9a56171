/** Chooses the nodes that keep the copies of a group of volumes. */
import type { Group, Sighting } from './group.ts'

/**
 * Returns the ids of the nodes that should have copies, in order.
 *
 * A copy that is no longer wanted is kept until enough others are current: an old copy is better than none.
 */
export function placeCopies(group: Group, sightings: readonly Sighting[]): readonly string[] {
  const wanted = group.options.copies - 1
  const present = [...new Set(sightings.flatMap(({ record }) => record.copies.map(({ nodeId }) => nodeId)))]
    .filter((nodeId) => group.nodes.has(nodeId))
    .sort()
  const isCurrent = (nodeId: string): boolean =>
    sightings.every(({ record }) => record.copies.some((copy) => copy.nodeId === nodeId && copy.current))
  const sound = present
    .filter((nodeId) => isSound(group, sightings, nodeId, isCurrent(nodeId)))
    .sort((first, second) => Number(isCurrent(second)) - Number(isCurrent(first)))
  const chosen = sound.slice(0, wanted)
  while (chosen.length < wanted) {
    const next = findBestNode(group, chosen, present)
    if (next === undefined) break
    chosen.push(next)
  }
  const kept = chosen.length === wanted && chosen.every(isCurrent) ? [] : present
  const target = group.operation?.nodeId ?? group.ownerId
  return [...new Set([...chosen, ...kept, target])].filter((nodeId) => nodeId !== group.ownerId).sort()
}

/** A current copy may be away for `max-lag`, so that a reboot causes no full copy to another node. */
function isSound(group: Group, sightings: readonly Sighting[], nodeId: string, isCurrent: boolean): boolean {
  const downForMs = group.nodes.get(nodeId)?.downForMs
  if (!group.suits(nodeId)) return false
  if (isCurrent) return (downForMs ?? 0) <= group.options.maxLagMs
  return downForMs === undefined && sightings.every(({ copies }) => !copies.get(nodeId)?.problem)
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
