/** Stores causes only when every manager can keep them. Until then, readers translate the texts. */
import { StoredTaskCause, type Service, type NodeDescription } from '../../proto/gen/objects.ts'
import {
  CAUSES_LEVEL,
  ESTIMATES_LEVEL,
  DEVICE_VOLUMES_LEVEL,
  RESTRICTIONS_LEVEL,
} from '../shared/base/feature-level.ts'
import type { TaskCause } from '../shared/causes/tasks.ts'
import type { ReadView } from './store/contract.ts'

export const keepsCauses = (view: ReadView): boolean => (view.cluster()?.featureLevel ?? 0) >= CAUSES_LEVEL

/** Returns the value for `TaskStatus.cause`. */
export function toStoredCause(view: ReadView, cause: TaskCause | undefined): StoredTaskCause | undefined {
  if (cause === undefined || !keepsCauses(view)) return undefined
  const stored = StoredTaskCause.create(cause)
  const level = view.cluster()?.featureLevel ?? 0
  return {
    ...stored,
    ...(level < RESTRICTIONS_LEVEL && { restriction: undefined, stack: undefined }),
    ...(level < ESTIMATES_LEVEL && { usedBytes: undefined, reason: undefined }),
  }
}

/** Leaves out which task has stopped the service's update, unless that can be stored. */
export function withStorableCause(view: ReadView, service: Service): Service {
  const { updateStatus } = service
  if (updateStatus?.failedTaskId === undefined || keepsCauses(view)) return service
  return { ...service, updateStatus: { ...updateStatus, failedTaskId: undefined } }
}

export function toStorableDescription(view: ReadView, reported: NodeDescription): NodeDescription {
  if ((view.cluster()?.featureLevel ?? 0) >= DEVICE_VOLUMES_LEVEL) return reported
  const description = { ...reported, deviceVolumes: undefined }
  if (keepsCauses(view)) return description
  return { ...description, unreachableHostnames: undefined, userNamespaceProblem: undefined, addresses: undefined }
}
