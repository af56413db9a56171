/** Decides from the estimates whether the cluster needs another machine. Pure. */
import { Capacity, type Capacity_NodeLoss as NodeLoss } from '../../../proto/gen/forecast.ts'
import { capEstimate, computeBalance, findEstimate, takesTasks, toDeclaredResources } from '../placement/index.ts'
import type { MemoryBalance, SamplesByNode } from '../placement/index.ts'
import type { ReadView } from '../store/index.ts'
import { isLost } from '../task-rules/task-life.ts'

export function computeCapacity(view: ReadView, samples: SamplesByNode): Capacity {
  const nodes = [...view.list('node')].filter((node) => !isLost(node))
  const balances = nodes.map((node) => computeBalance(view, node, samples))
  const footprints = Map.groupBy(
    balances.flatMap(({ tasks }) => [...tasks]),
    ([task]) => task.serviceId,
  )
  const estimates = [...view.list('service')].flatMap(({ id, spec }) => {
    const estimate = findEstimate(view, id)
    if (estimate === undefined) return []
    // One node alone cannot raise the stored estimate, but its large replica counts there, and for its replacement.
    const sizes = footprints.get(id)?.map(([, { currentMemory }]) => currentMemory) ?? []
    const memoryBytes = sizes.reduce((left, right) => Math.max(left, right), estimate.memoryBytes)
    return [[id, capEstimate({ ...estimate, memoryBytes }, toDeclaredResources(spec?.task))] as const]
  })
  return {
    estimates: Object.fromEntries(estimates),
    headroomBytes: Object.fromEntries(balances.map(({ node, headroom }) => [node.id, toSafeInteger(headroom)])),
    largestNode: forecastLoss(balances.filter(({ node }) => takesTasks(node))),
  }
}

/**
 * Gives each task of the largest node, the largest task first, to the other node with the most headroom. This considers
 * only memory: `forecastNode` also knows constraints, volumes and the managers' majority.
 */
function forecastLoss(balances: readonly MemoryBalance[]): NodeLoss | undefined {
  const [largest, ...others] = balances.toSorted((a, b) => b.capacity - a.capacity || a.headroom - b.headroom)
  if (largest === undefined) return undefined
  // Global and one-off tasks have no slot, and are not replaced on another node.
  const replaced = [...largest.tasks].filter(([{ slot }]) => slot > 0)
  const sizes = replaced.map(([, { peakMemory }]) => peakMemory).sort((a, b) => b - a)
  const rooms = others.map(({ headroom }) => Math.max(0, headroom))
  let missingBytes = 0
  for (const size of sizes) {
    rooms.sort((a, b) => b - a)
    const [room = 0] = rooms
    if (room >= size) rooms[0] = room - size
    else missingBytes += size
  }
  const hostname = largest.node.description?.hostname ?? largest.node.id
  return { hostname, otherNodes: others.length, missingBytes: toSafeInteger(missingBytes) }
}

/** A node can report amounts whose sum the reply could not encode. */
const toSafeInteger = (bytes: number): number =>
  Math.round(Math.min(Math.max(bytes, Number.MIN_SAFE_INTEGER), Number.MAX_SAFE_INTEGER))
