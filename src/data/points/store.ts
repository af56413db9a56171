/** Lists all data that this node can restore, and tracks which restore points are in use. */
import { dirname } from 'node:path'
import { PointKind, PointState, RestorePoint, Volume } from '../../../proto/gen/objects.ts'
import { CopyBudget, measureFreed, type KeptData, type LiveVolume } from '../../runtime/volume/index.ts'
import { bestEffort } from '../../shared/base/best-effort.ts'
import { attemptEach } from '../../shared/base/each.ts'
import { conflict, notFound } from '../../shared/base/errors.ts'
import { SerialQueue } from '../../shared/base/lifecycle.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import { REPLICATED } from '../../shared/volumes/drivers.ts'
import type { PointComponents } from './contract.ts'
import { UnfinishedCopies } from './unfinished.ts'

export interface StoredPoint extends RestorePoint {
  readonly volume: Volume
  readonly data: KeptData
  /** True for a btrfs snapshot in the pool, which shares its unchanged blocks with the volume. */
  readonly isSnapshot: boolean
  readonly isBestEffort: boolean
  readonly isOfEachMinute: boolean
  /** The bytes that this point does not share with earlier points. Not meaningful for a snapshot. */
  readonly addedBytes: number
}

/**
 * Returns the fields that are stored with a volume's data. They are enough to recreate the volume, with its owner and
 * its placement constraints.
 */
export function toDescription({ id, name, labels, driver, hostname, claims, origin, database, sizeBytes }: Volume) {
  return { id, name, labels, driver, hostname, claims, origin, database, sizeBytes }
}

/** Returns a phrase such as "the removed volume shop_db". */
export function describePoint({ id, kind, volume, beforeRelease }: StoredPoint): string {
  if (kind === PointKind.REMOVED) return `the removed volume ${volume.name}`
  if (kind === PointKind.RELEASE) return `the restore point of ${volume.name} from before release ${beforeRelease}`
  return `the restore point ${id} of ${volume.name}`
}

/** Returns the id under which the history lists the data of a removed volume. */
export const toRemovedId = (dataId: string): string => `removed-${dataId.slice(0, 8)}`

export class PointStore {
  readonly unfinished = new UnfinishedCopies((data) => this.deleteDraft(data))
  /** Shared by all automatic copies of the node. */
  readonly budget: CopyBudget
  readonly #components: Pick<PointComponents, 'kept' | 'assigned' | 'nodeId'>
  readonly #readers = new Set<StoredPoint>()
  readonly #converted = new WeakMap<KeptData, StoredPoint>()
  /** The data ids of the points that are being deleted. */
  readonly #deleting = new Set<string>()
  /** The data ids of the drafts that a capture is filling. */
  readonly #drafts = new Set<string>()
  /** Serialises `createDraft` and `deleteAbandoned`, so that a new draft is not mistaken for an abandoned draft. */
  readonly #drafting = new SerialQueue()

  constructor(components: Pick<PointComponents, 'clock' | 'kept' | 'assigned' | 'nodeId'>) {
    this.#components = components
    this.budget = new CopyBudget(components.clock)
  }

  /** Returns all restore points, including removed and replaced data, oldest first. */
  list(): readonly StoredPoint[] {
    const { kept, nodeId } = this.#components
    return kept
      .list()
      .filter(({ state, dataId }) => state !== 'draft' && state !== 'revived' && !this.#deleting.has(dataId))
      .map((data) => this.#convert(data, nodeId()))
      .sort((a, b) => a.timeMs - b.timeMs)
  }

  #convert(data: KeptData, nodeId: string): StoredPoint {
    const known = this.#converted.get(data)
    const point = known?.nodeId === nodeId ? known : toPoint(data, nodeId)
    this.#converted.set(data, point)
    return point
  }

  /** Returns the points whose data exists. Omits snapshots whose pool is missing, or whose deletion was interrupted. */
  listRestorable(): readonly StoredPoint[] {
    return this.list().filter(({ data }) => pathExists(data.path))
  }

  /** Returns the incremental points of a volume, oldest first. These points share their unchanged files. */
  listIncremental(volumeId: string): readonly StoredPoint[] {
    return this.list().filter(
      ({ volume, data }) => volume.id === volumeId && data.point?.increment && pathExists(data.path),
    )
  }

  /** Creates the draft of a restore point. Call `releaseDraft` when it is sealed, or else `deleteDraft`. */
  createDraft(volume: LiveVolume): Promise<KeptData> {
    return this.#drafting.run(async () => {
      const draft = await this.#components.kept.createDraft(volume)
      this.#drafts.add(draft.dataId)
      return draft
    })
  }

  releaseDraft({ dataId }: KeptData): void {
    this.#drafts.delete(dataId)
  }

  async deleteDraft(data: KeptData): Promise<void> {
    this.releaseDraft(data)
    // If this fails, `deleteAbandoned` retries it.
    await bestEffort('delete an incomplete restore point', () => this.#components.kept.delete(data))
  }

  /** Deletes the drafts that a crash or a failed deletion has left. */
  async deleteAbandoned(): Promise<void> {
    const { kept } = this.#components
    const isAbandoned = ({ state, dataId }: KeptData): boolean => state === 'draft' && !this.#drafts.has(dataId)
    const abandoned = await this.#drafting.run(async () => kept.list().filter(isAbandoned))
    await attemptEach(abandoned, (data) => kept.delete(data))
  }

  find(volumeId: string, id: string): StoredPoint | undefined {
    return this.list().find((point) => point.volume.id === volumeId && point.id === id && pathExists(point.data.path))
  }

  /**
   * Returns a restore point, and protects it from deletion until the result is disposed.
   *
   * @throws not-found `no-restore-point`
   */
  open(volume: Pick<Volume, 'id' | 'name'>, id: string): StoredPoint & Disposable {
    const point = this.find(volume.id, id)
    if (point === undefined)
      throw notFound('no-restore-point', `the node no longer has the restore point ${id} of volume ${volume.name}`)
    const opened: StoredPoint & Disposable = { ...point, [Symbol.dispose]: () => void this.#readers.delete(opened) }
    this.#readers.add(opened)
    return opened
  }

  /** Returns true while the point is open for reading, or while a restore or a release refers to it. */
  isInUse({ id, volume, data }: StoredPoint): boolean {
    const names = (assigned: Volume): boolean => {
      const kind = assigned.operation?.kind
      if (kind?.$case === 'point' && kind.value.id === id && kind.value.volume?.id === volume.id) return true
      const order = assigned.pointOrder
      // A release does not depend on a best-effort point, which must never make a write fail.
      const isSpare = order?.isBestEffort === true && order.result?.state === PointState.TAKEN
      return assigned.id === volume.id && order?.id === id && !isSpare
    }
    return (
      this.#readers.values().some((read) => read.data.dataId === data.dataId) || this.#components.assigned().some(names)
    )
  }

  /**
   * Deletes a restore point.
   *
   * @throws conflict `point-in-use`
   */
  async delete(point: StoredPoint): Promise<void> {
    const { id, volume, data } = point
    if (this.isInUse(point))
      throw conflict('point-in-use', `a restore or a release uses the restore point ${id} of volume ${volume.name}`)
    this.#deleting.add(data.dataId)
    await this.#deleteData(point).finally(() => this.#deleting.delete(data.dataId))
  }

  /**
   * Deletes a point's data, and charges the shared files that remain to the next incremental point. An error in this
   * accounting never prevents the deletion.
   */
  async #deleteData({ volume, data, timeMs }: StoredPoint): Promise<void> {
    const { kept } = this.#components
    const increment = kept.list().find(({ dataId }) => dataId === data.dataId)?.point?.increment
    const next = increment && this.listIncremental(volume.id).find((each) => each.timeMs >= timeMs)
    if (increment === undefined || next === undefined) return kept.delete(data)
    let freedBytes = 0
    await bestEffort('measure a restore point', async () => {
      freedBytes = (await measureFreed([dirname(data.path)]))[0]?.bytes ?? 0
    })
    await kept.delete(data)
    await bestEffort('record the size of a restore point', () =>
      kept.addBytes(next.data, increment.addedBytes - freedBytes),
    )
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
    isOfEachMinute: point?.changeMark !== undefined,
    addedBytes: point?.increment?.addedBytes ?? sizeBytes,
  }
  if (point?.isManual === true) return { ...common, id: point.id, kind: PointKind.MANUAL }
  if (point !== undefined) {
    const kind = point.beforeRelease === undefined ? PointKind.PERIODIC : PointKind.RELEASE
    return { ...common, id: point.id, kind, beforeRelease: point.beforeRelease ?? 0 }
  }
  if (data.state === 'replaced')
    return { ...common, id: name.slice(name.lastIndexOf('.') + 1), kind: PointKind.REPLACED, keptAs: name }
  // If a user has removed replaced data, it is restored under its last name, not under the original volume's name.
  const removed = name === volume.name ? volume : { ...volume, id: dataId, name, claims: [] }
  return { ...common, id: toRemovedId(dataId), kind: PointKind.REMOVED, volume: removed }
}
