/** Converts requests and responses for containers between API versions. */
import { invalidArgument } from '../../shared/base/errors.ts'
import type {
  ContainerCreateRequest,
  ContainerInspect,
  ContainerSummary,
  ContainerUpdateRequest,
  Mount,
} from '../../shared/api-types/containers.ts'
import type { ApiVersion } from '../route.ts'
import { fieldsIn, type FieldVersions } from './fields.ts'

type NetworkSettings = ContainerInspect['NetworkSettings']

/**
 * Fills in the defaults of the client's version.
 *
 * @throws invalid-argument `api-version` for features of later versions, `bad-mount`, `bad-variable`
 */
export function createRequestFrom(version: ApiVersion, sent: ContainerCreateRequest): ContainerCreateRequest {
  const hostConfig = sent.HostConfig ?? {}
  for (const mount of hostConfig.Mounts ?? []) checkMount(version, mount)
  // The engine would drop such an entry. It must accept it, because the specs of stored services may have one.
  if (sent.Env?.includes(''))
    throw invalidArgument('bad-variable', 'invalid environment variable: an entry of Env is empty; use NAME=VALUE')
  const networks = Object.keys(sent.NetworkingConfig?.EndpointsConfig ?? {})
  if (version < 44 && networks.length > 1)
    throw invalidArgument(
      'api-version',
      `Container cannot be created with multiple network endpoints: ${networks.join(', ')}`,
    )
  return {
    ...sent,
    HostConfig: {
      ...fieldsIn(version, hostConfig, { Annotations: { since: 43 }, KernelMemoryTCP: { removedIn: 52 } }),
      ...(version < 40 && !hostConfig.IpcMode ? { IpcMode: 'shareable' } : {}),
      ...(version < 41 && !hostConfig.CgroupnsMode ? { CgroupnsMode: 'host' } : {}),
    },
  }
}

/** Before API 1.40, Go clients send `PidsLimit: 0` with every update, which would remove the limit. */
export function updateRequestFrom(version: ApiVersion, sent: ContainerUpdateRequest): ContainerUpdateRequest {
  return fieldsIn(version, sent, { PidsLimit: { since: 40 } })
}

const MOUNT_FEATURES: readonly (readonly [name: string, since: ApiVersion, isUsed: (mount: Mount) => unknown])[] = [
  ['BindOptions.ReadOnlyForceRecursive', 44, (mount) => mount.BindOptions?.ReadOnlyForceRecursive],
  ['VolumeOptions.Subpath', 45, (mount) => mount.VolumeOptions?.Subpath],
  ['Mount type "Image"', 48, (mount) => mount.Type === 'image'],
]

const MOUNT_OPTIONS = {
  bind: 'BindOptions',
  volume: 'VolumeOptions',
  tmpfs: 'TmpfsOptions',
  image: 'ImageOptions',
} as const

function checkMount(version: ApiVersion, mount: Mount): void {
  for (const [name, since, isUsed] of MOUNT_FEATURES)
    if (version < since && isUsed(mount)) throw invalidArgument('api-version', `${name} needs API v1.${since} or newer`)
  // Earlier versions ignore the options of other types.
  if (version < 42) return
  for (const [type, field] of Object.entries(MOUNT_OPTIONS))
    if (mount[field] && mount.Type !== type)
      throw invalidArgument('bad-mount', `${field} must not be specified on mount type "${mount.Type ?? ''}"`)
}

/** Returns warnings about the parts of a request that are deprecated or have no effect. */
export function createWarnings(
  version: ApiVersion,
  { HostConfig, MacAddress }: ContainerCreateRequest,
): readonly string[] {
  const { PortBindings, VolumeDriver, Mounts } = HostConfig ?? {}
  const warnings: string[] = []
  if (version >= 44 && MacAddress)
    warnings.push(
      'The container-wide MacAddress field is now deprecated. It should be specified in EndpointsConfig instead.',
    )
  const lacksDriver = (mount: Mount): boolean => mount.Type === 'volume' && !mount.VolumeOptions?.DriverConfig?.Name
  if (version >= 48 && VolumeDriver && Mounts?.some(lacksDriver))
    warnings.push(
      "WARNING: the container-wide volume-driver configuration is ignored for volumes specified via 'mount'. " +
        "Use '--mount type=volume,volume-driver=...' instead",
    )
  const unbound = Object.entries(PortBindings ?? {}).flatMap(([port, bindings]) => (bindings?.length ? [] : port))
  if (version >= 52 && unbound.length > 0)
    warnings.push(
      `Following container port(s) have an empty list of port-bindings: ${unbound.join(', ')}. Such bindings will be discarded in a future version.`,
    )
  return warnings
}

const SUMMARY: FieldVersions<ContainerSummary> = { ImageManifestDescriptor: { since: 48 }, Health: { since: 52 } }

export function containerSummaryFor(version: ApiVersion, summary: ContainerSummary): object {
  return {
    ...fieldsIn(version, summary, SUMMARY),
    HostConfig: fieldsIn(version, summary.HostConfig, { Annotations: { since: 46 } }),
  }
}

/**
 * Keeps `NetworkSettings.IPAddress` and its neighbours in all versions, although Docker has removed them in 1.52. Many
 * scripts and courses read them with `docker inspect -f`, which also finds fields that the client does not know.
 */
export function containerFor(version: ApiVersion, inspected: ContainerInspect): object {
  const found = version < 48 ? { ...inspected, ImageManifestDescriptor: undefined } : inspected
  if (version < 45)
    return { ...found, NetworkSettings: { ...found.NetworkSettings, Networks: withOldAliases(version, found) } }
  if (version < 52) return found
  const { OnBuild } = found.Config
  return {
    ...found,
    Config: { ...found.Config, MacAddress: undefined, OnBuild: OnBuild?.length ? OnBuild : undefined },
    HostConfig: { ...found.HostConfig, KernelMemoryTCP: undefined },
  }
}

/** Before API 1.45, `Aliases` also has the generated DNS names. */
function withOldAliases(version: ApiVersion, found: ContainerInspect): NetworkSettings['Networks'] {
  const networks = Object.entries(found.NetworkSettings.Networks).map(([name, settings]) => {
    // The default bridge has no aliases. A client that recreates the container from this response would be refused if
    // it sent any.
    const generated =
      settings.DNSNames?.length && name !== 'bridge' ? [found.Id.slice(0, 12), found.Config.Hostname] : []
    const aliases = new Set([...(settings.Aliases ?? []), ...generated])
    const known = fieldsIn(version, settings, { DNSNames: { since: 44 } })
    return [name, { ...known, Aliases: aliases.size > 0 ? [...aliases] : null }] as const
  })
  return Object.fromEntries(networks)
}
