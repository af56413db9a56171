/** Describes the task that a new task replaces, for the scheduler and the restart policy. Pure. */
import { TaskState, type Task, type Task_Predecessor as Predecessor } from '../../../proto/gen/objects.ts'
import { computeBackoffMs, type BackoffSchedule } from '../../shared/base/backoff.ts'
import { findTaskCause } from '../../shared/causes/tasks.ts'
import { MAX_TASK_BYTES } from '../placement/index.ts'
import { shouldRun, mayRun, measureLifeMs, newestFirst, lackedRoom } from './task-life.ts'

/** How long a task waits for the room that its predecessor lacked, before it starts anyway. Each kill doubles this. */
const ROOM_BACKOFF: BackoffSchedule = { firstMs: 10_000, maxMs: 5 * 60_000 }
/** A task that has lasted this long starts a new count. */
const BACKOFF_RESET_MS = 2 * ROOM_BACKOFF.maxMs
/** A task that has run this long before its growth killed it has shown that its normal size fits. */
const FIT_MS = 10_000
/** After so many shorter runs in a row, the size at which it was killed counts as its need. */
const MAX_SHORT_RUNS = 2

/** @param tasks all tasks of the slot. Returns undefined if none has had a node */
export function findPredecessor(tasks: readonly Task[]): Predecessor | undefined {
  const placed = tasks.filter((task) => task.nodeId !== '' && task.desiredState < TaskState.REMOVE).sort(newestFirst)
  // If a start-first replacement has failed, the older task still runs, or has ended only now.
  const current = placed.filter(shouldRun)
  const replaced = current.find(mayRun) ?? current[0] ?? placed[0]
  if (replaced === undefined) return undefined
  return {
    taskId: replaced.id,
    nodeId: replaced.nodeId,
    kills: 0,
    usedBytes: 0,
    isOptionalMove: false,
    overlaps: false,
  }
}

/** Returns the count of kills and the memory use to pass to the replacement of a failed task. */
export function countKills(failed: Task): Pick<Predecessor, 'kills' | 'usedBytes'> {
  const cause = findTaskCause(failed.status)
  const lifeMs = measureLifeMs(failed)
  const waitMs = failed.predecessor?.usedBytes ? roomBackoffMs(failed.predecessor) : 0
  const hasFitted = !lackedRoom(failed) && lifeMs - waitMs >= FIT_MS
  if (cause?.code !== 'evicted' || hasFitted) return { kills: 0, usedBytes: 0 }
  const earlier = lifeMs < BACKOFF_RESET_MS ? failed.predecessor : undefined
  const kills = (earlier?.kills ?? 0) + 1
  const neededBytes = lackedRoom(failed) || kills > MAX_SHORT_RUNS ? Math.min(cause.usedBytes, MAX_TASK_BYTES) : 0
  return { kills, usedBytes: Math.max(earlier?.usedBytes ?? 0, neededBytes) }
}

/** Returns true if the task replaces one that was killed because its node had no room for it. */
export const needsRoom = (task: Pick<Task, 'predecessor'>): boolean => (task.predecessor?.kills ?? 0) > 0

export function roomBackoffMs({ kills }: Predecessor): number {
  return computeBackoffMs(ROOM_BACKOFF, kills)
}
