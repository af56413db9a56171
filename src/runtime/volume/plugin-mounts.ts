/**
 * Mounts the volumes of plugins. A plugin mounts a volume once per node, and its directory is bound to the volume's
 * `_data`. So containers never get a path that the plugin could replace by a link.
 *
 * The file `mount-id` exists from before `Mount` until after `Unmount`. After a crash, it shows that the plugin may
 * still hold the volume, which can prevent its use on another node.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Clock } from '../../shared/base/clock.ts'
import { removeDurably, writeDurably } from '../../shared/base/durable-file.ts'
import { failedPrecondition, hasCode, messageOf } from '../../shared/base/errors.ts'
import { newLocalId } from '../../shared/base/ids.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import { mayHang, runFileJob } from '../file-jobs/index.ts'
import { MS_SLAVE } from '../layers/linux/syscalls.ts'
import { isInMountTable } from '../layers/overlay-mount.ts'
import type { VolumePlugins } from './contract.ts'
import { unmountAllIn } from './directories.ts'

export interface PluginVolume {
  readonly plugins: VolumePlugins
  readonly clock: Clock
  readonly logger: Logger
  readonly driver: string
  readonly name: string
  readonly directory: string
}

const idFileOf = ({ directory }: Pick<PluginVolume, 'directory'>): string => join(directory, 'mount-id')

/** Returns true if the plugin may have mounted the volume. */
export const isHeld = (volume: Pick<PluginVolume, 'directory'>): boolean => pathExists(idFileOf(volume))

/** @throws failed-precondition `volume-mount-failed` */
export async function mountByPlugin(volume: PluginVolume): Promise<void> {
  const { plugins, clock, driver, name, directory } = volume
  const target = join(directory, '_data')
  if (isInMountTable(target)) return
  try {
    await unmountByPlugin(volume)
    const id = newLocalId()
    await writeDurably(idFileOf(volume), id)
    const { root, path } = await plugins.mount(driver, name, id)
    const options = { mayHang: mayHang(join(root, path)), clock }
    await runFileJob('bindPart', { root, path, target, propagation: MS_SLAVE }, options)
  } catch (error) {
    if (hasCode(error, 'plugin-refused')) await removeDurably(idFileOf(volume))
    throw failedPrecondition('volume-mount-failed', `error while mounting volume '${name}': ${messageOf(error)}`, {
      cause: error,
    })
  }
}

/**
 * Unmounts a volume and tells its plugin. Does nothing unless `isHeld`. Rejects if the plugin cannot be reached; the
 * volume is then still held.
 */
export async function unmountByPlugin(volume: PluginVolume): Promise<void> {
  if (!isHeld(volume)) return
  const { plugins, clock, logger, driver, name, directory } = volume
  await unmountAllIn(directory, clock)
  try {
    await plugins.unmount(driver, name, readFileSync(idFileOf(volume), 'utf8'))
  } catch (error) {
    if (!hasCode(error, 'plugin-refused')) throw error
    // After a reboot, most plugins no longer know the mount.
    logger.warn({ volume: name, error: messageOf(error) }, 'a plugin refuses to unmount a volume')
  }
  await removeDurably(idFileOf(volume))
}

/**
 * Asks the plugin to remove a volume. Also succeeds if another node has removed it. With `force`, it never fails, so
 * that the volumes of a lost plugin can be removed.
 */
export async function removeByPlugin(volume: PluginVolume, { force }: { readonly force: boolean }): Promise<void> {
  const { plugins, logger, driver, name } = volume
  try {
    // Fail immediately if the plugin has been uninstalled. The following calls would wait for it.
    await plugins.resolve(driver)
    await unmountByPlugin(volume)
    await plugins.remove(driver, name)
  } catch (error) {
    if (force)
      logger.warn({ volume: name, error: messageOf(error) }, 'removing a volume by force; its plugin may still have it')
    else if (!hasCode(error, 'plugin-refused') || (await plugins.list(driver)).some((each) => each.name === name))
      throw error
  }
}
