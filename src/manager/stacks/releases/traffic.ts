/** Judges the new tasks of a service by what the proxies report about their requests. */
import { TaskState } from '../../../../proto/gen/objects.ts'
import type { ReleaseStep, Service, Task } from '../../../../proto/gen/objects.ts'
import type { TaskAnswers } from '../../../../proto/gen/usage.ts'
import type { ReleaseCause, RequestCounts } from '../../../shared/causes/releases.ts'
import { keepsCauses } from '../../causes.ts'
import { hasRoutes } from '../../http-services.ts'
import { isSameTask } from '../../task-rules/same-spec.ts'
import { createdAtMs, hasCrashed, isDead, isLost, stateOf } from '../../task-rules/task-life.ts'
import { isWorse, MIN_REQUESTS, subtractAnswers, sumAnswers, type Answers } from './answers.ts'
import type { TaskCensus } from './observe.ts'
import { isUnsteady, listHitServices } from './outages.ts'
import type { Run } from './run.ts'

/** What one proxy reports about one task. */
interface TaskReport extends TaskAnswers {
  /** The ids of the proxy's node and of the task. */
  readonly key: string
}

interface Traffic {
  readonly newTasks: readonly Task[]
  readonly ofOldTasks: readonly TaskReport[]
  readonly ofNewTasks: readonly TaskReport[]
  /** Without the new tasks that have lost their node. A machine that shuts down refuses connections. */
  readonly judged: readonly TaskReport[]
}

/** A new service has no earlier version that would answer better. */
export function isJudgedByTraffic(run: Run, { name }: ReleaseStep, service: Service): boolean {
  return !run.creates(name) && hasRoutes(service, run.view)
}

/** Returns a cause if the new tasks serve their requests clearly worse than the old ones did. */
export function judgeTraffic(run: Run, step: ReleaseStep, census: TaskCensus): ReleaseCause | undefined {
  if (!isJudgedByTraffic(run, step, census.service)) return undefined
  const traffic = readTraffic(run, step, census)
  if (isUnsteady(run) && countAnswers(run, traffic.ofNewTasks).errors > 0) {
    for (const report of traffic.ofNewTasks) run.memory.ignoredAnswers.set(report.key, report)
    run.memory.ignoredAtMs = run.nowMs
    run.note(`the server errors of ${step.name} were not counted while a node of the stack was silent`)
    return undefined
  }

  const failure = compareErrors(run, traffic)
  if (failure === undefined || hasLostDependency(run, step)) return undefined
  const running = traffic.newTasks.find((task) => stateOf(task) === TaskState.RUNNING)
  return { ...failure, service: step.name, taskId: running?.id ?? '' }
}

function compareErrors(run: Run, traffic: Traffic): (RequestCounts & { readonly code: 'server-errors' }) | undefined {
  const old = sumAnswers(traffic.ofOldTasks)
  const fresh = countAnswers(run, traffic.judged)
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
  const { requests } = countAnswers(run, readTraffic(run, step, census).judged)
  if (requests < MIN_REQUESTS)
    run.note(`${step.name} got too few requests to judge its answers, so only its health was checked`)
}

function readTraffic(run: Run, step: ReleaseStep, { service, slots }: TaskCensus): Traffic {
  const newTasks = slots.flat().filter((task) => createdAtMs(task) >= step.startedAtMs)
  const newIds = new Set(newTasks.map(({ id }) => id))
  const judgedIds = new Set(newTasks.filter((task) => !hasLostNode(run, task)).map(({ id }) => id))
  const reports = listReports(run, service)
  return {
    newTasks,
    ofOldTasks: reports.filter(({ taskId }) => !newIds.has(taskId) && ranPreviousVersion(run, step, taskId)),
    ofNewTasks: reports.filter(({ taskId }) => newIds.has(taskId)),
    judged: reports.filter(({ taskId }) => judgedIds.has(taskId)),
  }
}

function listReports(run: Run, { id }: Service): readonly TaskReport[] {
  return [...run.context.usage.reports()].flatMap(([nodeId, { answers }]) =>
    answers.filter(({ serviceId }) => serviceId === id).map((each) => ({ ...each, key: `${nodeId} ${each.taskId}` })),
  )
}

/** Adds up the answers, without those from the time of an outage. */
function countAnswers({ memory }: Run, reports: readonly TaskReport[]): Answers {
  return sumAnswers(reports.map((report) => subtractAnswers(report, memory.ignoredAnswers.get(report.key))))
}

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
  if (step.lostDependency === true || run.memory.lostDependencies.has(step.name)) return true
  if (listHitServices(run, step).length === 0) return false
  if (keepsCauses(run.view)) run.changeStep(step, { lostDependency: true })
  else run.memory.lostDependencies.add(step.name)
  run.note(`the server errors of ${step.name} were not judged, because a service that it needs has lost its node`)
  return true
}
