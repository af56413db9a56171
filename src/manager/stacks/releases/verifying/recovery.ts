/** Checks that the routes recover after an automatic rollback. The earlier code may not work on the changed data. */
import {
  ReleaseOrigin,
  StepKind,
  TaskState,
  type ReleaseStep,
  type Service,
  type Task,
} from '../../../../../proto/gen/objects.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { findTaskCause } from '../../../../shared/causes/tasks.ts'
import { findPhase } from '../../../facts/release-stages.ts'
import { createdAtMs, stateOf } from '../../../task-rules/task-life.ts'
import { isWorse, MIN_REQUESTS, sumResponses } from './responses.ts'
import { describeEffect } from '../../../../shared/risks/index.ts'
import { listMigrationRuns } from '../../../volumes/index.ts'
import { findMigratingCommand } from '../model/commands.ts'
import { adviseDataRollback, adviseFurtherBack, findCodeAfter, findStateBefore } from '../model/data-history.ts'
import { hasAllPoints, mayHaveMigratedAtStart, toRemainingMigration } from '../model/data-history.ts'
import { isWrite } from '../model/records.ts'
import { areAllChangesLive } from '../model/unverified.ts'
import { listReports, listRouted, measureStageMs, readStages } from './route-reports.ts'
import type { Run } from '../run.ts'
import { listSymptoms, sumWaits } from './waits.ts'

/** The maximum duration of the check. It delays a fix, because a stack can have only one release in progress. */
const CHECK_MS = 10_000
/** This many requests without an error end the check early. */
const ENOUGH_REQUESTS = 2 * MIN_REQUESTS

/**
 * Returns true while the check runs. When it ends, adds a note for each route that still fails. Call this after the
 * last revert step.
 */
export function awaitsRecovery(run: Run): boolean {
  const { cancelled, skipsRollback } = run.release
  if (cancelled || skipsRollback === true) return false
  if (run.memory.hasCheckedRecovery || findPhase(run.release) !== 'reverted') return false
  const doubtful = listRouted(run).filter((routed) => hasVisitors(run, routed) && !hasRecovered(run, routed))
  if (doubtful.length > 0 && measureStageMs(run) < CHECK_MS) return true
  run.memory.hasCheckedRecovery = true
  for (const routed of doubtful) {
    const failure = describeFailure(run, routed)
    if (failure !== undefined) run.note(`the site has not recovered: ${nameOf(routed)} ${failure}; ${advise(run)}`)
  }
  return false
}

function hasVisitors(run: Run, routed: Service): boolean {
  const ofStages = listReports(run, routed).filter(({ stage }) => stage !== undefined)
  return sumResponses(ofStages).requests >= MIN_REQUESTS
}

function hasRecovered(run: Run, routed: Service): boolean {
  const { requests, errors } = sumResponses(readStages(run, routed).current)
  return requests >= ENOUGH_REQUESTS && errors === 0 && describeFailure(run, routed) === undefined
}

function describeFailure(run: Run, routed: Service): string | undefined {
  const { before, current } = readStages(run, routed)
  const responses = sumResponses(current)
  if (isWorse(sumResponses(before), responses))
    return `still responds to ${responses.errors} of ${responses.requests} requests with a server error`
  const waits = sumWaits(current.map((report) => report.waits))
  const symptoms = listSymptoms(sumWaits(before.map((report) => report.waits)), waits)
  const hangs = symptoms.some(({ name }) => name === 'hanging' || name === 'abandoned')
  return hangs ? 'still leaves requests without a response' : undefined
}

function advise({ view, release }: Run): string {
  const removed = release.steps.find(({ kind, startedAtMs }) => kind === StepKind.REMOVE && startedAtMs > 0)
  const ofData = adviseOnData({ view, release })
  if (removed === undefined) return ofData
  return `${removed.name} has a new address, so restart its clients with "essaim service update --force SERVICE"; also, ${ofData}`
}

function adviseOnData({ view, release }: Pick<Run, 'view' | 'release'>): string {
  const before = findStateBefore(view, release)
  if (before === undefined || !hasAllPoints(view, release))
    return 'if the release has changed data, see "essaim volume history", because "rollback --data" has no restore point for it'
  return `the earlier code may need the earlier data: "essaim stack rollback --data ${release.stack} ${before.number}"`
}

/** Adds advice on `rollback --data` to a failed release, if it may have changed data that has restore points. */
export function noteDataRollback(run: Run): void {
  const { view, release } = run
  if (areAllChangesLive(view, release)) return
  // After `compose run`, the earlier code runs on migrated data even if this release has written nothing.
  const command = release.origin === ReleaseOrigin.DEPLOY ? findMigratingCommand(view, release) : undefined
  const migrations = command ? listMigrationRuns(view, command) : []
  for (const migration of migrations) run.note(describeEffect(toRemainingMigration(migration)))

  const before = findStateBefore(view, release)
  if (before === undefined || !hasAllPoints(view, command ?? release)) return
  const written = release.steps.filter((step) => isWrite(step) && step.startedAtMs > 0)
  const hasRunNothing = mayHaveMigratedAtStart(release) && written.every((step) => hasNeverRun(run, step))
  if (command === undefined && hasRunNothing) return
  run.note(describeEffect(adviseDataRollback(view, before)))
  const code = findCodeAfter(view, before)
  if (code === undefined || code.number === before.number || !hasAllPoints(view, before)) return
  const advice = describeEffect(adviseFurtherBack(code))
  run.note(`that rollback keeps what the failed release ${before.number} has written; ${advice}`)
}

/** Returns true if the step's tasks could not start in any slot. Without tasks, nothing is known. */
function hasNeverRun({ view, release }: Run, { name, serviceId, startedAtMs }: ReleaseStep): boolean {
  const revert = release.steps.find((step) => step.kind === StepKind.REVERT && step.name === name)
  const isOfStep = (atMs: number): boolean => atMs >= startedAtMs && atMs < (revert?.startedAtMs ?? 0)
  const tasks = [...view.tasks({ serviceId })].filter((task) => isOfStep(createdAtMs(task)))
  // The replacement of such a task has no cause, because the rollback has stopped it.
  const slots = [...Map.groupBy(tasks, ({ slot, nodeId }) => slot || nodeId).values()]
  return slots.length > 0 && slots.every((own) => own.some(couldNotStart))
}

const couldNotStart = (task: Task): boolean =>
  task.nodeId === '' ||
  stateOf(task) === TaskState.REJECTED ||
  findTaskCause(task.status)?.code === 'cannot-run-command'
