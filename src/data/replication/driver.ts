/**
 * Keeps each replicated volume in a subvolume of the pool, and mounts it in the volume's directory while it is used.
 */
import { chmodSync } from 'node:fs'
import type { Clock } from '../../shared/base/clock.ts'
import { dataLoss, failedPrecondition } from '../../shared/base/errors.ts'
import { libc, systemError } from '../../shared/base/libc.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import { MS_BIND, MS_REMOUNT } from '../../runtime/layers/linux/syscalls.ts'
import { isInMountTable } from '../../runtime/layers/overlay-mount.ts'
import { mountPointOf, type VolumeDriver } from '../../runtime/volume/driver.ts'
import { checkName, dataIdOf, unmountAllIn, type VolumeRecord } from '../../runtime/volume/directories.ts'
import { ANONYMOUS_LABEL } from '../../runtime/volume/table.ts'
import { createSubvolume, deleteSubvolume } from './btrfs.ts'
import type { Pool } from './pool.ts'
import { parseOptions } from '../../shared/replication/index.ts'

const MS_NOATIME = 1_024

/**
 * Creates the volume driver `replicated`.
 *
 * @throws failed-precondition `no-swarm`, `bad-volume-name`; data-loss `volume-missing`; the errors of `parseOptions`
 *   and `Pool.open` (from the driver's methods)
 */
export function createDriver(components: { pool: Pool; clock: Clock; requireCluster(): void }): VolumeDriver {
  const { pool, clock } = components
  const dataPath = (record: VolumeRecord): string => pool.path('data', dataIdOf(record))
  return {
    dataPath,
    async create(record) {
      // Never create a subvolume for an existing volume. If its data is lost, an empty subvolume would hide the loss.
      if ('directory' in record) return record
      checkName(record.name)
      const { sizeBytes } = parseOptions(record.options ?? {})
      components.requireCluster()
      if (Object.hasOwn(record.labels, ANONYMOUS_LABEL))
        throw failedPrecondition('bad-volume-name', 'a replicated volume needs a name')
      await pool.provide(sizeBytes)
      await createSubvolume(dataPath(record))
      chmodSync(dataPath(record), 0o755)
      await pool.sync()
      return record
    },
    async mount(volume) {
      const source = dataPath(volume)
      const target = mountPointOf(volume)
      if (isInMountTable(target)) return
      await pool.open()
      if (!pathExists(source)) throw dataLoss('volume-missing', `the data of volume ${volume.name} is not in ${source}`)
      // With access times, each read would be a change that has to be sent.
      for (const flags of [MS_BIND, MS_BIND | MS_REMOUNT | MS_NOATIME])
        if (libc.mount(source, target, null, flags, null) !== 0) throw systemError('mount', target)
    },
    unmount: ({ directory }) => unmountAllIn(directory, clock),
    async remove(volume) {
      await pool.open()
      await deleteSubvolume(dataPath(volume))
    },
  }
}
