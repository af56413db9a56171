/**
 * Takes the restore points of a running release. The nodes start copying when the release starts, while the images are
 * built. The final pass runs just before a migration, or between the old and the new server of a database.
 */
import {
  PointGoal,
  PointKind,
  ReleaseOrigin,
  ReleasePoint,
  RestorePoint,
  StepKind,
  StepState,
  type ReleaseStep,
  type Volume,
} from '../../../../../proto/gen/objects.ts'
import { formatLoss } from '../../../../shared/api-types/volume-history.ts'
import { endPointOrder, followPoint, holdsStart, listMigrationRuns, orderPoint } from '../../../volumes/index.ts'
import { imageOf } from '../model/databases.ts'
import { hasEnded } from '../model/records.ts'
import { findResult, isOpen } from '../model/open-work.ts'
import type { Run } from '../run.ts'
import { CONTINUE, failed, WROTE, type StepResult } from '../step-result.ts'
import { choosePauseMs, chooseTimeout } from './point-timeouts.ts'

/**
 * Returns whether a failure of this point stops the release. A release must take the points that its plan promised.
 * Best-effort points are exempt. So are rollbacks, which may be urgent and must work on a full disk.
 */
const isBinding = ({ release }: Run, { bestEffort }: ReleasePoint): boolean =>
  release.origin !== ReleaseOrigin.ROLLBACK && bestEffort === undefined

/**
 * Returns a failed point that stops the release. Points that were never requested do not count, because the plan has
 * warned about them.
 */
function findMissed(run: Run): ReleasePoint | undefined {
  return run.release.points.find((each) => isBinding(run, each) && each.goal !== undefined && each.failure !== '')
}

/** Returns true if a failed point has kept the new image of this database from starting. */
export function isHeldByPoint({ view, release }: Run, name: string): boolean {
  return release.points
    .filter(({ database, failure }) => database === name && failure !== '')
    .some(({ volumeId, id }) => holdsStart(view, volumeId, id))
}

/** Stores the results that the nodes report for open points. A point can also complete during the rollback. */
export function collectPoints(run: Run): void {
  for (const planned of run.release.points.filter((each) => isOpen(each) && each.goal !== undefined)) {
    const progress = followPoint(run.view, planned.volumeId, planned.id)
    if (progress.state === 'taken') change(run, planned, { point: progress.point })
    else maybeRecordSubstitutes(run, planned)
    if (progress.state !== 'failed') continue
    recordFailure(run, planned, progress.reason || 'its node has failed')
  }
}

/** Records which earlier points `rollback --data` may offer. The order that has this information ends with the wait. */
function maybeRecordSubstitutes(run: Run, planned: ReleasePoint): void {
  const { bestEffort } = planned
  const { oldestPointMs, newestPointMs } = findResult(run.view, planned) ?? {}
  if (bestEffort === undefined || bestEffort.newestPointMs !== undefined || oldestPointMs === undefined) return
  change(run, planned, { bestEffort: { ...bestEffort, oldestPointMs, newestPointMs } })
}

function recordFailure(run: Run, planned: ReleasePoint, failure: string): void {
  change(run, planned, { failure })
  if (isBinding(run, planned)) return
  run.note(`volume ${planned.volumeName} got no restore point, because ${failure}${describeNewest(run, planned)}`)
}

/** Returns a clause with the age of the volume's newest point, or '' if its node has not reported it. */
function describeNewest({ view, context }: Run, planned: ReleasePoint): string {
  const timeMs = findResult(view, planned)?.newestPointMs
  if (timeMs === undefined) return ''
  if (timeMs === 0) return '; it has no earlier one'
  return `; its newest one is ${formatLoss(Math.max(0, Math.ceil((context.dateMs - timeMs) / 1_000)))} old`
}

/** Takes the best-effort points before the release changes its first service. Returns undefined when none is left. */
function awaitCodePoints(run: Run): StepResult | undefined {
  for (const planned of run.release.points) {
    const { bestEffort, goal, volumeId, id } = planned
    if (bestEffort?.dueAtMs === 0 && !isQueued(run, planned))
      change(run, planned, { bestEffort: { ...bestEffort, dueAtMs: run.nowMs } })
    if (!bestEffort?.dueAtMs || !isOpen(planned)) continue
    if (goal === PointGoal.TAKE ? isJoint(run, planned) : isCopied(run, planned)) continue
    const { kind, limitMs } = chooseTimeout(run, planned)
    if (run.nowMs - bestEffort.dueAtMs <= limitMs) continue
    recordFailure(run, planned, `its node did not make it within ${limitMs / 1_000} s`)
    if (kind === 'upgrade') change(run, planned, { bestEffort: { ...bestEffort, wasTooSlow: true } })
    endPointOrder(run.view, [volumeId], id)
  }
  const open = run.release.points.filter((each) => each.bestEffort && isOpen(each))
  const early = open.filter((each) => !isJoint(run, each))
  return early.length > 0 ? takeTogether(run, early) : undefined
}

/** Returns true for a best-effort point that is taken together with a declared one. */
const isJoint = ({ release }: Run, { id }: ReleasePoint): boolean =>
  release.points.some((each) => each.id === id && each.bestEffort === undefined && each.failure === '')

/** A node copies the volumes with the same id in turn, and the declared ones first. */
const isQueued = (run: Run, { id }: ReleasePoint): boolean =>
  run.release.points.some((each) => each.id === id && !each.bestEffort && isOpen(each) && !isCopied(run, each))

export function advancePoints(run: Run, step: ReleaseStep): StepResult {
  if (hasEnded(step)) return CONTINUE
  const { points } = run.release
  const missed = findMissed(run)
  if (missed !== undefined) {
    startStep(run)
    return failed({ code: 'no-restore-point', volume: missed.volumeName, quote: missed.failure })
  }

  const open = points.filter(isOpen)
  if (open.length === 0) {
    run.end(step)
    return CONTINUE
  }
  const unordered = open.filter(({ goal }) => goal === undefined)
  if (unordered.length > 0) return order(run, unordered, PointGoal.PREPARE)
  // These databases were updated without starting a new server, for example with 0 replicas. No start will trigger
  // their points, so take them now.
  const unused = open.filter(({ database }) => {
    const update = run.changeOf(database)
    return update !== undefined && hasEnded(update)
  })
  return order(run, unused, PointGoal.TAKE)
}

/** Requests the points that a step needs before it writes its service. Returns undefined when the step may write. */
export function awaitPoints(run: Run, step: ReleaseStep): StepResult | undefined {
  if (findMissed(run) !== undefined) return CONTINUE
  const waiting = awaitCodePoints(run)
  if (waiting !== undefined) return waiting
  const open = run.release.points.filter(isOpen)
  if (run.isMigration(step)) return open.length > 0 ? takeTogether(run, open) : undefined

  const own = open.filter(({ database }) => database === step.name)
  // Take the point now, because an upgrade replaces the files before the new server starts.
  if (own.length > 0 && run.entryOf(step.name).upgradedVolumeId !== undefined) return order(run, own, PointGoal.TAKE)
  const isArmed = (planned: ReleasePoint): boolean => planned.goal === PointGoal.TAKE_AT_START && isCopied(run, planned)
  return own.every(isArmed) ? undefined : order(run, own, PointGoal.TAKE_AT_START)
}

const isCopied = ({ view }: Run, { volumeId, id }: ReleasePoint): boolean =>
  followPoint(view, volumeId, id).state === 'ready'

/** Takes the points once the slowest copy is ready, so that all nodes capture almost the same moment. */
function takeTogether(run: Run, points: readonly ReleasePoint[]): StepResult {
  startStep(run)
  return points.every((planned) => isCopied(run, planned)) ? order(run, points, PointGoal.TAKE) : CONTINUE
}

/** Marks the point step as running. The step stays pending until the release actually has to wait for it. */
function startStep(run: Run): void {
  const step = run.release.steps.find(({ kind }) => kind === StepKind.POINT)
  if (step?.state === StepState.PENDING) run.start(step)
}

/** Requests a new goal for the points. A point that already has the goal `TAKE` keeps it. */
function order(run: Run, points: readonly ReleasePoint[], goal: PointGoal): StepResult {
  const changed = points.filter((each) => each.goal !== goal && each.goal !== PointGoal.TAKE)
  if (changed.length === 0) return CONTINUE
  for (const planned of changed) {
    const { id, volumeId, database, bestEffort } = planned
    const image = goal === PointGoal.TAKE_AT_START ? imageOf(run.entryOf(database).spec) : ''
    orderPoint(run.view, [{ id: volumeId }], {
      id,
      goal,
      release: run.release.id,
      image,
      required: isBinding(run, planned),
      ...(bestEffort && { isBestEffort: true, maxPauseMs: choosePauseMs(run, planned) }),
    })
    change(run, planned, { goal })
  }
  if (goal !== PointGoal.PREPARE) startStep(run)
  return WROTE
}

function change(run: Run, { volumeId }: ReleasePoint, fields: Partial<ReleasePoint>): void {
  run.change({ points: run.release.points.map((each) => (each.volumeId === volumeId ? { ...each, ...fields } : each)) })
}

/** Returns the data that the volume's operation is about to replace, as a point to which a rollback can return. */
export function toReplacedPoint({ release, context }: Run, volume: Volume): ReleasePoint {
  const { id, name, labels, driver, hostname, claims, origin, operation } = volume
  const entry = ReleasePoint.create({ volumeId: id, volumeName: name })
  if (operation === undefined || operation.fenced) return { ...entry, failure: 'its data was out of reach' }
  const point = RestorePoint.create({
    id: operation.keepAs.slice(`${name}.`.length),
    kind: PointKind.REPLACED,
    nodeId: volume.nodeId,
    timeMs: context.dateMs,
    sizeBytes: volume.sizeBytes,
    beforeRelease: release.number,
    volume: { id, name, labels, driver, hostname, claims, origin },
    keptAs: operation.keepAs,
  })
  return { ...entry, id: point.id, point }
}

/**
 * Makes the pre-upgrade files the release's restore point. Unlike the point that was taken while the database still
 * ran, they contain every row. Call this before committing the upgrade.
 */
export function keepUpgradedFiles(run: Run, volume: Volume): void {
  if (listMigrationRuns(run.view, run.release).length > 0) return
  const replaced = toReplacedPoint(run, volume)
  change(run, replaced, { id: replaced.id, point: replaced.point, failure: replaced.failure })
}
