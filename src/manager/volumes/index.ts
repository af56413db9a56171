/**
 * Tracks volumes on the leader, and decides where they and their tasks go. See docs/design/volumes.md.
 *
 * Guarantees:
 * - A slot that has claimed a volume is assigned only to the node that has the current data, or is about to receive it.
 * - The owner of a volume changes only when an operation commits, or when a node proves that it has the data.
 *
 * The scheduler calls `bindingOf` to find a task's node, and `claimVolumes` in the transaction that assigns the task.
 * The orchestrator calls `standingOf`. Neither imports the volume loop, which plans moves and drives operations.
 */
export { bindingOf, claimVolumes, hostnameOf, UNBOUND, type Binding } from './binding.ts'
export { hasRemoteDatabase, hasSharedLabel, keepExistingSharing, needsStopFirst, runsDatabase } from './databases.ts'
export { describeStranding, listDisplaced } from './displaced.ts'
export { expectsFailover } from './failovers.ts'
export { findVolume, toVolumeReference } from './find.ts'
export { keepsData, trackedMounts, writableMounts } from './mounts.ts'
export { MOVE_LABEL } from '../../shared/service-spec/labels.ts'
export { abortOperation } from './operations.ts'
export { POINTS_LABEL } from '../../shared/service-spec/labels.ts'
export {
  endPointOrder,
  findPointObstacle,
  followPoint,
  holdsStart,
  orderPoint,
  type PointObstacle,
  type PointProgress,
} from './points.ts'
export { isSpread } from './directories.ts'
export { cleanSource, findEarlierDatabase, listPlaces, withInheritedPlaces, withPermissionToLeave } from './places.ts'
export {
  describeLostDatabase,
  findLeftDirectory,
  listHiddenDirectories,
  listLeftMounts,
  type IsEmpty,
} from './separation.ts'
export { affectsTasks, standingOf, tasksUsing, type VolumeStanding } from './standing.ts'
export {
  isFromRelease,
  listDatabasePaths,
  listDatabaseVolumes,
  listPathsOf,
  listReportedVolumes,
} from './unnamed-databases.ts'
export { formatRun, isUndone, listExpectedRuns, listMigrationRuns, listMissingRuns } from './migrations.ts'
export { isAwaited, listStackVolumes, listWaiting, mayWriteTo, type MigrationRun } from './migrations.ts'
