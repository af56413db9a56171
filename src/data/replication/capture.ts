/** Takes snapshots of several volumes at one moment. */
import { failedPrecondition } from '../../shared/base/errors.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import type { LiveVolume } from '../../runtime/volume/index.ts'
import { hasNestedSubvolume } from './btrfs.ts'
import type { ReplicationComponents } from './contract.ts'

/**
 * Calls `take` for each volume. btrfs takes one snapshot at a time, so the containers are frozen if there are several.
 * Sync the pool first: they are then frozen only while the last changes are written.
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
    // A freeze may end before its snapshots. The caller could not delete them yet, and would freeze the containers again.
    await whenSettled(taking)
  }
  refuseNested(volumes)
}

/**
 * Call this after the snapshots, because a subvolume could appear between an earlier check and them.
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
