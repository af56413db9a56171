/** Selects and counts containers by their state, for `docker info` and for the parts that free disk space. */
import type { ImageUser } from '../../runtime/image/index.ts'
import type { EngineContext } from '../context.ts'
import { imageReferences } from '../files/image-mounts.ts'
import type { Container } from '../container.ts'
import { statusOf } from './inspect.ts'

const ACTIVE = ['running', 'restarting', 'paused']

export function listImageUsers({ containerIndex }: EngineContext, imageId: string): readonly ImageUser[] {
  return containerIndex.usersOf(imageId).map(({ id, container }) => ({
    containerId: id,
    running: container !== undefined && ACTIVE.includes(statusOf(container)),
    references: container === undefined ? [] : imageReferences(container.facts),
  }))
}

/** Returns true if the container is the current one of a replica, even if that is stopped or about to restart. */
export function belongsToReplica({ options }: EngineContext, { facts: { task } }: Container): boolean {
  return task !== undefined && options.mayTaskRunAgain?.(task.taskId) === true
}

/** Returns the containers of tasks that have ended, in the order in which they have ended. */
export function listEndedTasks(context: EngineContext): readonly { id: string; finishedMs: number }[] {
  return context.containerIndex
    .all()
    .filter(({ facts, progress, removing }) => facts.task !== undefined && progress.status === 'exited' && !removing)
    .filter((container) => !belongsToReplica(context, container))
    .map(({ id, progress }) => ({ id, finishedMs: Number(BigInt(progress.finishedNs || '0') / 1_000_000n) }))
    .sort((left, right) => left.finishedMs - right.finishedMs)
}

export function countByState({ containerIndex }: EngineContext): { running: number; paused: number; stopped: number } {
  const statuses = containerIndex.all().map(statusOf)
  const active = statuses.filter((status) => ACTIVE.includes(status))
  const paused = active.filter((status) => status === 'paused').length
  return { running: active.length - paused, paused, stopped: statuses.length - active.length }
}
