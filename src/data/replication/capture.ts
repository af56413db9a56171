/** Takes snapshots of several volumes at the same instant. */
import { failedPrecondition } from '../../shared/base/errors.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import type { LiveVolume } from '../../runtime/volume/index.ts'
import { hasNestedSubvolume } from './btrfs.ts'
import type { ReplicationComponents } from './contract.ts'

/**
 * Calls `take` for each volume. With several volumes, their containers are frozen meanwhile, because btrfs cannot
 * snapshot several subvolumes atomically.
 *
 * Sync the pool first, so that the freeze lasts only while the latest changes are flushed.
 *
 * @throws failed-precondition `nested-subvolume`
 */
export async function takeTogether(
  { whileFrozen }: Pick<ReplicationComponents, 'whileFrozen'>,
  volumes: readonly LiveVolume[],
  take: (volume: LiveVolume, index: number) => Promise<void>,
): Promise<void> {
  const takeAll = async (): Promise<void> => {
    for (const result of await Promise.allSettled(volumes.map(take)))
      if (result.status === 'rejected') throw result.reason
  }
  let taking: Promise<void> | undefined
  try {
    if (volumes.length === 1) await takeAll()
    else await whileFrozen([...new Set(volumes.flatMap(({ referrers }) => referrers))], () => (taking = takeAll()))
  } finally {
    // The freeze can end before the snapshots are done, so wait for them. Otherwise the caller could not delete them
    // yet, and its retry would freeze the containers again.
    await whenSettled(taking)
  }
  refuseNested(volumes)
}

/**
 * Rejects volumes that contain a nested subvolume. Call this after taking the snapshots, because a container could
 * create a subvolume between an earlier check and the snapshot.
 *
 * @throws failed-precondition `nested-subvolume`
 */
export function refuseNested(volumes: readonly Pick<LiveVolume, 'name' | 'path'>[]): void {
  const nesting = volumes.find(({ path }) => hasNestedSubvolume(path))
  if (nesting !== undefined)
    throw failedPrecondition(
      'nested-subvolume',
      `volume ${nesting.name} contains a btrfs subvolume, which snapshots leave out: replace it by a directory`,
    )
}
