/** Restores data from a restore point on this node. The volume's current data is not modified. */
import assert from 'node:assert/strict'
import { PointKind } from '../../../proto/gen/objects.ts'
import { claimSpace, copyKeptData, usedSpace } from '../../runtime/volume/index.ts'
import { conflict } from '../../shared/base/errors.ts'
import type { VolumeJob } from '../../worker/volumes/contract.ts'
import type { PointComponents } from './contract.ts'
import { whileUnmounted } from './order-run.ts'
import type { PointSpace } from './space.ts'
import type { PointStore, StoredPoint } from './store.ts'

/**
 * Fills the job's staged volume from the restore point that its operation names.
 *
 * @throws not-found `no-restore-point`; resource-exhausted `no-space`; conflict `volume-in-use`; data-loss
 *   `point-corrupt`
 */
export async function fillFromPoint(
  components: PointComponents,
  { store, space }: { readonly store: PointStore; readonly space: PointSpace },
  job: VolumeJob,
): Promise<void> {
  const { kind } = job.operation
  assert(kind?.$case === 'point' && kind.value.volume !== undefined)
  using point = store.open(kind.value.volume, kind.value.id)
  const fill = (signal: AbortSignal): Promise<void> => transfer(components, space, point, { ...job, signal })
  // Replaced data is an ordinary volume, so a user's container could mount it during the copy.
  if (point.kind === PointKind.REPLACED) await whileUnmounted(components.disk, point.keptAs, job.signal, fill)
  else await fill(job.signal)
  if (store.find(point.volume.id, point.id) === undefined)
    throw conflict('volume-in-use', `volume ${point.volume.name} has come back into use while it was copied`)
}

async function transfer(
  { clock, kept, snapshots }: PointComponents,
  space: PointSpace,
  { kind, data, isSnapshot, sizeBytes }: StoredPoint,
  { staged, signal }: VolumeJob,
): Promise<void> {
  // A removed volume is restored without copying where possible, so that the restore also works on a full disk.
  const returns = kind === PointKind.REMOVED && data.name === staged.name
  if (returns) await kept.markRevival(data, staged)
  if (data.driver === staged.driver.name && isSnapshot) {
    await snapshots.take(data, staged.path, 'writable')
    return
  }
  if (data.driver === staged.driver.name && returns) {
    await kept.link(data, staged, signal)
    return
  }
  const totalBytes = data.point?.increment ? sizeBytes : await usedSpace(data.path, signal)
  const bytes = totalBytes - (await usedSpace(staged.path, signal))
  await space.makeRoomIn(staged.path, bytes)
  using claim = await claimSpace(clock, staged.path, { bytes, purpose: `the restored ${staged.name}` })
  const either = AbortSignal.any([signal, claim.signal])
  await copyKeptData(data, staged.path, clock, either)
}
