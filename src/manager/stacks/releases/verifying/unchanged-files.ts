/**
 * Verifies that a database's failed image has not changed its files, so that the old image may open them again. The
 * files are compared with the restore point taken between the old and the new server.
 */
import { PointGoal, type ReleasePoint } from '../../../../../proto/gen/objects.ts'
import { listRuns } from '../../../../shared/service-spec/process.ts'
import { createdAtMs, hasCrashed } from '../../../task-rules/task-life.ts'
import { listPlaces } from '../../../volumes/index.ts'
import { isDatabasePlace } from '../../../volumes/places.ts'
import { endPointOrder, followPoint, orderPoint } from '../../../volumes/points.ts'
import { imageOf } from '../model/databases.ts'
import type { Run } from '../run.ts'

/**
 * Returns the points to compare with. There are none if the new server works, or if one of its volumes has no such
 * point.
 */
export function listProofs(run: Run, name: string): readonly ReleasePoint[] {
  const step = run.changeOf(name)
  if (step === undefined || run.creates(name)) return []
  const tasks = [...run.view.tasks({ serviceId: step.serviceId })]
  if (!listRuns(tasks).some((task) => createdAtMs(task) >= step.startedAtMs && hasCrashed(task))) return []
  const points = run.release.points.filter(({ database }) => database === name)
  const places = listPlaces(run.view, run.serviceOf(name)).filter(isDatabasePlace)
  const isCovered =
    places.length > 0 && places.every((place) => points.some(({ volumeId }) => volumeId === place.volumeId))
  const areTaken = points.every(({ goal, point }) => goal === PointGoal.TAKE_AT_START && point !== undefined)
  return isCovered && areTaken ? points : []
}

/**
 * Has the nodes compare the files with the points. Tasks of the failed image are blocked from starting, unless the
 * result is `unproven`.
 */
export function compareFiles(
  run: Run,
  name: string,
  points: readonly ReleasePoint[],
): 'comparing' | 'unchanged' | 'unproven' {
  const { view, release } = run
  const image = imageOf(run.entryOf(name).spec)
  for (const { id, volumeId } of points)
    orderPoint(view, [{ id: volumeId }], { id, goal: PointGoal.COMPARE, release: release.id, image })
  const states = points.map(({ id, volumeId }) => followPoint(view, volumeId, id).state)
  if (states.every((state) => state === 'unchanged')) return 'unchanged'
  if (states.includes('working') && run.nowMs < release.deadlineMs) return 'comparing'
  for (const { id, volumeId } of points) endPointOrder(view, [volumeId], id)
  return 'unproven'
}
