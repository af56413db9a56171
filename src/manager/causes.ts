/** Omits the fields of causes and node descriptions that the feature level in force does not allow. */
import { StoredTaskCause, type NodeDescription } from '../../proto/gen/objects.ts'
import { ESTIMATES_LEVEL, DEVICE_VOLUMES_LEVEL, RESTRICTIONS_LEVEL } from '../shared/base/feature-level.ts'
import type { TaskCause } from '../shared/causes/tasks.ts'
import type { ReadView } from './store/contract.ts'

/** Returns the value for `TaskStatus.cause`. */
export function toStoredCause(view: ReadView, cause: TaskCause | undefined): StoredTaskCause | undefined {
  if (cause === undefined) return undefined
  const stored = StoredTaskCause.create(cause)
  const level = view.cluster()?.featureLevel ?? 0
  return {
    ...stored,
    ...(level < RESTRICTIONS_LEVEL && { restriction: undefined, stack: undefined }),
    ...(level < ESTIMATES_LEVEL && { usedBytes: undefined, reason: undefined }),
  }
}

export function toStorableDescription(view: ReadView, reported: NodeDescription): NodeDescription {
  if ((view.cluster()?.featureLevel ?? 0) >= DEVICE_VOLUMES_LEVEL) return reported
  return { ...reported, deviceVolumes: undefined }
}
