/** Stores causes only when every manager can keep them. Until then, readers translate the texts. */
import { StoredTaskCause } from '../../proto/gen/objects.ts'
import { CAUSES_LEVEL } from '../shared/base/feature-level.ts'
import type { TaskCause } from '../shared/causes/tasks.ts'
import type { ReadView } from './store/contract.ts'

export const keepsCauses = (view: ReadView): boolean => (view.cluster()?.featureLevel ?? 0) >= CAUSES_LEVEL

/** Returns the value for `TaskStatus.cause`. */
export function toStoredCause(view: ReadView, cause: TaskCause | undefined): StoredTaskCause | undefined {
  return cause && keepsCauses(view) ? StoredTaskCause.create(cause) : undefined
}
