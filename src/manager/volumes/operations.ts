/**
 * Starts, advances, commits and aborts volume operations.
 *
 * An operation replaces the data of volumes: it is a move, a restore, a driver change or a failover. All volumes of an
 * operation take each step in one transaction. docs/design/volumes.md describes the phases.
 */
import { OperationPhase, Volume, VolumeOperation, type Node, NodeState } from '../../../proto/gen/objects.ts'
import { conflict, failedPrecondition } from '../../shared/base/errors.ts'
import { followRestore } from '../../shared/replication/index.ts'
import { toActingUser } from '../facts/acting-user.ts'
import { volumeKeys, type ReadView, type WriteView } from '../store/index.ts'
import { withOwner } from './mounts.ts'
import { toRestoredOrigin } from './origin.ts'
import { carryOrder } from './points.ts'

/** A volume keeps the last failure of at most this many nodes. The oldest failure is dropped first. */
const FAILURES_KEPT = 16
/**
 * The maximum length of `Volume.former`. The list grows this long only if former owners never return. If an entry is
 * dropped and its node does return, the old data is adopted as a separate volume.
 */
const FORMER_KEPT = 32

export interface NewOperation extends Partial<Pick<VolumeOperation, 'driver' | 'fenced' | 'startedAtMs' | 'user'>> {
  /** A new id from `newClusterObjectId`. */
  readonly id: string
  /** The node that does the work, and owns the volumes afterwards. */
  readonly nodeId: string
  readonly kind: NonNullable<VolumeOperation['kind']>
  /** Returns the name under which the old data is kept as a volume. By default, the old data is deleted after a day. */
  keepAs?(volume: Volume): string
}

/** Returns the record for a volume that its node has not created yet. */
export function newVolume(fields: Pick<Volume, 'id' | 'name' | 'driver' | 'labels'>, node: Node): Volume {
  return Volume.fromPartial({ ...fields, nodeId: node.id, hostname: node.description?.hostname ?? '', sizeBytes: -1 })
}

/**
 * Starts an operation on the volumes.
 *
 * @throws conflict `volume-busy` if a volume already has an operation or is being removed
 */
export function startOperation(view: WriteView, volumes: readonly Volume[], operation: NewOperation): void {
  const user = toActingUser(view, operation.user)
  for (const volume of volumes) {
    if (volume.operation !== undefined || volume.removing)
      throw conflict('volume-busy', `volume ${volume.name} is being moved, replaced or removed`)
    const { id, nodeId, kind, fenced = false, startedAtMs = 0, driver = volume.driver } = operation
    const keepAs = operation.keepAs?.(volume) ?? ''
    const started = { ...VolumeOperation.create(), id, nodeId, kind, fenced, startedAtMs, driver, keepAs, user }
    view.update('volume', { ...volume, operation: started, unmovable: '' })
  }
}

/** Returns a name suffix for `keepAs`, such as `.before-restore-20270131T030000`, that is free for all the volumes. */
export function keptSuffix(
  view: ReadView,
  volumes: readonly Pick<Volume, 'name'>[],
  word: string,
  nowMs: number,
): string {
  const suffix = `.${word}-${new Date(nowMs).toISOString().slice(0, 19).replace(/[-:]/g, '')}`
  const isTaken = volumes.some(({ name }) => view.byName('volume', name + suffix).length > 0)
  return isTaken ? keptSuffix(view, volumes, word, nowMs + 1_000) : suffix
}

/** Returns true if the operation restores data from a backup or from a restore point. */
export const isRestore = ({ kind }: VolumeOperation): boolean => kind?.$case === 'restore' || kind?.$case === 'point'

export function volumesOfOperation(view: ReadView, operationId: string): readonly Volume[] {
  return view.byName('volume', volumeKeys.operation(operationId))
}

/** Returns the node on which the volume will be when its operation has succeeded. */
export const destinationOf = ({ operation, nodeId }: Volume): string => operation?.nodeId ?? nodeId

/** Returns true while no task may run on the volume's current data. */
export function isHeld({ operation }: Volume): boolean {
  return operation !== undefined && operation.phase !== OperationPhase.PREPARING
}

export function enterPhase(view: WriteView, operationId: string, phase: OperationPhase): void {
  for (const volume of volumesOfOperation(view, operationId))
    if (volume.operation) view.update('volume', { ...volume, operation: { ...volume.operation, phase, done: false } })
}

/** Returns true if nothing has stopped the containers of the volume's owner for its operation. */
function mayStillServe({ operation, replication }: Volume): boolean {
  const hasLeaseEnded = operation?.kind?.$case === 'takeover' && replication?.terms?.automatic === true
  return operation?.fenced === true && !hasLeaseEnded
}

/** Makes the staged volumes the current data. From here on, the operation cannot be undone. */
export function commitOperation(view: WriteView, operationId: string): void {
  for (const volume of volumesOfOperation(view, operationId)) {
    if (volume.operation === undefined) continue
    const { nodeId, dataId, driver, keepAs } = volume.operation
    const { replication: record, epoch } = volume
    const hasOtherFiles =
      isRestore(volume.operation) || ['upgrade', 'copy'].includes(volume.operation.kind?.$case ?? '')
    const old = {
      nodeId: volume.nodeId,
      dataId: volume.dataId,
      keepAs,
      released: false,
      ...(mayStillServe(volume) && { mayBeServed: true }),
    }
    view.update('volume', {
      ...withOwner(volume, { nodeId, hostname: view.get('node', nodeId)?.description?.hostname ?? '' }),
      dataId,
      driver,
      epoch: epoch + 1,
      replication: hasOtherFiles && record?.ownerId ? followRestore(record, epoch + 1, nodeId) : record,
      former: old.dataId === '' ? volume.former : [...volume.former, old].slice(-FORMER_KEPT),
      ...(volume.origin &&
        isRestore(volume.operation) && { origin: toRestoredOrigin(volume.origin, volume.operation) }),
      pointOrder: carryOrder(volume),
      operation: undefined,
      failures: [],
      generation: 0,
      missing: false,
      setBack: false,
    })
  }
}

/**
 * Accepts the older data on a disk that was rolled back as the volume's current data. Increments the epoch, so that
 * this data replaces the newer data of the replicas.
 *
 * @throws failed-precondition `volume-not-set-back`
 */
export function acceptOlderData(view: WriteView, volume: Volume): void {
  const { name, hostname, nodeId, replication: record } = volume
  if (!volume.setBack)
    throw failedPrecondition('volume-not-set-back', `node ${hostname} has not reported older data of volume ${name}`)
  const epoch = volume.epoch + 1
  const replication = record?.ownerId ? followRestore(record, epoch, nodeId) : record
  view.update('volume', { ...volume, epoch, replication, generation: 0, missing: false, setBack: false })
}

/**
 * Aborts an operation, leaving the data unchanged, and records the reason. The owner then unlocks its data, and the
 * working node deletes the staged volumes.
 */
export function abortOperation(
  view: WriteView,
  operationId: string,
  reason: string,
  nowMs: number,
  cancelled = false,
): void {
  for (const volume of volumesOfOperation(view, operationId)) {
    const nodeId = volume.operation?.nodeId ?? ''
    const others = volume.failures.filter((failure) => failure.nodeId !== nodeId)
    const nodes = [nodeId, volume.nodeId].map((id) => view.get('node', id))
    const lost = nodes.find((node) => node?.status?.state === NodeState.DOWN)
    const failure = {
      operationId,
      nodeId,
      reason,
      atMs: nowMs,
      cancelled,
      ...(lost && { lostHostname: lost.description?.hostname }),
    }
    const failures = [...others, failure].slice(-FAILURES_KEPT)
    view.update('volume', { ...volume, operation: undefined, failures })
  }
}
