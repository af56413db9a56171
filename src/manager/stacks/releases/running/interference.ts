/** Finds changes that a user or the orchestrator has made to the objects of a running release. */
import { StepState, UpdateState } from '../../../../../proto/gen/objects.ts'
import type { ReleaseService, ReleaseStep, Service, ServiceSpec, Task } from '../../../../../proto/gen/objects.ts'
import type { ReleaseCause } from '../../../../shared/causes/releases.ts'
import { findFailedTaskId } from '../../../../shared/causes/tasks.ts'
import { listRuns } from '../../../../shared/service-spec/process.ts'
import { countRestores } from '../../../backup/state/index.ts'
import { createdAtMs, hasCrashed, findFailedRun } from '../../../task-rules/task-life.ts'
import { blameTask } from '../model/observe.ts'
import { isSameVersion } from '../model/records.ts'
import type { Run } from '../run.ts'
import type { ReleaseVerdict } from '../step-result.ts'

/** Returns a verdict if somebody else has changed or removed one of the release's services or new networks. */
export function findInterference(run: Run): ReleaseVerdict | undefined {
  if (isFromBackup(run)) return { cause: { code: 'cluster-restored' }, service: '' }
  // During a stack's first build no service exists, so a missing network is the only sign of `stack rm`.
  if (run.content.created.some(({ kind, id }) => kind === 'network' && run.view.get('network', id) === undefined))
    return { cause: { code: 'network-removed' }, service: '' }
  for (const entry of run.content.services) {
    const verdict = checkService(run, entry)
    if (verdict !== undefined) return verdict
  }
  return undefined
}

/**
 * Returns true if the release was restored from a backup of the cluster. It must not continue, because it may be the
 * release that destroyed the data.
 */
function isFromBackup({ release, view }: Run): boolean {
  const version = release.meta?.version ?? 0
  return version > 0 && countRestores(version) < countRestores(view.index)
}

function checkService(run: Run, entry: ReleaseService): ReleaseVerdict | undefined {
  const { name, preStartOf } = entry
  if (isMissing(run, entry)) return { cause: { code: 'service-removed', service: name }, service: '' }
  const step = run.changeOf(name)
  if (step === undefined || preStartOf !== '') return undefined
  const service = run.serviceOf(name)
  if (isSameVersion(expectedSpec(run, entry), service?.spec)) return undefined

  const cause = service && findRollbackCause(run, step, service)
  if (cause !== undefined) return { cause, service: name }
  return { cause: { code: 'service-changed', service: name, user: service?.changedBy ?? '' }, service: '' }
}

const expectedSpec = (run: Run, { name, spec, before }: ReleaseService): ServiceSpec | undefined =>
  run.changeOf(name)?.startedAtMs === 0 ? before : spec

/**
 * Returns true if somebody else has removed a service of the release.
 *
 * Finished `pre_start` jobs do not count, because the release removes them itself. Services that are not in the file do
 * not count either: a renamed database even waits for its predecessor's removal.
 */
export function isMissing(run: Run, entry: ReleaseService): boolean {
  if (entry.isLeftover) return false
  if (entry.preStartOf !== '' && run.changeOf(entry.name)?.state !== StepState.RUNNING) return false
  return expectedSpec(run, entry) !== undefined && run.serviceOf(entry.name) === undefined
}

/**
 * Returns the crash that made the orchestrator roll a service back, if any. With `failure_action: rollback`, the
 * orchestrator may act before the release sees the crash.
 */
export function findRollbackCause(run: Run, step: ReleaseStep, service: Service): ReleaseCause | undefined {
  const { updateStatus } = service
  const isRolledBack = updateStatus !== undefined && updateStatus.state >= UpdateState.ROLLBACK_STARTED
  if (step.startedAtMs === 0 || !isRolledBack) return undefined
  const task = run.view.get('task', findFailedTaskId(updateStatus) ?? '') ?? findCrashSince(run, service, step)
  return task && blameTask(service, findFailedRun(task) ?? task)
}

function findCrashSince(run: Run, { id }: Service, { startedAtMs }: ReleaseStep): Task | undefined {
  return listRuns(run.view.tasks({ serviceId: id })).find(
    (task) => hasCrashed(task) && createdAtMs(task) >= startedAtMs,
  )
}
