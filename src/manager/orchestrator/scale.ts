/** Chooses the slots to add or remove when a service is scaled. */
import { orderBySpread, type SpreadPath } from '../placement/index.ts'

/** The node and state of a slot's current task. */
export interface SlotState {
  /** '' if the task has no node yet. */
  readonly nodeId: string
  readonly isServing: boolean
}

/** Marks the lowest free slot as occupied, and returns its number. */
export function takeFreeSlot(slots: { readonly occupied: Set<number | string>; lowestFree: number }): number {
  let slot = slots.lowestFree
  while (slots.occupied.has(slot)) slot += 1
  slots.occupied.add(slot)
  slots.lowestFree = slot + 1
  return slot
}

/**
 * Returns the slots in the order of removal: first those without a serving task, then those whose removal keeps the
 * service best spread. Between equal slots the highest number goes first.
 *
 * @param pathOf returns where the slot's serving task runs, or undefined if it has none
 */
export function removalOrder(
  slots: Iterable<number>,
  pathOf: (slot: number) => SpreadPath | undefined,
): readonly number[] {
  const paths = new Map([...Float64Array.from([...slots]).sort()].map((slot) => [slot, pathOf(slot)]))
  const { serving = [], idle = [] } = Object.groupBy(paths.keys(), (slot) => (paths.get(slot) ? 'serving' : 'idle'))
  return [...orderBySpread(serving, (slot) => paths.get(slot) ?? []), ...idle].reverse()
}
