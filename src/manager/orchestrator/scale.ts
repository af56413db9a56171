/** Chooses the slots to add or remove when a service is scaled. Pure. */

/** The node and state of a slot's current task. */
export interface SlotState {
  /** '' if the task has no node yet. */
  readonly nodeId: string
  readonly running: boolean
}

/** Returns the `count` lowest free slot numbers, starting at `first`. */
export function freeSlots(taken: ReadonlySet<unknown>, count: number, first = 1): readonly number[] {
  const free: number[] = []
  for (let slot = first; free.length < count; slot += 1) if (!taken.has(slot)) free.push(slot)
  return free
}

/**
 * Returns the slots in the order of removal: first those without a running task, then those on the nodes with the most
 * tasks of this service. It takes one task per node in turn, so that the remaining tasks stay evenly distributed.
 * Between equal slots the highest number goes first. Takes linear time, except for sorting the numbers.
 */
export function removalOrder(
  slots: Iterable<number>,
  placeOf: (slot: number) => SlotState | undefined,
): readonly number[] {
  const idle: number[] = []
  const onNode = new Map<string, number>()
  /** Slots grouped by how many lower slots have their task on the same node. */
  const byPosition: number[][] = []
  for (const slot of Float64Array.from([...slots]).sort()) {
    const place = placeOf(slot)
    if (place?.running !== true) {
      idle.push(slot)
      continue
    }
    const position = onNode.get(place.nodeId) ?? 0
    onNode.set(place.nodeId, position + 1)
    const bucket = byPosition[position]
    if (bucket === undefined) byPosition[position] = [slot]
    else bucket.push(slot)
  }
  return [...byPosition.flat(), ...idle].reverse()
}
