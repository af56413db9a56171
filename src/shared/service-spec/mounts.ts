/** The fields of a mount, and the rules for all mounts of a container. `index.ts` explains the rows. */
import * as stored from '../../../proto/gen/objects.ts'
import { notImplemented } from '../base/errors.ts'
import type { Mount } from '../api-types/containers.ts'
import {
  checked,
  choice,
  flag,
  group,
  integer,
  labels,
  lists,
  refused,
  reshaped,
  safeRow,
  table,
  text,
  zeroAsOmitted,
  type Expand,
} from './codec.ts'
import { inPlace } from './templates.ts'

const MOUNT_TYPE = choice<stored.MountType>(
  {
    bind: stored.MountType.BIND,
    volume: stored.MountType.VOLUME,
    tmpfs: stored.MountType.TMPFS,
    npipe: stored.MountType.NPIPE,
    cluster: stored.MountType.CLUSTER,
    image: stored.MountType.IMAGE,
  },
  { code: 'bad-mount', message: (name) => `invalid MountType: "${name}"`, ignoreCase: true },
)

const PROPAGATION = checked(
  reshaped(text, (name) => name.toLowerCase(), String),
  'bad-mount',
  (name) =>
    !/^(r?(private|shared|slave))?$/.test(name) &&
    `invalid MountPropagation: "${name}" (allowed: private, shared, slave, each also with an "r" before it)`,
)

const BIND_OPTIONS = table(stored.Mount_BindOptions.create(), [
  safeRow('Propagation', 'propagation', PROPAGATION, '[r]private, [r]shared or [r]slave', {
    example: 'rslave',
    deployer: (name) => name.endsWith('private'),
  }),
  safeRow('NonRecursive', 'nonRecursive', flag, 'leaves out the mounts below the source', { since: 40 }),
  safeRow('CreateMountpoint', 'createMountpoint', flag, 'creates a missing source', { since: 42 }),
  safeRow('ReadOnlyNonRecursive', 'readOnlyNonRecursive', flag, 'mounts below the source stay writable', { since: 44 }),
  safeRow('ReadOnlyForceRecursive', 'readOnlyForceRecursive', flag, 'fails if a mount below stays writable', {
    since: 44,
  }),
])

const SEED = table(stored.Mount_Seed.create(), [
  safeRow('Directory', 'directory', text, 'its name in the project'),
  safeRow('Image', 'image', text, 'image whose changes are written into the volume before a task starts'),
  safeRow('CopyImage', 'copyImage', text, 'image that fills the volume if that is empty'),
  safeRow('Untracked', 'untracked', text, 'stored; the choice for files that git does not track'),
])

const VOLUME_OPTIONS = table(stored.Mount_VolumeOptions.create(), [
  safeRow('NoCopy', 'noCopy', flag, "does not copy the image's files into the volume"),
  safeRow('Labels', 'labels', labels, 'labels of a new volume'),
  safeRow('Subpath', 'subpath', text, 'path in the volume to mount', { since: 45 }),
  safeRow('Seed', 'seed', SEED, 'the directory of a project for which the volume stands (Essaim)', {
    own: true,
  }),
  group<stored.Mount_VolumeOptions>('DriverConfig', 'driver of a new volume', [
    safeRow('Name', 'driverName', text, 'name of the driver'),
    safeRow('Options', 'driverOptions', labels, 'options of the driver'),
  ]),
])

/** `size=1m` is a list of two strings in JSON, and `noexec` a list of one. */
const MOUNT_OPTIONS = reshaped(
  lists,
  (options): readonly string[] => options.map((option) => option.join('=')),
  (options) => options.map((option) => option.split(/=(.*)/s, 2)),
)

const TMPFS_OPTIONS = table(stored.Mount_TmpfsOptions.create(), [
  safeRow('SizeBytes', 'sizeBytes', integer, 'size limit'),
  safeRow('Mode', 'mode', integer, 'permissions'),
  safeRow('Options', 'options', MOUNT_OPTIONS, 'mount options', {
    since: 46,
    example: [['size', '1m'], ['noexec']],
    deployer: (options) => options.every((option) => /^((no)?exec|(size|mode|uid|gid)=\w+)$/.test(option)),
  }),
])

export const MOUNT = table(stored.Mount.create({ type: stored.MountType.BIND }), [
  safeRow('Type', 'type', MOUNT_TYPE, 'bind, volume, tmpfs or image', { example: 'volume' }),
  safeRow('Source', 'source', text, 'host path, volume or image; may be a template'),
  safeRow('Target', 'target', text, 'path in the container; may be a template'),
  safeRow('ReadOnly', 'readOnly', flag, 'mounts read-only'),
  safeRow('Consistency', 'consistency', text, 'stored; has no effect on Linux'),
  safeRow('BindOptions', 'bind', BIND_OPTIONS, 'options of a bind mount'),
  safeRow('VolumeOptions', 'volume', VOLUME_OPTIONS, 'options of a volume mount'),
  group<stored.Mount>(
    'ImageOptions',
    'options of an image mount',
    [safeRow('Subpath', 'imageSubpath', zeroAsOmitted(text), 'path in the image to mount')],
    { since: 48 },
  ),
  safeRow('TmpfsOptions', 'tmpfs', TMPFS_OPTIONS, 'options of a tmpfs mount'),
  refused('ClusterOptions', 'object', 'cluster volumes are not supported: there are no CSI plugins'),
])

/** Returns the images whose files a mount needs. */
export function imagesOfMount({ type, source, volume }: stored.Mount): readonly string[] {
  if (type === stored.MountType.IMAGE) return [source]
  return [volume?.seed?.image ?? '', volume?.seed?.copyImage ?? ''].filter((image) => image !== '')
}

/** Returns a mount for the container's request, where it has the same fields as in a service. */
export function containerMount({ source, target, volume, ...mount }: stored.Mount, expand: Expand): Mount {
  const expandValues = (values: Readonly<Record<string, string>>): Record<string, string> =>
    Object.fromEntries(
      Object.entries(values).map(([key, value]) => [key, inPlace('options of a mount', () => expand(value))]),
    )
  return MOUNT.write({
    ...mount,
    source: inPlace('source of a mount', () => expand(source)),
    target: inPlace('target of a mount', () => expand(target)),
    volume: volume && {
      ...volume,
      labels: expandValues(volume.labels),
      driverOptions: expandValues(volume.driverOptions),
    },
  }) as Mount
}

const HOST_PART = '(?:[a-zA-Z0-9]|[a-zA-Z0-9][a-zA-Z0-9-]*[a-zA-Z0-9])'
const PATH_PART = '[a-z0-9]+(?:(?:\\.|_|__|-+)[a-z0-9]+)*'
const DIGEST = '[A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*:[0-9a-fA-F]{32,}'
const REGISTRY = `${HOST_PART}(?:\\.${HOST_PART})*(?::\\d+)?`
/** `[registry[:port]/]path[:tag][@digest]`, as in the OCI distribution specification. */
export const IMAGE_REFERENCE = new RegExp(
  `^(?:${REGISTRY}/)?${PATH_PART}(?:/${PATH_PART})*(?::\\w[\\w.-]{0,127})?(?:@${DIGEST})?$`,
)

/** @throws not-implemented `cluster-volumes` */
export function mountsProblem(mounts: readonly stored.Mount[]): string | false {
  const targets = new Set<string>()
  for (const mount of mounts) {
    const problem = targets.has(mount.target)
      ? `ContainerSpec: duplicate mount point: ${mount.target}`
      : mountProblem(mount) || seedProblem(mount)
    if (problem) return problem
    targets.add(mount.target)
  }
  return false
}

function seedProblem(mount: stored.Mount): string | false {
  if (mount.volume?.seed === undefined) return false
  if (mount.type !== stored.MountType.VOLUME) return 'invalid seed: only a volume can have one'
  const invalid = imagesOfMount(mount).find((image) => !IMAGE_REFERENCE.test(image))
  return invalid !== undefined && `invalid seed: "${invalid}" is not a valid repository/tag`
}

/** A template may become an absolute path later, on the node. */
const isRelative = (path: string): boolean => !path.startsWith('/') && !path.includes('{{')

function mountProblem({ type, source, target, volume, imageSubpath = '' }: stored.Mount): string | false {
  const subpath = volume?.subpath ?? ''
  const { BIND, VOLUME, TMPFS, IMAGE, NPIPE, CLUSTER } = stored.MountType
  if (isRelative(target)) return `invalid mount target, must be an absolute path: ${target}`
  if (type === BIND && isRelative(source)) return `invalid bind mount source, must be an absolute path: ${source}`
  if (type === VOLUME && source.startsWith('/'))
    return `invalid volume mount source, must not be an absolute path: ${source}; for a directory of the node, use type=bind`
  if (type === TMPFS && source !== '') return 'invalid tmpfs source, source must be empty'
  if (type === IMAGE && !IMAGE_REFERENCE.test(source))
    return `invalid image mount source: "${source}" is not a valid repository/tag`
  if (imageSubpath.startsWith('/') || imageSubpath.split('/').includes('..'))
    return `invalid image subpath, must be a relative path within the image: ${imageSubpath}`
  if (subpath.startsWith('/') || /^\.\.(\/|$)/.test(subpath))
    return `invalid subpath, must be a relative path within the volume: ${subpath}`
  // All tasks would share a directory with that name.
  if (subpath.includes('{{'))
    return `the subpath ${subpath} cannot be a template; put the template into the volume's name`
  if (type === CLUSTER) {
    const message = 'cluster volumes are not supported: there are no CSI plugins; use a volume with a driver instead'
    throw notImplemented('cluster-volumes', message, { facts: { field: 'TaskTemplate.ContainerSpec.Mounts' } })
  }
  return type === NPIPE && 'invalid mount type npipe: only Windows has named pipes'
}
