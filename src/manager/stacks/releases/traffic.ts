/** Judges the new tasks of a service by what the proxies report about their requests. */
import { TaskState } from '../../../../proto/gen/objects.ts'
import type { ReleaseStep, Service, Task } from '../../../../proto/gen/objects.ts'
import { RequestWaits } from '../../../../proto/gen/usage.ts'
import type { ReleaseCause, TrafficFailure } from '../../../shared/causes/releases.ts'
import { keepsCauses } from '../../causes.ts'
import { hasRoutes } from '../../http-services.ts'
import { isSameTask } from '../../task-rules/same-spec.ts'
import { createdAtMs, hasCrashed, isDead, isLost, stateOf } from '../../task-rules/task-life.ts'
import { isWorse, MIN_REQUESTS, sumAnswers } from './answers.ts'
import type { TaskCensus } from './observe.ts'
import { isInOutage, listLostDependencies } from './outages.ts'
import type { Run } from './run.ts'
import { type TaskReport, type LastingSymptom, TrafficMemory } from './traffic-memory.ts'
import { allowForGap, listSymptoms, sumWaits } from './waits.ts'

/** A shorter wait for evidence is not worth a note. */
const NOTABLE_WAIT_MS = 3_000

interface Traffic {
  readonly newTasks: readonly Task[]
  readonly ofOldTasks: readonly TaskReport[]
  readonly ofNewTasks: readonly TaskReport[]
  /** Without outages, and without the new tasks that have lost their node. A machine that shuts down refuses connections. */
  readonly judged: readonly TaskReport[]
}

/** A new service has no earlier version that would answer better. */
export function isJudgedByTraffic(run: Run, { name }: ReleaseStep, service: Service): boolean {
  return !run.creates(name) && hasRoutes(service, run.view)
}

/** Returns a cause if the new tasks serve their requests clearly worse than the old ones did. Call it in every round. */
export function judgeTraffic(run: Run, step: ReleaseStep, census: TaskCensus): ReleaseCause | undefined {
  if (!isJudgedByTraffic(run, step, census.service)) return undefined
  const memory = memoryOf(run, step)
  const traffic = readTraffic(run, step, census)
  if (isInOutage(run)) {
    ignoreOutage(run, step, traffic)
    return undefined
  }

  const symptoms = listSymptoms(waitsOf(traffic.ofOldTasks), waitsOf(traffic.judged))
  const hasGap = traffic.newTasks.some(({ exclusive }) => exclusive)
  memory.setSymptoms(hasGap ? symptoms.map(allowForGap) : symptoms, run.nowMs)
  const overdue = memory.symptoms.filter((symptom) => isOverdue(run, symptom))
  const failure = compareErrors(traffic) ?? overdue.find((symptom) => symptom.failure)?.failure
  if (failure === undefined || hasLostDependency(run, step)) return undefined
  const running = traffic.newTasks.find((task) => stateOf(task) === TaskState.RUNNING)
  return { ...failure, service: step.name, taskId: running?.id ?? '' }
}

const isOverdue = ({ nowMs }: Run, { sinceMs, limitMs }: LastingSymptom): boolean => nowMs - sinceMs >= limitMs

/** Discards the bad answers so far, and lets the watch begin again. */
function ignoreOutage(run: Run, step: ReleaseStep, { ofOldTasks, ofNewTasks }: Traffic): void {
  const memory = memoryOf(run, step)
  memory.setSymptoms([], run.nowMs)
  const counted = ofNewTasks.map((report) => memory.withoutIgnored(report))
  const hasErrors = sumAnswers(counted).errors > 0
  if (!hasErrors && listSymptoms(waitsOf(ofOldTasks), waitsOf(counted)).length === 0) return
  memory.ignore(ofNewTasks)
  run.memory.ignoredAtMs = run.nowMs
  const what = hasErrors ? 'server errors' : 'waiting requests'
  run.note(`the ${what} of ${step.name} were not counted while a node of the stack was silent`)
}

/** Returns true while waiting requests leave it open whether the new tasks work. Call it when their watch would end. */
export function awaitsEvidence(run: Run, step: ReleaseStep): boolean {
  const memory = memoryOf(run, step)
  const open = memory.symptoms.filter((symptom) => !isOverdue(run, symptom))
  if (open.length === 0) memory.hasEvidence = true
  if (memory.hasEvidence && open.every(({ failure }) => failure === undefined)) return false
  if (open.some(({ sinceMs }) => run.nowMs - sinceMs >= NOTABLE_WAIT_MS))
    run.note(`${step.name} was watched for longer, because requests waited for its answers`)
  return true
}

function compareErrors(traffic: Traffic): TrafficFailure | undefined {
  const old = sumAnswers(traffic.ofOldTasks)
  const fresh = sumAnswers(traffic.judged)
  if (!isWorse(old, fresh)) return undefined
  return {
    code: 'server-errors',
    count: fresh.errors,
    requests: fresh.requests,
    oldCount: old.errors,
    oldRequests: old.requests,
  }
}

/** Says so if the requests were too few to judge the service by. */
export function noteFewRequests(run: Run, step: ReleaseStep, census: TaskCensus): void {
  if (!isJudgedByTraffic(run, step, census.service)) return
  const { requests } = sumAnswers(readTraffic(run, step, census).judged)
  if (requests < MIN_REQUESTS)
    run.note(`${step.name} got too few requests to judge its answers, so only its health was checked`)
}

function readTraffic(run: Run, step: ReleaseStep, { service, slots }: TaskCensus): Traffic {
  const newTasks = slots.flat().filter((task) => createdAtMs(task) >= step.startedAtMs)
  const newIds = new Set(newTasks.map(({ id }) => id))
  const judgedIds = new Set(newTasks.filter((task) => !hasLostNode(run, task)).map(({ id }) => id))
  const reports = listReports(run, service)
  const old = reports.filter(({ taskId }) => !newIds.has(taskId) && ranPreviousVersion(run, step, taskId))
  const memory = memoryOf(run, step)
  return {
    newTasks,
    ofOldTasks: memory.keepOld(old),
    ofNewTasks: reports.filter(({ taskId }) => newIds.has(taskId)),
    judged: reports.filter(({ taskId }) => judgedIds.has(taskId)).map((report) => memory.withoutIgnored(report)),
  }
}

function listReports(run: Run, { id }: Service): readonly TaskReport[] {
  return [...run.context.usage.reports()].flatMap(([nodeId, { answers }]) =>
    answers
      .filter(({ serviceId }) => serviceId === id)
      .map((each) => ({ ...each, waits: each.waits ?? RequestWaits.create(), key: `${nodeId} ${each.taskId}` })),
  )
}

function memoryOf({ memory }: Run, { name }: ReleaseStep): TrafficMemory {
  const known = memory.traffic.get(name) ?? new TrafficMemory()
  memory.traffic.set(name, known)
  return known
}

const waitsOf = (reports: readonly TaskReport[]): RequestWaits => sumWaits(reports.map(({ waits }) => waits))

function hasLostNode({ view }: Run, task: Task): boolean {
  return isLost(view.get('node', task.nodeId)) || (isDead(task) && !hasCrashed(task))
}

/** The errors of a release that has just gone back must not excuse those of the next one. */
function ranPreviousVersion(run: Run, { name }: ReleaseStep, taskId: string): boolean {
  const spec = run.view.get('task', taskId)?.spec
  // With a short task history, the old tasks are removed as soon as they have stopped.
  if (spec === undefined) return true
  const previous = run.entryOf(name).before?.task
  if (previous === undefined) return false
  return isSameTask({ ...spec, placement: previous.placement, forceUpdate: previous.forceUpdate }, previous)
}

/** Returns true if a service that the step needs has lost a node at any time during the release. */
function hasLostDependency(run: Run, step: ReleaseStep): boolean {
  if (step.lostDependency === true || memoryOf(run, step).hasLostDependency) return true
  if (listLostDependencies(run, step).length === 0) return false
  if (keepsCauses(run.view)) run.changeStep(step, { lostDependency: true })
  else memoryOf(run, step).hasLostDependency = true
  run.note(`the server errors of ${step.name} were not judged, because a service that it needs has lost its node`)
  return true
}
