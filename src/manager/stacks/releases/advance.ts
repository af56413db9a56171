/**
 * Carries out the steps of a running release. Each call looks at the store, and makes at most one change to a service,
 * in the transaction that records it. So a new leader repeats nothing, and leaves nothing out.
 */
import { DependencyCondition, FailureAction, StepKind, StepState, UpdateState } from '../../../../proto/gen/objects.ts'
import type { ReleaseDependency, ReleaseStep, Service } from '../../../../proto/gen/objects.ts'
import { EssaimError } from '../../../shared/base/errors.ts'
import { formatDuration } from '../../../shared/base/units.ts'
import { parsePolicies } from '../../automation/policy.ts'
import { imagesState, withBuiltImages } from '../images/index.ts'
import { isPaused, updateStarted } from '../../orchestrator/update-status.ts'
import { copy } from './copies.ts'
import { finish, goBack } from './ending.ts'
import { CRASHES_AT_FIRST_START, failureActionOf, findInterference, isProven } from './judge.ts'
import { judgeStart, judgeStep, noteFewRequests, type ReleaseVerdict } from './judge.ts'
import { findEarlierRun, findFailure, findLiveTask, isSettled, observe, type Failure } from './observe.ts'
import { listWaiting } from './order.ts'
import { awaitsNodes, lacksService } from './outages.ts'
import { describeProgress } from './progress.ts'
import { hasEnded, isChange, isWrite, listServices } from './records.ts'
import type { Run } from './run.ts'
import { isScheduled } from './specs.ts'
import { awaitNode, awaitPorts, deployService, dropService, stopJob } from './writes.ts'

/** For a job that is restarted without a limit. */
const JOB_ATTEMPTS = 3
/** A job that no service waits for may be a batch of many hours. After this time, it runs on without the release. */
const UNAWAITED_JOB_MS = 5 * 60_000
/** The tasks of a pruned service may have a grace period of hours. If nothing needs their place, they stop without the release. */
const LAST_STOP_MS = 60_000

/** `wrote`: the step has changed another object, and the transaction has no room for a second one. */
type Result = ReleaseVerdict | 'wrote' | undefined

export function advance(run: Run): void {
  const result = findInterference(run) ?? takeSteps(run)
  if (result === 'wrote') return
  const blamesTasks = result?.cancelled !== true && run.release.steps.some((step) => isJudged(step, result?.name))
  const waits = awaitsNodes(run, blamesTasks) || result === undefined || awaitsMigration(run, result)
  const verdict = waits ? findTimeOut(run) : result
  if (verdict !== undefined) goBack(run, verdict)
  else if (result === undefined && run.release.steps.every(hasEnded)) finish(run)
}

const isJudged = (step: ReleaseStep, name: string | undefined): boolean =>
  step.name === name && step.watched && step.startedAtMs > 0

/** The steps that have started come first, so that no further service is changed after a failure. */
function takeSteps(run: Run): Result {
  const indexes = [...run.release.steps.keys()]
  const isPending = (index: number): boolean => run.release.steps[index]?.state === StepState.PENDING
  for (const index of indexes.sort((a, b) => Number(isPending(a)) - Number(isPending(b)))) {
    const { steps } = run.release
    const step = steps[index]
    if (step === undefined || (isPending(index) && !isDue(steps, step))) continue
    const result = STEPS[step.kind]?.(run, step)
    if (result !== undefined) return result
  }
  return undefined
}

/** Steps of one phase run at the same time. A phase begins when the earlier ones have ended. */
function isDue(steps: readonly ReleaseStep[], step: ReleaseStep): boolean {
  const phase = phaseOf(steps, step)
  return steps.slice(0, steps.indexOf(step)).every((each) => hasEnded(each) || phaseOf(steps, each) === phase)
}

/** A migration that is stopped may leave the data half changed. So the failure of another step waits for its end. */
function awaitsMigration(run: Run, { name, cancelled }: ReleaseVerdict): boolean {
  const runs = (step: ReleaseStep): boolean =>
    step.state === StepState.RUNNING &&
    step.name !== name &&
    run.isMigration(step) &&
    findLiveTask(run.view, step.serviceId, false) !== undefined
  return cancelled !== true && run.release.steps.some(runs)
}

/** A removal that makes room for another service belongs to the updates. */
function phaseOf(steps: readonly ReleaseStep[], step: ReleaseStep): StepKind {
  const makesRoom = step.kind === StepKind.REMOVE && steps.indexOf(step) < steps.findLastIndex(isWrite)
  return isWrite(step) || makesRoom ? StepKind.UPDATE : step.kind
}

function findTimeOut(run: Run): ReleaseVerdict | undefined {
  const { steps, deadlineMs, meta } = run.release
  const open = steps.find(({ state }) => state === StepState.RUNNING) ?? steps.find((step) => !hasEnded(step))
  if (open === undefined || run.nowMs < deadlineMs) return undefined
  const limit = formatDuration(Math.round((deadlineMs - (meta?.createdAtMs ?? 0)) / 1000) * 1e9)
  const where = [open.name, describeProgress(run.view, run.release, open)].filter(Boolean).join(': ')
  return { name: '', error: `the release did not end within ${limit}${where && ` (${where})`}`, taskId: '' }
}

const STEPS: Readonly<Partial<Record<StepKind, (run: Run, step: ReleaseStep) => Result>>> = {
  [StepKind.BUILD]: build,
  [StepKind.DISTRIBUTE]: distribute,
  [StepKind.COPY]: copy,
  [StepKind.JOB]: (run, step) => (step.state === StepState.PENDING ? write(run, step) : followJob(run, step)),
  [StepKind.UPDATE]: (run, step) => (step.state === StepState.PENDING ? write(run, step) : followUpdate(run, step)),
  [StepKind.REMOVE]: remove,
  [StepKind.WATCH]: watch,
}

function build(run: Run, step: ReleaseStep): Result {
  if (hasEnded(step)) return undefined
  const { builds, state, error } = imagesState(run.view, run.release.id)
  const own = builds.filter(({ service }) => service === step.name).map((each) => each.state)
  if (own.includes('failed')) return { name: step.name, error, taskId: '' }
  if (own.every((each) => each === 'done')) run.end(step)
  else if (step.state === StepState.PENDING && own.includes('running')) run.start(step)
  else if (state === 'failed' && builds.every((each) => each.state !== 'failed')) return { name: '', error, taskId: '' }
  return undefined
}

function distribute(run: Run, step: ReleaseStep): Result {
  if (hasEnded(step)) return undefined
  const { view, content } = run
  const { state, error } = imagesState(view, content.id)
  if (step.state === StepState.PENDING) run.start(step)
  if (state !== 'done') return state === 'failed' ? { name: '', error, taskId: '' } : undefined
  run.end(step)
  const services = content.services.map((each) => ({
    ...each,
    spec: each.spec && withBuiltImages(view, content.id, each.spec),
  }))
  if (services.every(({ spec }, index) => spec === content.services[index]?.spec)) return undefined
  view.update('releaseContent', { ...content, services })
  return 'wrote'
}

/** Returns true if the step may make its change now. */
function mayStart(run: Run, { name, needs }: ReleaseStep): boolean | ReleaseVerdict {
  // The cluster may have been without a leader for long, or restored from a backup.
  if (run.nowMs >= run.release.deadlineMs) return false
  // The autoscaler wakes such services for a release: a migration needs its database, and new tasks must be judged.
  const sleeps = ({ spec, scaling }: Service): boolean =>
    scaling?.replicas === 0 && parsePolicies(spec).scale?.withStack === true
  if (listServices(run.view, run.release.stack).some(sleeps)) return false
  for (const need of needs) {
    const state = checkNeed(run, need)
    if (state === 'waiting') return false
    if (state === 'met') continue
    if (!need.optional) return { ...state, name: '', error: `${name} waits for ${need.service}, but ${state.error}` }
    run.note(`${name} did not wait for ${need.service}: ${state.error}`)
  }
  return true
}

function write(run: Run, step: ReleaseStep): Result {
  const { name } = step
  const isFree = mayStart(run, step)
  if (isFree !== true) return isFree || undefined
  const { spec, ...entry } = run.entryOf(name)
  const current = run.serviceOf(name)
  // A migration must not run twice at the same time, so its earlier run has to end first.
  if (run.isMigration(step) && findEarlierRun(run.view, run.release.stack, name)) return undefined
  return attempt(step, () => {
    if (spec === undefined) return
    const task = spec.task && { ...spec.task, forceUpdate: current?.spec?.task?.forceUpdate ?? 0 }
    const { service } = deployService(run.writer, { ...entry, spec: { ...spec, task } })
    if (step.watched) awaitPorts(run.view, service)
    if (run.isMigration(step)) awaitNode(run.view, service)
    run.start(step, service.id)
  })
}

/** The cluster may have changed since the plan. The checks come before the write, so a refusal leaves nothing behind. */
function attempt({ name }: ReleaseStep, change: () => void): Result {
  try {
    change()
    return 'wrote'
  } catch (error) {
    if (!(error instanceof EssaimError)) throw error
    return { name, error: `${name} cannot be changed: ${error.message}`, taskId: '' }
  }
}

function checkNeed(run: Run, { service: name, condition }: ReleaseDependency): 'met' | 'waiting' | Failure {
  const step = run.release.steps.find((each) => each.name === name && isChange(each))
  if (step?.state === StepState.PENDING) return 'waiting'
  if (condition === DependencyCondition.AFTER) return step === undefined || hasEnded(step) ? 'met' : 'waiting'
  const service = run.serviceOf(name)
  if (service === undefined || step?.state === StepState.FAILED) return { error: 'it has failed', taskId: '' }
  if (isScheduled(service)) return 'met'
  const observation = observe(run.view, service)
  const { started, ready, completed, wanted } = observation
  const needsHealth = condition === DependencyCondition.HEALTHY && service.jobStatus === undefined
  const count = condition === DependencyCondition.COMPLETED ? completed : needsHealth ? ready : started
  if (count >= wanted) return 'met'
  // Its own step reports its failure.
  if (step !== undefined && !hasEnded(step)) return 'waiting'
  const patience = { sinceMs: run.release.meta?.createdAtMs ?? 0, crashes: CRASHES_AT_FIRST_START }
  return findFailure(run, observation, patience) ?? 'waiting'
}

function followJob(run: Run, step: ReleaseStep): Result {
  const service = run.serviceOf(step.name)
  if (hasEnded(step) || service === undefined) return undefined
  const observation = observe(run.view, service)
  const entry = run.entryOf(step.name)
  const all = run.content.services
  const crashes = service.spec?.task?.restart?.maxAttempts ? Infinity : JOB_ATTEMPTS
  const failure = judgeStart(run, step, observation, crashes)
  if (isSettled(observation)) run.end(step)
  else if (failure !== undefined) {
    const waiting = listWaiting(entry, all)
    if (waiting.length === 0 || waiting.some(({ optional }) => !optional)) return { ...failure, name: step.name }
    run.end(step, StepState.FAILED)
    run.note(`${failure.error}; no service requires it`)
    return stopJob(run.view, service) ? 'wrote' : undefined
  } else if (!run.isMigration(step) && run.nowMs - step.startedAtMs > UNAWAITED_JOB_MS) {
    run.end(step)
    run.note(`the job ${step.name} still runs; the release did not wait for it, because no service does`)
  }
  return undefined
}

/** A step that is done is still judged, until the watch has ended. */
function followUpdate(run: Run, step: ReleaseStep): Result {
  const service = run.serviceOf(step.name)
  const isOver = run.release.steps.some((each) => each.kind === StepKind.WATCH && hasEnded(each))
  if (!step.watched && !hasEnded(step)) run.end(step)
  if (!step.watched || isOver || service === undefined || step.state === StepState.FAILED) return undefined
  const observation = observe(run.view, service)
  const failure = judgeStep(run, step, observation)
  if (failure !== undefined && failureActionOf(run, step.name) !== FailureAction.CONTINUE)
    return { ...failure, name: step.name }
  // The orchestrator has paused the update for a crash that a lost node excuses.
  if (failure === undefined && isPaused(service) && !lacksService(run, step)) {
    run.view.update('service', updateStarted(service, run.nowMs))
    return 'wrote'
  }
  // A slot whose new task keeps failing never settles, and with start-first it keeps its old task.
  const isThrough = service.updateStatus?.state === UpdateState.COMPLETED || run.entryOf(step.name).before === undefined
  const tolerated = failure ?? (isThrough && !isSettled(observation) ? judgeStep(run, step, observation, 0) : undefined)
  if (tolerated !== undefined && (isThrough || observation.outdated === 0)) {
    run.end(step, StepState.FAILED)
    run.note(`${tolerated.error}; the release continues, as the update_config of ${step.name} allows`)
  } else if (!hasEnded(step) && isSettled(observation)) run.end(step)
  return undefined
}

function watch(run: Run, step: ReleaseStep): Result {
  if (hasEnded(step)) return undefined
  if (step.state === StepState.PENDING) run.start(step)
  const watched = run.release.steps.flatMap((each) => {
    const service = each.watched && each.state === StepState.DONE ? run.serviceOf(each.name) : undefined
    return service ? { each, service } : []
  })
  if (!watched.every(({ each, service }) => isProven(run, each, observe(run.view, service)))) return undefined
  for (const { each, service } of watched) noteFewRequests(run, each, service)
  run.end(step)
  return undefined
}

function remove(run: Run, step: ReleaseStep): Result {
  const isFree = step.state !== StepState.PENDING || mayStart(run, step)
  if (isFree !== true) return isFree || undefined
  const service = step.state === StepState.PENDING ? run.serviceOf(step.name) : undefined
  if (service !== undefined)
    return attempt(step, () => {
      dropService(run.writer, service)
      run.start(step, service.id)
    })
  if (hasEnded(step)) return undefined
  const isOverdue = phaseOf(run.release.steps, step) === StepKind.REMOVE && run.nowMs - step.startedAtMs > LAST_STOP_MS
  if (isOverdue || findLiveTask(run.view, step.serviceId, false) === undefined) run.end(step)
  return undefined
}
