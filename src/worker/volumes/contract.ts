/** The dependencies and extension points of the node's volume loop. */
import type { Task, Volume, VolumeOperation } from '../../../proto/gen/objects.ts'
import type { VolumeReport } from '../../../proto/gen/volumes.ts'
import type { VolumeNaming } from '../../engine/contract.ts'
import type { ClusterDisk, StagedVolume } from '../../runtime/volume/index.ts'

/** One phase of an operation, for one volume. */
export interface VolumeJob {
  readonly volume: Volume
  readonly operation: VolumeOperation
  /** The same for all phases and attempts of the operation, also after a restart. */
  readonly staged: StagedVolume
  /** Aborted when the operation ends or the agent stops. */
  readonly signal: AbortSignal
  progress(copiedBytes: number): void
}

/**
 * Does the work of one kind of operation, on the working node. A call may be repeated after a crash. A rejection of the
 * class `unavailable` is retried some times. Any other one ends the operation, and users see its message.
 */
export interface VolumeOperator {
  /** Fills the staged volume while the tasks still run. */
  prepare(job: VolumeJob): Promise<void>
  /** Completes the staged volume. The old data is locked now, unless the operation is `fenced`. */
  finish(job: VolumeJob): Promise<void>
}

export interface VolumeExtension {
  /** Returns the operator for the volume's operation; undefined if it belongs to another extension. */
  operator?(volume: Volume): VolumeOperator | undefined
  /** Called when any operator has prepared a staged volume, before the tasks stop. A rejection ends the operation. */
  beforeStop?(job: VolumeJob): Promise<void>
  /** Called before a task starts whose volumes are usable. It may wait. A rejection fails the task. */
  beforeStart?(task: Task, volumes: readonly Volume[], signal: AbortSignal): Promise<void>
}

export interface VolumeComponents {
  readonly disk: ClusterDisk
  extensions(): readonly VolumeExtension[]
  /** Sends a report to the leader. */
  report(report: VolumeReport, signal: AbortSignal): Promise<unknown>
  /**
   * Returns false for a container that a user has created; undefined for a container that is being created or removed.
   * @throws failed-precondition `record-quarantined`
   */
  isTaskContainer(containerId: string): Promise<boolean | undefined>
  /** As `ContainerEngine.nameVolume`. Also returns false if the container no longer exists. */
  nameVolume(containerId: string, naming: VolumeNaming): Promise<boolean>
}
