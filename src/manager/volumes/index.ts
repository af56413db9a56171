/**
 * What the leader knows and decides about volumes. docs/design/volumes.md explains the design.
 *
 * Promises: a slot that has claimed a volume is assigned only to the node that has its current data, or that is about to
 * receive it. The owner of a volume changes only when an operation commits, or when a node proves that it has the data.
 *
 * The scheduler asks `bindingOf`, and calls `claimVolumes` in the transaction that assigns a task. The orchestrator asks
 * `standingOf`. Neither imports the loop, which plans moves and drives operations.
 */
export { bindingOf, claimVolumes, hostnameOf, UNBOUND, type Binding } from './binding.ts'
export { hasRemoteDatabase, hasSharedLabel, keepExistingSharing, needsStopFirst, runsDatabase } from './databases.ts'
export { describeStranding, listDisplaced } from './displaced.ts'
export { findVolume } from './find.ts'
export { keepsData, trackedMounts, writableMounts } from './mounts.ts'
export { abortOperation } from './operations.ts'
export { POINTS_LABEL } from './origin.ts'
export {
  endPointOrder,
  findPointObstacle,
  followPoint,
  holdsStart,
  orderPoint,
  type PointObstacle,
  type PointProgress,
} from './points.ts'
export { findEarlierDatabase, listPlaces, withInheritedPlaces, withPermissionToLeave } from './places.ts'
export {
  describeLostDatabase,
  findLeftDirectory,
  listHiddenDirectories,
  listLeftMounts,
  type IsEmpty,
} from './separation.ts'
export { affectsTasks, standingOf, tasksUsing, type VolumeStanding } from './standing.ts'
export { formatRun, isUndone, listExpectedRuns, listMigrationRuns, listMissingRuns } from './migrations.ts'
export { isAwaited, listStackVolumes, listWaiting, mayWriteTo, type MigrationRun } from './migrations.ts'
