/** Decides which volumes the leader tracks. It does not track volumes of plugins. */
import { MountType, type Driver, type Mount, type TaskSpec } from '../../../proto/gen/objects.ts'
import { REPLICATED } from './drivers.ts'

/** The data of a local volume with options may be outside the node, as with NFS. */
export const isTracked = ({ name, options }: Driver): boolean =>
  name === REPLICATED || (name === 'local' && Object.keys(options).length === 0)

export function driverOfMount({ volume }: Mount): Driver {
  const name = volume?.driverName ?? ''
  return { name: name === '' ? 'local' : name, options: volume?.driverOptions ?? {} }
}

export const mountsOf = (spec: TaskSpec | undefined): readonly Mount[] =>
  spec?.runtime?.$case === 'container' ? spec.runtime.value.mounts : []

/**
 * Returns the mounts of volumes that the cluster tracks. A volume is not tracked if its name template contains the
 * task's id or name, or the node's platform.
 */
export function trackedMounts(spec: TaskSpec | undefined): readonly Mount[] {
  return mountsOf(spec).filter(
    (mount) =>
      mount.type === MountType.VOLUME &&
      mount.source !== '' &&
      !/\.Task\.(ID|Name)|\.Node\.Platform/.test(mount.source) &&
      isTracked(driverOfMount(mount)),
  )
}

/** Returns the tracked mounts whose volumes have a device or a plugin in `next`. */
export function listNewlyUntracked(before: TaskSpec | undefined, next: TaskSpec | undefined): readonly Mount[] {
  const untracked = mountsOf(next).filter(
    (mount) => mount.type === MountType.VOLUME && !isTracked(driverOfMount(mount)),
  )
  return trackedMounts(before).filter((mount) => untracked.some(({ source }) => source === mount.source))
}
