/**
 * The interface of volume drivers, and its implementations for local volumes and for plugins.
 *
 * Every volume has a directory with its record (directories.ts). Containers get `<directory>/_data`. A driver that
 * keeps the data elsewhere mounts it there. The directory is renamed when the cluster replaces the volume, so such a
 * driver finds the data by `dataIdOf(record)`, not by the directory or the name.
 */
import { join } from 'node:path'
import type { Clock } from '../../shared/base/clock.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { mayHang, runFileJob } from '../file-jobs/index.ts'
import { isInMountTable } from '../layers/overlay-mount.ts'
import type { FindSource, VolumePlugins } from './contract.ts'
import { checkName, unmountAllIn, type PlacedRecord, type VolumeRecord } from './directories.ts'
import { planVolumeMount } from './mount-options.ts'
import { mountByPlugin, removeByPlugin, unmountByPlugin, type PluginVolume } from './plugin-mounts.ts'

/** Every call may be repeated after a crash. Calls for one volume never overlap. */
export interface VolumeDriver {
  /**
   * Checks the name and the options, and provides the storage. The record is stored afterwards. Also called for a
   * volume that exists. Returns the record to store.
   *
   * @throws invalid-argument `bad-volume-name`, `bad-volume-option`
   */
  create(record: VolumeRecord): Promise<VolumeRecord>
  /**
   * Returns the directory with the data if it is on this node's own disks. Only such volumes are measured, pruned, and
   * known to the cluster.
   */
  dataPath(volume: PlacedRecord): string | undefined
  /** Makes the data appear at `<directory>/_data`. Called for each container. */
  mount(volume: PlacedRecord, findSource?: FindSource): Promise<void>
  /** Called when the last container has stopped. */
  unmount(volume: PlacedRecord): Promise<void>
  /** Deletes the data that is outside the volume's directory. */
  remove(volume: PlacedRecord, options: { readonly force: boolean }): Promise<void>
}

export const mountPointOf = ({ directory }: PlacedRecord): string => join(directory, '_data')

/** Keeps the data in the volume's directory. With options (`type`, `o`, `device`), it mounts a device there. */
export function createLocalDriver(clock: Clock): VolumeDriver {
  return {
    async create(record) {
      checkName(record.name)
      planVolumeMount(record.options ?? {})
      return record
    },
    dataPath: (volume) => (volume.options === null ? mountPointOf(volume) : undefined),
    async mount(volume, findSource) {
      const plan = planVolumeMount(volume.options ?? {})
      const path = mountPointOf(volume)
      if (plan === undefined || isInMountTable(path)) return
      const waits = plan.isBind ? mayHang(plan.device) : plan.type !== 'tmpfs'
      const part = plan.isBind ? (await findSource?.(plan.device))?.part : undefined
      await runFileJob('mountDevice', { plan, path, part }, { mayHang: waits, clock })
    },
    async unmount({ options, directory }) {
      if (options !== null) await unmountAllIn(directory, clock)
    },
    remove: () => Promise.resolve(),
  }
}

export function createPluginDriver(
  components: { readonly plugins: VolumePlugins; readonly clock: Clock; readonly logger: Logger },
  driver: string,
): VolumeDriver {
  const of = ({ name, directory }: PlacedRecord): PluginVolume => ({ ...components, driver, name, directory })
  return {
    create: async (record) => ({
      ...record,
      external: await components.plugins.provide(driver, record.name, record.options ?? {}),
    }),
    dataPath: () => undefined,
    mount: (volume) => mountByPlugin(of(volume)),
    unmount: (volume) => unmountByPlugin(of(volume)),
    remove: (volume, options) => removeByPlugin(of(volume), options),
  }
}
