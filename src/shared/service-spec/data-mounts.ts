/** The mounts in which the data of a service outlasts its tasks. Pure. */
import { MountType, type Mount, type TaskSpec } from '../../../proto/gen/objects.ts'
import { resolvePath } from '../base/clean-path.ts'

export interface DataDirectory {
  readonly mount: Mount
  /** The directory within the mount's source; '' for its top. */
  readonly below: string
}

/** Returns the named volumes and the writable host directories. */
export function listDataMounts(spec: TaskSpec | undefined): readonly Mount[] {
  const { mounts = [] } = spec?.runtime?.$case === 'container' ? spec.runtime.value : {}
  return mounts.filter(({ type, source, readOnly, volume }) => {
    if (type === MountType.BIND) return !readOnly
    return type === MountType.VOLUME && source !== '' && volume?.driverOptions['type'] !== 'tmpfs'
  })
}

/** Returns a text that is equal for mounts that show the same files at the same path. */
export function toMountKey({ type, source, target, volume }: Mount): string {
  const paths = [source, volume?.subpath ?? '', target].map((path) => resolvePath('/', path))
  return JSON.stringify([type, ...paths])
}

/** Returns where the files are that a task writes to `path`; undefined if they end with the task. */
export function locateDirectory(spec: TaskSpec | undefined, path: string): DataDirectory | undefined {
  const [mount] = listDataMounts(spec)
    .filter(({ target, readOnly }) => !readOnly && `${path}/`.startsWith(target.replace(/\/*$/, '/')))
    .toSorted((left, right) => right.target.length - left.target.length)
  if (mount === undefined) return undefined
  return {
    mount,
    below: resolvePath('/', `${mount.volume?.subpath ?? ''}/${path.slice(mount.target.length)}`).slice(1),
  }
}

/** Separates a source from a directory within it, where a node is asked whether that is empty. */
export const WITHIN_SOURCE = '/./'

/** Returns the directories of the old mounts that a new mount would cover. */
export function listCoveredDirectories(
  before: TaskSpec | undefined,
  next: TaskSpec | undefined,
): readonly DataDirectory[] {
  const targets = listDataMounts(before).map(({ target }) => resolvePath('/', target))
  return listDataMounts(next)
    .filter(({ target }) => !targets.includes(resolvePath('/', target)))
    .flatMap(({ target }) => locateDirectory(before, target) ?? [])
}

export const toDirectorySource = ({ mount, below }: DataDirectory): string => mount.source + WITHIN_SOURCE + below
