/**
 * Returns the changed service when an update starts, pauses, completes or is rolled back. Pure; the messages are
 * Docker's.
 */
import { FailureAction, UpdateOrder, UpdateState, type Service, type UpdateConfig } from '../../../proto/gen/objects.ts'
import { needsStopFirst } from '../volumes/index.ts'

/** Docker's default. */
export const DEFAULT_MONITOR_MS = 5_000

const NO_CONFIG: UpdateConfig = {
  parallelism: 1,
  delayNs: 0,
  failureAction: 0,
  monitorNs: undefined,
  maxFailureRatio: 0,
  order: UpdateOrder.STOP_FIRST,
}

export function isRollingBack(service: Service): boolean {
  return service.updateStatus?.state === UpdateState.ROLLBACK_STARTED
}

export function isUpdating(service: Service): boolean {
  return service.updateStatus?.state === UpdateState.UPDATING || isRollingBack(service)
}

export function isPaused(service: Service): boolean {
  const state = service.updateStatus?.state
  return state === UpdateState.PAUSED || state === UpdateState.ROLLBACK_PAUSED
}

/** Returns the configuration of the current update. A rollback uses the rollback configuration of the restored spec. */
export function updateConfigOf(service: Service): UpdateConfig {
  const rollback = isRollingBack(service) || service.updateStatus?.state === UpdateState.ROLLBACK_PAUSED
  if (rollback) return service.spec?.rollback ?? NO_CONFIG
  const config = service.spec?.update ?? NO_CONFIG
  // Nobody watches an automatic image update, so a failure rolls it back instead of pausing it.
  const isAutomatic = service.specVersion !== 0 && service.imageUpdate?.specVersion === service.specVersion
  if (isAutomatic) return { ...config, failureAction: FailureAction.ROLLBACK }
  return hasNoWayBack(service) ? { ...config, failureAction: FailureAction.CONTINUE } : config
}

/**
 * Returns true if only a user may bring this version of the spec back. A release has replaced it while it was stopped
 * or did not work, and may have migrated its data. Later changes of the service do not alter that.
 */
export function isBeyondReturn({ unverified }: Service, specVersion: number): boolean {
  return unverified !== undefined && !unverified.wasInterrupted && specVersion < unverified.specVersion
}

/** Returns true if a failed update has no version that it could keep or restore. */
function hasNoWayBack(service: Service): boolean {
  const { unverified, specVersion, previousSpec, previousSpecVersion } = service
  if (unverified?.specVersion === specVersion) return !unverified.wasInterrupted
  return previousSpec !== undefined && isBeyondReturn(service, previousSpecVersion)
}

export function isStartFirst(service: Service): boolean {
  if (needsStopFirst(service)) return false
  return service.startFirstVersion === service.specVersion || updateConfigOf(service).order === UpdateOrder.START_FIRST
}

export function updateStarted(service: Service, nowMs: number): Service {
  const updateStatus = {
    state: UpdateState.UPDATING,
    startedAtMs: nowMs,
    completedAtMs: 0,
    message: 'update in progress',
  }
  return { ...service, updateStatus }
}

export function updateCompleted(service: Service, nowMs: number): Service {
  const rollback = isRollingBack(service)
  return {
    ...service,
    updateStatus: {
      startedAtMs: service.updateStatus?.startedAtMs ?? nowMs,
      state: rollback ? UpdateState.ROLLBACK_COMPLETED : UpdateState.COMPLETED,
      completedAtMs: nowMs,
      message: rollback ? 'rollback completed' : 'update completed',
    },
  }
}

export function updatePaused(service: Service, taskId: string, nowMs: number): Service {
  const rollback = isRollingBack(service)
  return {
    ...service,
    updateStatus: {
      startedAtMs: service.updateStatus?.startedAtMs ?? nowMs,
      completedAtMs: 0,
      state: rollback ? UpdateState.ROLLBACK_PAUSED : UpdateState.PAUSED,
      message: `${rollback ? 'rollback' : 'update'} paused due to failure or early termination of task ${taskId}`,
      failedTaskId: taskId,
    },
  }
}

/**
 * Restores the previous spec and deletes it from the service, so that a rollback is never rolled back. Returns
 * undefined without a previous spec.
 */
export function updateRolledBack(service: Service, taskId: string, nowMs: number): Service | undefined {
  if (service.previousSpec === undefined) return undefined
  return {
    ...service,
    spec: service.previousSpec,
    specVersion: service.previousSpecVersion,
    previousSpec: undefined,
    previousSpecVersion: 0,
    updateStatus: {
      state: UpdateState.ROLLBACK_STARTED,
      startedAtMs: nowMs,
      completedAtMs: 0,
      message: `update rolled back due to failure or early termination of task ${taskId}`,
      failedTaskId: taskId,
    },
  }
}
