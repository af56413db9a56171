/** Reads the recorded stop of a service. See docs/design/stops.md. Pure. */
import { TaskState, type Service, type StopOrder, type Task } from '../../../proto/gen/objects.ts'

type Slotted = Pick<Task, 'slot' | 'nodeId'>

/** Returns the entry of `ServiceStop.slots` for a task: its slot number, or its node's id if the service is global. */
export const toSlotKey = ({ slot, nodeId }: Slotted): string => (slot > 0 ? String(slot) : nodeId)

/** Returns the order that keeps a slot stopped, or undefined if the slot may run. */
export function findStopOrder({ stop }: Pick<Service, 'stop'>, slotKey: string): StopOrder | undefined {
  if (stop === undefined) return undefined
  const isListed = stop.slots.includes(slotKey)
  const isStopped = stop.isWhole ? !isListed : isListed
  return isStopped ? stop.order : undefined
}

/** Returns true if any replica is stopped, and nobody has asked for its start. */
export const staysStopped = ({ stop }: Pick<Service, 'stop'>): boolean => stop !== undefined && stop.start === undefined

/** Returns true if the task belongs to a stopped replica, and keeps that replica's container. */
export function isHalted({ stop, desiredState, status }: Task): boolean {
  const hasEnded = (status?.state ?? TaskState.NEW) > TaskState.RUNNING
  return stop !== undefined && desiredState === TaskState.READY && !hasEnded
}
