/** Ends a release: goes back after a failure, and removes what is no longer needed. */
import { FailureAction, ReleaseState, StepKind, StepState, TaskState } from '../../../../proto/gen/objects.ts'
import type { ReleaseStep, Service, Task } from '../../../../proto/gen/objects.ts'
import { EssaimError } from '../../../shared/base/errors.ts'
import { isHeldBack } from '../../../shared/service-spec/databases.ts'
import { dropCopies } from '../../backup/index.ts'
import { endImages } from '../images/index.ts'
import { checkUnused } from '../../control/networks.ts'
import { shorten } from '../../history/changes.ts'
import { createdAtMs, isLost, isWanted, mayRun, stateOf } from '../../orchestrator/task-life.ts'
import { isPaused } from '../../orchestrator/update-status.ts'
import { removeService } from '../../service-versions.ts'
import { formatImage, isOtherServer } from './databases.ts'
import { CRASHES_AT_FIRST_START, failureActionOf, isMissing, type ReleaseVerdict } from './judge.ts'
import { findFailure, findLiveTask, formatLostNode, isSettled, isSurplusReplica, observe } from './observe.ts'
import { FILE_KINDS, listNeededFiles } from './plan-files.ts'
import { hasEnded, isChange, isSameVersion, newStep } from './records.ts'
import type { Run } from './run.ts'
import { runsOnce, sharesData, withManualScaling } from './specs.ts'
import { restoreService, stopJob } from './writes.ts'

/** After this time the release ends all the same. The orchestrator keeps working towards the restored specs. */
const GO_BACK_LIMIT_MS = 10 * 60_000
/** The wait for a task of the failed version to stop. Its grace period may be hours. */
const STOP_LIMIT_MS = 30_000
const MAX_ERROR_LENGTH = 1_000
/** Further objects stay until the next release. A transaction has 200 changes. */
const MAX_REMOVALS = 150

/** Stops the release's steps, and adds one for each change that has to be undone. */
export function goBack(run: Run, verdict: ReleaseVerdict): void {
  const { name, error, taskId, cancelled = false } = verdict
  const { steps, id } = run.release
  const undone = listUndone(run, verdict)
  const staying = listDatabasesThatStay(run, undone)
  const reverts = undone
    .filter((step) => !staying.includes(step.name))
    .map((step) => newStep(StepKind.REVERT, step.name))
  for (const job of steps) if (job.kind === StepKind.JOB && hasChanged(job) && job.name !== name) noteJob(run, job)
  endImages(run.view, id, 'the release has ended')
  const causes = listCauses(steps, verdict)
  const toEnded = (step: ReleaseStep): ReleaseStep =>
    causes.includes(step)
      ? { ...step, state: StepState.FAILED }
      : hasEnded(step)
        ? step
        : { ...step, state: StepState.SKIPPED }
  run.change({
    state: ReleaseState.REVERTING,
    deadlineMs: run.nowMs + GO_BACK_LIMIT_MS,
    error: shorten(error, MAX_ERROR_LENGTH),
    cancelled,
    failedTaskId: taskId,
    steps: [...steps.map(toEnded), ...reverts.reverse()],
  })
}

/** Returns the steps that have failed. A service can have two: its build, and its change. */
function listCauses(steps: readonly ReleaseStep[], { name, cancelled }: ReleaseVerdict): readonly ReleaseStep[] {
  const named = steps.filter((step) => step.name === name)
  if (name === '') return cancelled === true ? [] : named.filter(({ state }) => state === StepState.RUNNING)
  const isOpenBuild = (step: ReleaseStep): boolean => step.kind === StepKind.BUILD && !hasEnded(step)
  return named.filter(steps.some(isOpenBuild) ? isOpenBuild : isChange)
}

/** Returns the changes that have to be taken back. */
function listUndone(run: Run, { name, cancelled }: ReleaseVerdict): readonly ReleaseStep[] {
  const changed = run.release.steps.filter(hasChanged)
  const pauses = failureActionOf(run, name) === FailureAction.PAUSE && changed.some((step) => step.name === name)
  if (pauses && cancelled !== true) {
    run.note(`nothing has gone back, because the failure_action of ${name} is pause`)
    return changed.filter((step) => step.kind === StepKind.JOB && !hasEnded(step))
  }
  if (!run.content.services.some((each) => isMissing(run, each))) return changed
  // Somebody may be removing the stack. So nothing is created again. Nothing is removed either, because `stack rm` fails
  // for an object that it has listed and then does not find.
  run.view.update('releaseContent', { ...run.content, created: [] })
  const created = changed.filter((step) => run.entryOf(step.name).before === undefined)
  if (created.length > 0) run.note('what the release has created stays, because somebody has removed a service')
  return changed.filter((step) => step.kind !== StepKind.REMOVE && !created.includes(step))
}

function noteJob(run: Run, { name, state, serviceId }: ReleaseStep): void {
  if (state === StepState.FAILED) return
  const service = run.view.get('service', serviceId)
  const hasCompleted = service === undefined ? state === StepState.DONE : isSettled(observe(run.view, service))
  const what = hasCompleted ? 'has run' : 'was stopped before it had completed'
  run.note(`the job ${name} ${what}; what it has done to the data stays`)
}

const hasChanged = (step: ReleaseStep): boolean => isChange(step) && step.startedAtMs > 0

/** Returns the databases whose new server may have opened the files, and their predecessors under another name. */
function listDatabasesThatStay(run: Run, changed: readonly ReleaseStep[]): readonly string[] {
  const entries = changed.map(({ name }) => run.entryOf(name))
  return changed.flatMap((step) => {
    const { name, spec } = run.entryOf(step.name)
    const old = entries.find(({ before, wasDatabase }) => isOtherServer(spec, before, wasDatabase))
    if (old === undefined || !mayHaveStarted(run, step)) return []
    run.note(
      `the database ${name} stays on ${formatImage(spec)}, because an older server may not be able to read its files now; ` +
        `if it has not changed them, "essaim stack rollback --older-databases ${run.release.stack}" takes it back`,
    )
    return [name, old.name]
  })
}

function mayHaveStarted(run: Run, { serviceId, startedAtMs }: ReleaseStep): boolean {
  return [...run.view.tasks({ serviceId })].some(
    (task) =>
      createdAtMs(task) >= startedAtMs &&
      task.desiredState > TaskState.READY &&
      stateOf(task) >= TaskState.ASSIGNED &&
      stateOf(task) !== TaskState.REJECTED,
  )
}

/** Carries out the steps that go back. Like `advance`, it changes at most one service. */
export function revert(run: Run): void {
  const isLate = run.nowMs >= run.release.deadlineMs
  for (const step of run.release.steps.filter((each) => each.kind === StepKind.REVERT && !hasEnded(each))) {
    if (step.state === StepState.PENDING) {
      if (undo(run, step, isLate)) return
    } else follow(run, step, isLate)
  }
  if (run.release.steps.every(hasEnded) && !awaitsLog(run)) finish(run)
}

/** Ends the wait for the earlier versions, once all services have their specs again. A fix may be urgent. */
export function stopWaiting(run: Run): void {
  const open = run.release.steps.filter((step) => !hasEnded(step))
  if (open.some(({ state }) => state === StepState.PENDING)) return
  for (const step of open) {
    run.end(step, StepState.SKIPPED)
    run.note(`${step.name} is still going back; the release no longer waits for it`)
  }
}

/** Ends a release that cannot even go back, so that it does not block its stack. */
export function abandon(run: Run, why: string): void {
  for (const step of run.release.steps.filter((each) => !hasEnded(each))) fail(run, step, why)
  run.change({ state: ReleaseState.FAILED, endedAtMs: run.context.dateMs })
}

const awaitsLog = ({ release }: Run): boolean => release.failedTaskId !== '' && release.lastLines === undefined

/** Returns true if it has changed a service. */
function undo(run: Run, step: ReleaseStep, isLate: boolean): boolean {
  const entry = run.entryOf(step.name)
  const service = run.serviceOf(step.name)
  if (stopJob(run.view, service)) return true
  // The new server may have started since the release began to go back.
  const stays = listDatabasesThatStay(run, run.release.steps.filter(hasChanged)).includes(step.name)
  if (stays || !isSameVersion(entry.spec, service?.spec)) {
    // The orchestrator has already rolled it back, or else it keeps what it has now.
    if (isSameVersion(entry.before, service?.spec)) run.start(step, service?.id)
    else run.end(step, StepState.SKIPPED)
    return false
  }
  const isNew = entry.before === undefined || runsOnce(entry.spec) !== runsOnce(entry.before)
  return service !== undefined && isNew ? withdraw(run, step, service, isLate) : restore(run, step, service, isLate)
}

/** Removes a service that the release has created. One that it has turned into a job stays a job, or it would run again. */
function withdraw(run: Run, step: ReleaseStep, service: Service, isLate: boolean): boolean {
  if (!isLate && (awaitsLog(run) || (runsOnce(service.spec) && findLiveTask(run.view, service.id, false)))) return false
  // The next release has to know of a run that may not have ended.
  const lost = runsOnce(service.spec) ? findLiveTask(run.view, service.id, true) : undefined
  if (lost !== undefined) run.note(`the job ${step.name} stays: ${formatLostNode(run.view, lost)}`)
  if (lost !== undefined || run.entryOf(step.name).before !== undefined) {
    run.end(step, StepState.SKIPPED)
    return false
  }
  removeService(run.view, service.id)
  run.start(step, service.id)
  return true
}

function restore(run: Run, step: ReleaseStep, service: Service | undefined, isLate: boolean): boolean {
  const entry = run.entryOf(step.name)
  // A service that was removed returns when its successor has given up its files.
  const hasSuccessor = (each: ReleaseStep): boolean =>
    each.kind === StepKind.REVERT &&
    !hasEnded(each) &&
    run.entryOf(each.name).spec !== undefined &&
    sharesData(entry.before, run.entryOf(each.name).spec)
  if (entry.before === undefined || (service === undefined && !isLate && run.release.steps.some(hasSuccessor)))
    return false
  try {
    run.start(step, restoreService(run.writer, entry, withManualScaling(entry.before, entry.spec, service?.spec)).id)
    return true
  } catch (error) {
    if (!(error instanceof EssaimError)) throw error
    // Another service of the release may still have to give the port back.
    const isEarly = run.release.steps.some(
      (each) => each.kind === StepKind.REVERT && each.name !== step.name && !hasEnded(each),
    )
    if (error.code === 'port-in-use' && isEarly && !isLate) return false
    fail(run, step, error.message)
    return false
  }
}

function follow(run: Run, step: ReleaseStep, isLate: boolean): void {
  const service = run.view.get('service', step.serviceId)
  const observation = service && service.jobStatus === undefined ? observe(run.view, service) : undefined
  const hasStopped = (): boolean =>
    service?.schedule !== undefined || findLiveTask(run.view, step.serviceId, false) === undefined
  const crashes = service && isPaused(service) ? 1 : CRASHES_AT_FIRST_START
  const failure = observation && findFailure(run, observation, { sinceMs: step.startedAtMs, crashes })
  const blocked =
    service && [...run.view.tasks({ serviceId: service.id })].find((task) => isWanted(task) && waitsForGood(run, task))
  if (observation ? isSettled(observation) : hasStopped()) {
    // Until then, the failed version may still work on a queue, and `exec` may enter it.
    if (isLate || ![...run.view.tasks({ serviceId: step.serviceId })].some((task) => isStopping(run, task)))
      run.end(step)
  } else if (failure !== undefined) fail(run, step, failure.error)
  else if (blocked !== undefined) fail(run, step, blocked.status?.error ?? '')
  else if (isLate) fail(run, step, 'its tasks were not replaced in time')
}

/** Returns true if the task waits for a database server that going back will not stop. */
function waitsForGood({ view, release }: Run, task: Task): boolean {
  const [, other] = (isHeldBack(task.status) && /"docker service rm (\S+)"/.exec(task.status?.error ?? '')) || []
  if (other === undefined) return isSurplusReplica(task)
  return (
    view.byName('service', other).length > 0 && release.steps.every((step) => step.name !== other || hasEnded(step))
  )
}

const isStopping = ({ view, nowMs }: Run, task: Task): boolean =>
  mayRun(task) &&
  !isWanted(task) &&
  !isLost(view.get('node', task.nodeId)) &&
  nowMs - (task.meta?.updatedAtMs ?? 0) < STOP_LIMIT_MS

function fail(run: Run, step: ReleaseStep, why: string): void {
  run.end(step, StepState.FAILED)
  run.note(shorten(`${step.name} has not gone back completely: ${why}`, MAX_ERROR_LENGTH))
}

/** Removes the jobs of `pre_start` and the objects that are no longer needed, and gives the release its final state. */
export function finish(run: Run): void {
  const { view, content, release } = run
  for (const { name, preStartOf } of content.services) {
    const job = preStartOf === '' ? undefined : run.serviceOf(name)
    if (job === undefined || findLiveTask(view, job.id, true)) continue
    removeService(view, job.id)
    return
  }
  const hasFailed = release.state === ReleaseState.REVERTING
  // This takes a transaction of its own.
  const copied = release.steps.find(({ volumeIds }) => hasFailed && volumeIds.length > 0)
  if (copied) {
    dropCopies(view, copied.volumeIds, run.nowMs)
    run.changeStep(copied, { volumeIds: [] })
    return
  }
  const state = !hasFailed ? ReleaseState.COMPLETE : release.cancelled ? ReleaseState.CANCELLED : ReleaseState.FAILED
  run.change({ state, endedAtMs: run.context.dateMs })
  // What the release itself needed in order to go back is free now.
  run.save()
  removeUnused(run, (hasFailed ? content.created : content.obsolete).slice(0, MAX_REMOVALS))
}

function removeUnused({ view, release }: Run, objects: Run['content']['created']): void {
  for (const kind of FILE_KINDS) {
    const files = objects.filter((each) => each.kind === kind && view.get(kind, each.id) !== undefined)
    const needed = files.length === 0 ? undefined : listNeededFiles(view, release.stack, kind)
    for (const { id } of files) if (needed?.has(id) === false) view.remove(kind, id)
  }
  for (const network of objects.flatMap(({ kind, id }) => (kind === 'network' ? (view.get(kind, id) ?? []) : []))) {
    try {
      checkUnused(view, network)
      view.remove('network', network.id)
    } catch (error) {
      // A container has joined it. The next deployment reports it.
      if (!(error instanceof EssaimError)) throw error
    }
  }
}
