/** Converts the responses of `/info`, `/events` and `/system/df` to the client's API version. */
import { usageTotals, type UsageTotals } from '../../shared/api-types/disk-usage.ts'
import type { EngineEvent } from '../../shared/api-types/events.ts'
import type { DiskUsage, SystemInfo } from '../../shared/api-types/system.ts'
import { JSON_SEQUENCE, type ApiVersion } from '../route.ts'
import { containerSummaryFor } from './containers.ts'
import { fieldsIn, type FieldVersions } from './fields.ts'
import { imageSummaryFor } from './images.ts'

const INFO: FieldVersions<SystemInfo> = {
  FirewallBackend: { since: 49 },
  DiscoveredDevices: { since: 50 },
  BridgeNfIptables: { removedIn: 50 },
  BridgeNfIp6tables: { removedIn: 50 },
}

export function infoFor(version: ApiVersion, info: SystemInfo): object {
  const known = fieldsIn(version, info, INFO)
  if (version >= 49) return known
  const withExpected = ({ ID }: { readonly ID: string }): object => ({ ID, Expected: ID })
  const artifacts = { AllowNondistributableArtifactsCIDRs: null, AllowNondistributableArtifactsHostnames: null }
  return {
    ...known,
    ContainerdCommit: withExpected(info.ContainerdCommit),
    RuncCommit: withExpected(info.RuncCommit),
    InitCommit: withExpected(info.InitCommit),
    RegistryConfig: { ...info.RegistryConfig, ...(version < 47 && artifacts) },
  }
}

const EVENT: FieldVersions<EngineEvent> = { status: { removedIn: 52 }, id: { removedIn: 52 }, from: { removedIn: 52 } }

export function eventFor(version: ApiVersion, event: EngineEvent): object {
  return fieldsIn(version, event, EVENT)
}

/** Returns whether the API version has this kind of event. */
export function hasEvent(version: ApiVersion, { Type, Action }: EngineEvent): boolean {
  return version >= 46 || Type !== 'image' || Action !== 'create'
}

const EVENT_TYPES = ['application/jsonl', 'application/x-ndjson', JSON_SEQUENCE]

/** Returns the content type for events: the one that the header `Accept` prefers, or else the version's default. */
export function eventContentType(version: ApiVersion, accept = ''): string {
  const [best] = accept
    .split(',')
    .map((entry) => ({
      type: entry.replace(/;.*/, '').trim(),
      quality: Number(/;\s*q=([\d.]+)/.exec(entry)?.[1] ?? 1),
    }))
    .filter(({ type, quality }) => quality > 0 && EVENT_TYPES.includes(type))
    .sort((left, right) => right.quality - left.quality)
  return best?.type ?? (version < 52 ? 'application/json' : 'application/jsonl')
}

/**
 * Returns the response of `/system/df`. Before API 1.52, it has lists such as `Images`. Later versions add totals such
 * as `ImageUsage`. With `verbose`, they move each list into the `Items` of its totals, as in dockerd.
 */
export function diskUsageFor(
  version: ApiVersion,
  usage: DiskUsage,
  { types, verbose }: { readonly types: ReadonlySet<string>; readonly verbose: boolean },
): object {
  const requested = <T>(type: string, value: T): T | undefined => (types.has(type) ? value : undefined)
  const lists = {
    ...fieldsIn(version, usage, { BuilderSize: { removedIn: 42 } }),
    Images: requested(
      'image',
      usage.Images.map((image) => imageSummaryFor(version, image)),
    ),
    Containers: requested(
      'container',
      usage.Containers.map((container) =>
        containerSummaryFor(version, { ...container, ImageManifestDescriptor: undefined }),
      ),
    ),
    Volumes: requested('volume', usage.Volumes),
    BuildCache: requested('build-cache', usage.BuildCache),
  }
  if (version < 52) return lists
  const { images, containers, volumes, buildCache } = usageTotals(usage)
  const section = (totals: UsageTotals, Items: readonly object[] | undefined): object | undefined =>
    Items && { ...totals, ...(verbose && Items.length > 0 && { Items }) }
  return {
    ...(!verbose && lists),
    ImageUsage: section(images, lists.Images),
    ContainerUsage: section(containers, lists.Containers),
    VolumeUsage: section(volumes, lists.Volumes),
    BuildCacheUsage: section(buildCache, lists.BuildCache),
  }
}
