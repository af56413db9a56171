/** One list of all that this node can restore, and which of it is in use. */
import { PointKind, RestorePoint, Volume } from '../../../proto/gen/objects.ts'
import type { KeptData } from '../../runtime/volume/index.ts'
import { conflict, notFound } from '../../shared/base/errors.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import { REPLICATED } from '../../shared/replication/index.ts'
import type { PointComponents } from './contract.ts'

export interface StoredPoint extends RestorePoint {
  readonly volume: Volume
  readonly data: KeptData
  /** It is in the pool, and shares its unchanged blocks with the volume. */
  readonly isSnapshot: boolean
  readonly isBestEffort: boolean
}

/** Returns what stays with a volume's data: enough to create it again, with its owner and its placement. */
export function toDescription({ id, name, labels, driver, hostname, claims, origin, database, sizeBytes }: Volume) {
  return { id, name, labels, driver, hostname, claims, origin, database, sizeBytes }
}

/** Returns a phrase such as "the removed volume shop_db". */
export function describePoint({ id, kind, volume, beforeRelease }: StoredPoint): string {
  if (kind === PointKind.REMOVED) return `the removed volume ${volume.name}`
  if (kind === PointKind.RELEASE) return `the restore point of ${volume.name} from before release ${beforeRelease}`
  return `the restore point ${id} of ${volume.name}`
}

export class PointStore {
  readonly #components: Pick<PointComponents, 'kept' | 'assigned' | 'nodeId'>
  readonly #readers = new Set<StoredPoint>()
  /** Data ids. */
  readonly #deleting = new Set<string>()

  constructor(components: Pick<PointComponents, 'kept' | 'assigned' | 'nodeId'>) {
    this.#components = components
  }

  /** Returns the oldest first. */
  list(): readonly StoredPoint[] {
    const { kept, nodeId } = this.#components
    return kept
      .list()
      .filter(({ state, dataId }) => state !== 'draft' && state !== 'revived' && !this.#deleting.has(dataId))
      .map((data) => toPoint(data, nodeId()))
      .sort((a, b) => a.timeMs - b.timeMs)
  }

  /** Leaves out snapshots whose pool is missing, or whose deletion was interrupted. */
  listRestorable(): readonly StoredPoint[] {
    return this.list().filter(({ data }) => pathExists(data.path))
  }

  find(volumeId: string, id: string): StoredPoint | undefined {
    return this.list().find((point) => point.volume.id === volumeId && point.id === id && pathExists(point.data.path))
  }

  /** Keeps a point from being deleted, until the result is disposed. @throws not-found `no-restore-point` */
  open(volume: Pick<Volume, 'id' | 'name'>, id: string): StoredPoint & Disposable {
    const point = this.find(volume.id, id)
    if (point === undefined)
      throw notFound('no-restore-point', `the node no longer has the restore point ${id} of volume ${volume.name}`)
    this.#readers.add(point)
    return { ...point, [Symbol.dispose]: () => void this.#readers.delete(point) }
  }

  /** Returns true while the point is read, or a restore or a release names it. */
  isInUse({ id, volume, data }: StoredPoint): boolean {
    const names = (assigned: Volume): boolean => {
      const kind = assigned.operation?.kind
      if (kind?.$case === 'point' && kind.value.id === id && kind.value.volume?.id === volume.id) return true
      return assigned.id === volume.id && assigned.pointOrder?.id === id
    }
    return (
      this.#readers.values().some((read) => read.data.dataId === data.dataId) || this.#components.assigned().some(names)
    )
  }

  /** @throws conflict `point-in-use` */
  async delete(point: StoredPoint): Promise<void> {
    const { id, volume, data } = point
    if (this.isInUse(point))
      throw conflict('point-in-use', `a restore or a release uses the restore point ${id} of volume ${volume.name}`)
    this.#deleting.add(data.dataId)
    await this.#components.kept.delete(data).finally(() => this.#deleting.delete(data.dataId))
  }
}

function toPoint(data: KeptData, nodeId: string): StoredPoint {
  const { name, dataId, timeMs, point } = data
  const volume = Volume.fromPartial(data.description)
  const sizeBytes = point?.sizeBytes ?? volume.sizeBytes
  const common = {
    ...RestorePoint.create({ nodeId, timeMs, sizeBytes }),
    volume,
    data,
    isSnapshot: data.driver === REPLICATED,
    isBestEffort: point?.isBestEffort === true,
  }
  if (point?.isManual === true) return { ...common, id: point.id, kind: PointKind.MANUAL }
  if (point !== undefined) {
    const kind = point.beforeRelease === undefined ? PointKind.PERIODIC : PointKind.RELEASE
    return { ...common, id: point.id, kind, beforeRelease: point.beforeRelease ?? 0 }
  }
  if (data.state === 'replaced')
    return { ...common, id: name.slice(name.lastIndexOf('.') + 1), kind: PointKind.REPLACED, keptAs: name }
  // Replaced data that a user has removed comes back under the name that it had last.
  const removed = name === volume.name ? volume : { ...volume, id: dataId, name, claims: [] }
  return { ...common, id: `removed-${dataId.slice(0, 8)}`, kind: PointKind.REMOVED, volume: removed }
}
