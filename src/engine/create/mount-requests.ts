/** Combines a container's mounts from `-v`, `--mount`, `--tmpfs`, `--volumes-from` and the image's volumes. Pure. */
import { splitCleanPath } from '../../shared/base/clean-path.ts'
import { invalidArgument, notImplemented } from '../../shared/base/errors.ts'
import type { ContainerConfig, HostConfig, Mount } from '../../shared/api-types/containers.ts'
import { isDockerState, isDockerVolumes } from '../../shared/volumes/docker-root.ts'
import type { MountRecord } from '../record.ts'

export interface MountRequest extends MountRecord {
  /** For a bind: create a missing source directory. `-v` does this, `--mount` does not. */
  readonly createSource?: boolean
  readonly driverOptions?: Readonly<Record<string, string>>
  readonly labels?: Readonly<Record<string, string>>
}

const PROPAGATIONS = ['private', 'rprivate', 'shared', 'rshared', 'slave', 'rslave']

/**
 * Returns all mounts. For the same destination, a later source takes precedence: image, volumes-from, then `-v`,
 * `--mount` and `--tmpfs`.
 *
 * @param dataRoot the daemon's data root, for `withPropagation`; undefined for mounts that the daemon has chosen itself
 * @param dockerVolumes the directory that takes the place of /var/lib/docker/volumes
 * @throws invalid-argument `bad-mount`, `duplicate-mount` for an invalid or repeated mount
 */
export function mountRequests(
  config: ContainerConfig,
  hostConfig: HostConfig,
  inherited: readonly MountRecord[],
  dataRoot?: string,
  dockerVolumes?: string,
): readonly MountRequest[] {
  const explicit = parseMounts(hostConfig).map((request) => {
    const isReplaced = dockerVolumes !== undefined && request.kind === 'bind' && isDockerVolumes(request.source)
    return isReplaced ? { ...request, source: dockerVolumes } : request
  })
  const seen = new Set<string>()
  for (const request of explicit) {
    if (seen.has(request.destination))
      throw invalidArgument('duplicate-mount', `Duplicate mount point: ${request.destination}`)
    seen.add(request.destination)
  }
  const requested = new Map<string, MountRequest>()
  for (const target of Object.keys(config.Volumes ?? {})) {
    const destination = cleanDestination(target)
    requested.set(destination, {
      kind: 'volume',
      ...(hostConfig.VolumeDriver ? { driver: hostConfig.VolumeDriver } : {}),
      source: '',
      destination,
      mode: '',
      rw: true,
      propagation: '',
      anonymous: true,
    })
  }
  for (const mount of inherited) requested.set(mount.destination, { ...mount, anonymous: false })
  for (const request of explicit) requested.set(request.destination, withPropagation(request, dataRoot))
  return [...requested.values()].sort((left, right) => (left.destination < right.destination ? -1 : 1))
}

function parseMounts(hostConfig: HostConfig): readonly MountRequest[] {
  return [
    ...(hostConfig.Binds ?? []).map((text) => parseBind(text, hostConfig.VolumeDriver)),
    ...(hostConfig.Mounts ?? []).map(parseMount),
    ...Object.entries(hostConfig.Tmpfs ?? {}).map(([target, options]) => tmpfsRequest(target, options)),
  ]
}

/** @throws invalid-argument `bad-mount` */
export const listBindSources = (hostConfig: HostConfig): readonly string[] =>
  parseMounts(hostConfig).flatMap(({ kind, source }) => (kind === 'bind' ? source : []))

/**
 * Sets the propagation of a bind. As in Docker, a bind that contains the data root or lies in it follows the host's
 * mounts. A private copy would keep the file systems of other containers and of volumes mounted after their use.
 *
 * Unlike in Docker, read-only and non-recursive binds stay private, because later mounts would appear there as
 * writable.
 *
 * @throws invalid-argument `bad-mount`
 */
function withPropagation(request: MountRequest, dataRoot: string | undefined): MountRequest {
  const { kind, source, propagation, rw, nonRecursive } = request
  if (kind !== 'bind') return request
  const follows = rw && !nonRecursive && dataRoot !== undefined && overlap(source, dataRoot)
  if (follows && !['', 'rslave', 'rshared'].includes(propagation))
    throw invalidArgument(
      'bad-mount',
      'invalid mount config: must use either propagation mode "rslave" or "rshared" when mount source is within the ' +
        `daemon root, daemon root: "${dataRoot}", bind mount source: "${source}", propagation: "${propagation}"`,
    )
  return { ...request, propagation: propagation || (follows ? 'rslave' : 'rprivate') }
}

/**
 * Returns the read-only copy of another container's mount. A bind of the data root stops following the host's mounts,
 * for the reason given at `withPropagation`.
 */
export function asReadOnly(mount: MountRecord, dataRoot: string): MountRecord {
  const follows = mount.rw && mount.propagation === 'rslave' && overlap(mount.source, dataRoot)
  return { ...mount, rw: false, ...(follows && { propagation: 'rprivate' }) }
}

/** Returns whether one of two absolute paths contains the other. */
function overlap(left: string, right: string): boolean {
  const others = splitCleanPath(right)
  return splitCleanPath(left).every((part, index) => part === (others[index] ?? part))
}

/**
 * Returns whether a start must fail if the source of this bind mount is missing. As in Docker, this holds for `--mount`
 * without `CreateMountpoint`, but not for `-v` and `--volumes-from`.
 */
export function requiresSource({ Mounts }: HostConfig, { destination }: MountRecord): boolean {
  return (Mounts ?? []).some((mount) => cleanDestination(mount.Target ?? '') === destination && !createsSource(mount))
}

/** Stacks such as cAdvisor's take dockerd's directories for granted, and can run with empty ones. */
const createsSource = ({ Source = '', BindOptions }: Mount): boolean =>
  BindOptions?.CreateMountpoint === true || isDockerState(Source)

/** Normalises a path: `/a/../b/` becomes `/b`. @throws invalid-argument for relative paths and for `/` */
export function cleanDestination(path: string): string {
  if (!path.startsWith('/'))
    throw invalidArgument('bad-mount', `invalid mount path: '${path}' mount path must be absolute`)
  const parts = splitCleanPath(path)
  if (parts.length === 0) throw invalidArgument('bad-mount', `invalid volume specification: destination can't be '/'`)
  return `/${parts.join('/')}`
}

/** Parses `src:dst[:mode]` or `dst`. */
function parseBind(text: string, driver: string): MountRequest {
  const parts = text.split(':')
  const malformed = (): never => {
    throw invalidArgument('bad-mount', `invalid volume specification: '${text}'`)
  }
  if (parts.length > 3 || parts.some((part) => part === '')) malformed()
  const [first = '', second, mode = ''] = parts
  if (second === undefined)
    return {
      kind: 'volume',
      source: '',
      destination: cleanDestination(first),
      mode: '',
      rw: true,
      propagation: '',
      anonymous: true,
    }
  const flags = parseMode(mode, text)
  const destination = cleanDestination(second)
  if (first.startsWith('/')) {
    return {
      kind: 'bind',
      source: first,
      destination,
      mode,
      rw: flags.rw,
      propagation: flags.propagation,
      createSource: true,
    }
  }
  if ((driver || 'local') === 'local' && !/^[a-zA-Z0-9][a-zA-Z0-9_.-]+$/.test(first)) {
    throw invalidArgument(
      'bad-mount',
      `create ${first}: "${first}" includes invalid characters for a local volume name, ` +
        'only "[a-zA-Z0-9][a-zA-Z0-9_.-]" are allowed. If you intended to pass a host directory, use absolute path',
    )
  }
  return {
    kind: 'volume',
    name: first,
    ...(driver ? { driver } : {}),
    source: '',
    destination,
    mode: mode || 'z',
    rw: flags.rw,
    propagation: '',
    ...(flags.noCopy ? { noCopy: true } : {}),
  }
}

function parseMode(
  mode: string,
  whole: string,
): { readonly rw: boolean; readonly propagation: string; readonly noCopy: boolean } {
  const flags = mode === '' ? [] : mode.split(',')
  for (const flag of flags) {
    // z and Z set SELinux labels, and the consistency words are for Docker Desktop. As in Docker, they have no effect
    // here.
    const known = [
      'ro',
      'rw',
      'z',
      'Z',
      'nocopy',
      'consistent',
      'cached',
      'delegated',
      'default',
      ...PROPAGATIONS,
    ].includes(flag)
    if (!known) throw invalidArgument('bad-mount', `invalid mode: ${mode} in volume specification: '${whole}'`)
  }
  return {
    rw: !flags.includes('ro'),
    propagation: flags.find((flag) => PROPAGATIONS.includes(flag)) ?? '',
    noCopy: flags.includes('nocopy'),
  }
}

function parseMount(mount: Mount): MountRequest {
  const destination = cleanDestination(mount.Target ?? '')
  const rw = !(mount.ReadOnly ?? false)
  switch (mount.Type) {
    case 'bind':
      return parseBindMount(mount, destination, rw)
    case 'volume': {
      const options = mount.VolumeOptions
      const volumeDriver = options?.DriverConfig?.Name
      checkSubpath(mount, options?.Subpath ?? '')
      return {
        kind: 'volume',
        source: '',
        destination,
        mode: 'z',
        rw,
        propagation: '',
        ...(mount.Source ? { name: mount.Source } : { anonymous: true }),
        ...(volumeDriver ? { driver: volumeDriver } : {}),
        ...(options?.NoCopy ? { noCopy: true } : {}),
        ...(options?.Subpath ? { subpath: options.Subpath } : {}),
        ...(options?.Seed ? { seed: { image: options.Seed.Image, copyImage: options.Seed.CopyImage } } : {}),
        ...(options?.DriverConfig?.Options ? { driverOptions: options.DriverConfig.Options } : {}),
        ...(options?.Labels ? { labels: options.Labels } : {}),
      }
    }
    case 'image': {
      const source = mount.Source || refuseMount(mount, 'field Source must not be empty')
      const subpath = mount.ImageOptions?.Subpath ?? ''
      checkSubpath(mount, subpath)
      return {
        kind: 'image',
        source,
        destination,
        mode: '',
        rw: false,
        propagation: 'rprivate',
        subpath: subpath || '.',
      }
    }
    case 'tmpfs': {
      if (mount.Source) refuseMount(mount, 'field Source must not be specified')
      const options = mount.TmpfsOptions
      const texts = [
        ...(options?.SizeBytes ? [`size=${options.SizeBytes}`] : []),
        ...(options?.Mode ? [`mode=${options.Mode.toString(8)}`] : []),
        ...(options?.Options ?? []).map((pair) => pair.join('=')),
      ]
      return { kind: 'tmpfs', source: '', destination, mode: '', rw, propagation: '', options: texts }
    }
    default:
      throw notImplemented('mount-type', `mount type "${mount.Type ?? ''}" is not supported`)
  }
}

function parseBindMount(mount: Mount, destination: string, rw: boolean): MountRequest {
  const source = mount.Source ?? ''
  if (source === '') refuseMount(mount, 'field Source must not be empty')
  if (!source.startsWith('/')) refuseMount(mount, `invalid mount path: '${source}' mount path must be absolute`)
  const propagation = mount.BindOptions?.Propagation ?? ''
  if (!['', ...PROPAGATIONS].includes(propagation)) refuseMount(mount, `invalid propagation mode: ${propagation}`)
  if (mount.BindOptions?.ReadOnlyForceRecursive) {
    if (rw) refuseMount(mount, 'ReadOnlyForceRecursive requires ReadOnly')
    if (mount.BindOptions.NonRecursive || mount.BindOptions.ReadOnlyNonRecursive)
      refuseMount(mount, 'ReadOnlyForceRecursive conflicts with NonRecursive and ReadOnlyNonRecursive')
    if (!['', 'rprivate'].includes(propagation))
      refuseMount(mount, 'ReadOnlyForceRecursive requires Propagation "rprivate"')
  }
  return {
    kind: 'bind',
    source,
    destination,
    mode: '',
    rw,
    propagation,
    createSource: createsSource(mount),
    ...(mount.BindOptions?.NonRecursive ? { nonRecursive: true } : {}),
    ...(mount.BindOptions?.ReadOnlyNonRecursive ? { readOnlyNonRecursive: true } : {}),
  }
}

function refuseMount(mount: Mount, reason: string): never {
  throw invalidArgument('bad-mount', `invalid mount config for type "${mount.Type ?? ''}": ${reason}`)
}

function checkSubpath(mount: Mount, subpath: string): void {
  if (subpath.startsWith('/') || subpath.split('/').includes('..'))
    refuseMount(mount, 'subpath must be a relative path within the volume or image')
}

function tmpfsRequest(target: string, options: string): MountRequest {
  const texts = options.split(',').filter((text) => text !== '')
  return {
    kind: 'tmpfs',
    source: '',
    destination: cleanDestination(target),
    mode: '',
    rw: !texts.includes('ro'),
    propagation: '',
    options: texts.filter((text) => text !== 'ro' && text !== 'rw'),
  }
}
