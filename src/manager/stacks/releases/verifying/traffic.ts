/** Verifies a step with the proxies' reports about its new tasks, and about unchanged routes that depend on them. */
import { TaskState } from '../../../../../proto/gen/objects.ts'
import type { ReleaseStep, Service, Task } from '../../../../../proto/gen/objects.ts'
import type { RequestWaits } from '../../../../../proto/gen/usage.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { GIT_USER } from '../../../../shared/api-types/git.ts'
import { isTrafficFailure, type ReleaseCause, type TrafficFailure } from '../../../../shared/causes/releases.ts'
import { SKIP_TRAFFIC_CHECK } from '../../../../shared/releases/choices.ts'
import { findPhase, listWatchedRemovals, listWatchedUpdates } from '../../../facts/release-stages.ts'
import { listNeededServices } from '../../../task-rules/route-needs.ts'
import { isSameTask } from '../../../task-rules/same-spec.ts'
import { createdAtMs, hasCrashed, isDead, isLost, stateOf } from '../../../task-rules/task-life.ts'
import { isWorse, MIN_REQUESTS, sumResponses, type ResponseCounts } from './responses.ts'
import type { TaskCensus } from '../model/observe.ts'
import { isInOutage, listLostDependencies } from './outages.ts'
import { hasEnded } from '../model/records.ts'
import { findResponsibleStep, listReports, listRouted, measureStageMs, memoryIn, readStages } from './route-reports.ts'
import type { Run } from '../run.ts'
import type { TaskReport, LastingSymptom, TrafficMemory } from './traffic-memory.ts'
import { allowForGap, listSymptoms, sumWaits } from './waits.ts'

/** A shorter wait for evidence is not worth a note. */
const NOTABLE_WAIT_MS = 3_000
/** After the restart of a server, each pooled connection to it may fail once. */
const RECONNECT_MS = 3_000
/** How long the watch waits for more requests to a quiet site. After that, only the tasks' health decides. */
const MORE_REQUESTS_MS = 60_000

type Slots = Pick<TaskCensus, 'slots'>

/** The requests of one service with routes. */
interface Traffic {
  readonly name: string
  readonly memory: TrafficMemory
  readonly old: readonly TaskReport[]
  readonly fresh: readonly TaskReport[]
  /**
   * The part of `fresh` that is verified. It excludes requests during outages, and tasks that have lost their node,
   * because a machine that shuts down refuses connections.
   */
  readonly evaluated: readonly TaskReport[]
}

/** Returns the services by whose requests the step is verified. */
function listEvaluatedRoutes(run: Run, step: ReleaseStep): readonly Service[] {
  return listRouted(run).filter((routed) => findResponsibleStep(run, routed)?.name === step.name)
}

/** Returns a cause if requests are served clearly worse than before the step. Call it in every round. */
export function verifyTraffic(run: Run, step: ReleaseStep, census: Slots): ReleaseCause | undefined {
  const newTasks = listNewTasks(step, census)
  const hasGap = newTasks.some(({ exclusive }) => exclusive)
  for (const traffic of readTraffic(run, step, census)) {
    const failure = findTrafficFailure(run, traffic, hasGap)
    const isOwn = traffic.name === step.name
    if (isOwn ? excuseOldErrors(run, traffic) : excuseFirstErrors(run, traffic, failure)) continue
    if (failure === undefined || hasLostDependency(run, step, traffic.name)) continue
    const running = newTasks.find((task) => stateOf(task) === TaskState.RUNNING)
    return { ...failure, service: step.name, taskId: running?.id ?? '', ...(!isOwn && { route: traffic.name }) }
  }
  return undefined
}

function findTrafficFailure(run: Run, traffic: Traffic, hasGap: boolean): TrafficFailure | undefined {
  if (isInOutage(run)) {
    ignoreOutage(run, traffic)
    return undefined
  }
  const { memory, old, evaluated } = traffic
  const symptoms = listSymptoms(waitsOf(old), waitsOf(evaluated))
  memory.setSymptoms(hasGap ? symptoms.map(allowForGap) : symptoms, run.nowMs)
  const overdue = memory.symptoms.filter((symptom) => isOverdue(run, symptom))
  return compareErrors(traffic) ?? overdue.find((symptom) => symptom.failure)?.failure
}

const isOverdue = ({ nowMs }: Run, { sinceMs, limitMs }: LastingSymptom): boolean => nowMs - sinceMs >= limitMs

/** Discards the bad responses so far, and restarts the watch. */
function restartWatch(run: Run, { memory, fresh }: Traffic): void {
  memory.ignore(fresh)
  run.memory.ignoredAtMs = run.nowMs
}

/** Gives unchanged tasks one chance to reconnect. Returns true while their errors are discarded. */
function excuseFirstErrors(run: Run, traffic: Traffic, failure: TrafficFailure | undefined): boolean {
  const { memory } = traffic
  if (failure?.code === 'server-errors') memory.firstErrorsAtMs ??= run.nowMs
  if (memory.firstErrorsAtMs === undefined || run.nowMs - memory.firstErrorsAtMs > RECONNECT_MS) return false
  restartWatch(run, traffic)
  return true
}

/**
 * Discards the errors of a route that was already failing, while one of its dependencies is being updated. The route's
 * new tasks may still reach the dependency's broken version. Returns true while errors are discarded.
 */
function excuseOldErrors(run: Run, traffic: Traffic): boolean {
  const { name, memory, old } = traffic
  const routed = run.serviceOf(name)
  if (routed === undefined || sumResponses(old).errors === 0) return false
  const needed = listNeededServices(run.view, routed).map(nameOf)
  const isRepairing = listWatchedUpdates(run.release.steps).some(
    (step) => needed.includes(step.name) && !hasEnded(step),
  )
  if (isRepairing) memory.repairingAtMs = run.nowMs
  if (run.nowMs - memory.repairingAtMs > RECONNECT_MS) return false
  restartWatch(run, traffic)
  return true
}

function ignoreOutage(run: Run, traffic: Traffic): void {
  const { name, memory, old, fresh } = traffic
  memory.setSymptoms([], run.nowMs)
  const counted = fresh.map((report) => memory.withoutIgnored(report))
  const hasErrors = sumResponses(counted).errors > 0
  if (!hasErrors && listSymptoms(waitsOf(old), waitsOf(counted)).length === 0) return
  restartWatch(run, traffic)
  const what = hasErrors ? 'server errors' : 'waiting requests'
  run.note(`the ${what} of ${name} were not counted while a node of the stack was silent`)
}

/**
 * Returns true until the unchanged routes that depend on the step have been watched for `watchMs`, counted from the
 * last update or removal.
 */
export function awaitsRoutes(run: Run, step: ReleaseStep, watchMs: number): boolean {
  const hasOnlyOwnRoutes = listEvaluatedRoutes(run, step).every((routed) => nameOf(routed) === step.name)
  const followsRemoval = listWatchedRemovals(run.release.steps).length > 0 && listRouted(run).length > 0
  if (hasOnlyOwnRoutes && !followsRemoval) return false
  return findPhase(run.release) !== 'changed' || measureStageMs(run) < watchMs
}

/** Returns true while the traffic does not yet show whether the new tasks work. Call this when the watch would end. */
export function awaitsEvidence(run: Run, step: ReleaseStep, census: Slots): boolean {
  const unclear = readTraffic(run, step, census).filter(
    (traffic) => lacksEvidence(run, traffic) || awaitsMoreRequests(run, traffic),
  )
  return unclear.length > 0
}

/** Returns true while most requests of a quiet site fail, but are too few for a verdict. */
function awaitsMoreRequests({ nowMs }: Run, { memory, old, evaluated }: Traffic): boolean {
  const mostlyFails = ({ errors, requests }: ResponseCounts): boolean => errors * 2 > requests
  const fresh = sumResponses(evaluated)
  if (fresh.requests >= MIN_REQUESTS || !mostlyFails(fresh) || mostlyFails(sumResponses(old))) return false
  memory.doubtfulSinceMs ??= nowMs
  return nowMs - memory.doubtfulSinceMs < MORE_REQUESTS_MS
}

function lacksEvidence(run: Run, { name, memory }: Traffic): boolean {
  const open = memory.symptoms.filter((symptom) => !isOverdue(run, symptom))
  if (open.length === 0) memory.hasEvidence = true
  if (memory.hasEvidence && open.every(({ failure }) => failure === undefined)) return false
  if (open.some(({ sinceMs }) => run.nowMs - sinceMs >= NOTABLE_WAIT_MS))
    run.note(`${name} was watched for longer, because requests waited for its responses`)
  return true
}

function compareErrors(traffic: Traffic): TrafficFailure | undefined {
  const old = sumResponses(traffic.old)
  const fresh = sumResponses(traffic.evaluated)
  if (!isWorse(old, fresh)) return undefined
  return {
    code: 'server-errors',
    count: fresh.errors,
    requests: fresh.requests,
    oldCount: old.errors,
    oldRequests: old.requests,
  }
}

/** Adds a note about server errors among requests that were too few to fail the release. */
export function noteFewErrors(run: Run, step: ReleaseStep, census: Slots): void {
  const all = readTraffic(run, step, census)
  const own = all.filter(({ name }) => name === step.name)
  const relevant = own.length > 0 ? own : all
  if (relevant.some(({ evaluated }) => sumResponses(evaluated).requests >= MIN_REQUESTS)) return
  const { errors, requests } = sumResponses(relevant.flatMap(({ evaluated }) => evaluated))
  if (errors > 0)
    run.note(`${errors} of ${requests} requests got a server error; see "essaim http errors ${run.release.stack}"`)
}

function listNewTasks(step: ReleaseStep, { slots }: Slots): readonly Task[] {
  return slots.flat().filter((task) => createdAtMs(task) >= step.startedAtMs)
}

function readTraffic(run: Run, step: ReleaseStep, census: Slots): readonly Traffic[] {
  return listEvaluatedRoutes(run, step).flatMap((routed) => {
    if (nameOf(routed) === step.name) return readOwnTraffic(run, step, routed, census)
    // Until all changes are done, errors may come from the old version or from a planned pause.
    return findPhase(run.release) === 'changed' ? readUnchangedRoute(run, routed) : []
  })
}

function readOwnTraffic(run: Run, step: ReleaseStep, routed: Service, census: Slots): Traffic {
  const newTasks = listNewTasks(step, census)
  const newIds = new Set(newTasks.map(({ id }) => id))
  const evaluatedIds = new Set(newTasks.filter((task) => !hasLostNode(run, task)).map(({ id }) => id))
  const reports = listReports(run, routed).filter(({ stage }) => stage === undefined)
  const old = reports.filter(({ taskId }) => !newIds.has(taskId) && ranPreviousVersion(run, step, taskId))
  const memory = memoryIn(run.memory.traffic, step.name)
  return {
    name: step.name,
    memory,
    old: memory.keepOld(old),
    fresh: reports.filter(({ taskId }) => newIds.has(taskId)),
    evaluated: reports.filter(({ taskId }) => evaluatedIds.has(taskId)).map((report) => memory.withoutIgnored(report)),
  }
}

function readUnchangedRoute(run: Run, routed: Service): Traffic {
  const name = nameOf(routed)
  const memory = memoryIn(run.memory.routes, name)
  const { before, current } = readStages(run, routed)
  return {
    name,
    memory,
    old: before,
    fresh: current,
    evaluated: current.map((report) => memory.withoutIgnored(report)),
  }
}

const waitsOf = (reports: readonly TaskReport[]): RequestWaits => sumWaits(reports.map(({ waits }) => waits))

function hasLostNode({ view }: Run, task: Task): boolean {
  return isLost(view.get('node', task.nodeId)) || (isDead(task) && !hasCrashed(task))
}

/**
 * Returns whether the task ran the spec from before this release. Only such tasks form the baseline: errors of a
 * release that has just rolled back must not excuse the next release's errors.
 */
function ranPreviousVersion(run: Run, { name }: ReleaseStep, taskId: string): boolean {
  const spec = run.view.get('task', taskId)?.spec
  // With a short task history, the old tasks are removed as soon as they have stopped.
  if (spec === undefined) return true
  const previous = run.entryOf(name).before?.task
  if (previous === undefined) return false
  return isSameTask({ ...spec, placement: previous.placement, forceUpdate: previous.forceUpdate }, previous)
}

/** Returns true if a service that the step or the route needs has lost a node at any time during the release. */
export function hasLostDependency(run: Run, step: ReleaseStep, name: string): boolean {
  if (step.lostDependency === true) return true
  if ([step, { name }].every((client) => listLostDependencies(run, client).length === 0)) return false
  run.changeStep(step, { lostDependency: true })
  run.note(`the server errors of ${name} were not evaluated, because a service that it needs has lost its node`)
  return true
}

/** Adds a note with the flag that deploys a release whose responses have failed it. */
export function noteSkippableCheck(run: Run, cause: ReleaseCause): void {
  const { stack, user } = run.release
  if (!isTrafficFailure(cause)) return
  const flag = `--${SKIP_TRAFFIC_CHECK}`
  const advice = user === GIT_USER ? `run "essaim stack update --redeploy ${flag} ${stack}"` : `repeat it with ${flag}`
  run.note(`if the release is not to blame for these responses, ${advice}`)
}
