/** Compares two specs of a service, as the Engine API shows them, and names the differences for people. */
import type { Mount } from '../api-types/containers.ts'
import type { ConfigReference, NetworkAttachmentConfig, PortConfig, SecretReference } from '../api-types/swarm.ts'
import { formatBuiltImage } from '../releases/built-images.ts'
import { OWNER_LABEL } from '../base/stack-labels.ts'
import { formatDuration } from '../base/units.ts'
import { IMAGE_LABEL, NAMESPACE_LABEL } from './names.ts'
import { isRecord } from './shapes.ts'
import { tree } from './values.ts'

export interface SpecDifference {
  /** The key of the Compose file if it has a common one, and otherwise the field of the API. */
  readonly field: string
  /** Undefined if the field is added. */
  readonly before: string | undefined
  /** Undefined if the field is removed. */
  readonly after: string | undefined
}

const CONTAINER = 'TaskTemplate.ContainerSpec.'

/** Beginnings of paths, and what users call them. The first match counts. */
const KEYS = Object.entries({
  [`${CONTAINER}Image`]: 'image',
  [`${CONTAINER}Env`]: 'environment',
  [`${CONTAINER}Args`]: 'command',
  [`${CONTAINER}Command`]: 'entrypoint',
  [`${CONTAINER}Mounts`]: 'volumes',
  [`${CONTAINER}Secrets`]: 'secrets',
  [`${CONTAINER}Configs`]: 'configs',
  [`${CONTAINER}Labels`]: 'labels',
  [`${CONTAINER}Healthcheck`]: 'healthcheck',
  [CONTAINER]: '',
  'TaskTemplate.Networks': 'networks',
  'TaskTemplate.Resources.Limits.MemoryBytes': 'deploy.resources.limits.memory',
  'TaskTemplate.Resources.Limits.NanoCPUs': 'deploy.resources.limits.cpus',
  'TaskTemplate.Resources.Reservations.MemoryBytes': 'deploy.resources.reservations.memory',
  'TaskTemplate.Resources.Reservations.NanoCPUs': 'deploy.resources.reservations.cpus',
  'TaskTemplate.Placement.Constraints': 'deploy.placement.constraints',
  'TaskTemplate.RestartPolicy': 'deploy.restart_policy',
  'TaskTemplate.': '',
  'Mode.Replicated.Replicas': 'deploy.replicas',
  'EndpointSpec.Ports': 'ports',
  UpdateConfig: 'deploy.update_config',
  RollbackConfig: 'deploy.rollback_config',
  Labels: 'deploy.labels',
})

/** The cluster writes these, or they repeat another field. */
const DERIVED = [
  'Seed.Directory',
  'Seed.CopyImage',
  IMAGE_LABEL,
  NAMESPACE_LABEL,
  OWNER_LABEL,
  'essaim.http.confined',
  'Placement.Platforms',
  'SecretID',
  'ConfigID',
]

/** Here, zero means something else than no value. */
const KEEPS_ZERO = /\.(Replicas|Parallelism|Init|StopGracePeriod|SwapBytes|MemorySwappiness)$|RestartPolicy\.Delay$/
const DURATION = /(Delay|Monitor|Window|Interval|Timeout|Period)$/

/** @param networks names of networks by id. A stored spec has the ids, and a file has the names */
export function compareSpecs(
  current: object,
  next: object,
  networks: ReadonlyMap<string, string>,
): readonly SpecDifference[] {
  const before = flatten(current, '', networks)
  const after = flatten(next, '', networks)
  const paths = [...new Set([...before.keys(), ...after.keys()])].filter((path) => before.get(path) !== after.get(path))
  return paths.sort().map((path) => toChange(path, before.get(path), after.get(path)))
}

function toChange(path: string, before: string | undefined, after: string | undefined): SpecDifference {
  const [prefix = '', key = ''] = KEYS.find(([each]) => path.startsWith(each)) ?? []
  const field = key + path.slice(prefix.length)
  // The output of a deployment often ends in the log of a CI job.
  if (key === 'environment') return { field, before: before && '(old value)', after: after && '(new value)' }
  const shorten = (text: string | undefined): string | undefined =>
    text && formatBuiltImage(text).replace(/(@sha256:\w{12})\w+$/, '$1')
  return { field, before: shorten(before), after: shorten(after) }
}

/** Returns the text of each value that is set, by its path. */
function flatten(value: unknown, path: string, networks: ReadonlyMap<string, string>): ReadonlyMap<string, string> {
  if (DERIVED.some((end) => path.endsWith(`.${end}`))) return new Map()
  const entries = Array.isArray(value) ? listEntries(path, value, networks) : isRecord(value) && Object.entries(value)
  if (entries)
    return new Map(entries.flatMap(([key, each]) => [...flatten(each, path === '' ? key : `${path}.${key}`, networks)]))
  const text = formatValue(path, value)
  return new Map(text === undefined ? [] : [[path, text]])
}

/** An item of any of the lists whose order does not count. Only the path tells which kind it is. */
type ListItem = Mount & SecretReference & ConfigReference & NetworkAttachmentConfig & PortConfig

/** Names the items of a list whose order does not count. Returns undefined for a list that is one value. */
function listEntries(
  path: string,
  items: readonly unknown[],
  networks: ReadonlyMap<string, string>,
): readonly (readonly [string, unknown])[] | undefined {
  const named = (toEntry: (item: ListItem) => readonly [unknown, unknown]): (readonly [string, unknown])[] =>
    items.map((item) => toEntry(tree(item))).map(([key, value]) => [String(key), value])
  switch (path.replace(CONTAINER, '')) {
    case 'Env':
      return items.map((line) => [String(line).replace(/=.*/s, ''), line])
    case 'Mounts':
      return named(({ Target, ...mount }) => [Target, mount])
    case 'Secrets':
    case 'Configs':
      return named(({ File, SecretName, ConfigName }) => {
        const { Name, UID, GID, Mode } = File ?? {}
        return [Name, `${String(SecretName ?? ConfigName)} (${String(UID)}:${String(GID)} ${Number(Mode).toString(8)})`]
      })
    case 'TaskTemplate.Networks':
      return named(({ Target, Aliases, DriverOpts }) => {
        const aliases = (Aliases ?? []).toSorted().join(', ')
        const text = `${aliases && `as ${aliases}`} ${DriverOpts ? JSON.stringify(DriverOpts) : ''}`.trim()
        return [networks.get(String(Target)) ?? Target, text || 'attached']
      })
    case 'EndpointSpec.Ports':
      return named(({ PublishedPort = 'any', TargetPort, Protocol, PublishMode = 'ingress', HostIP }) => [
        `${[HostIP, PublishedPort, TargetPort].filter(Boolean).map(String).join(':')}/${String(Protocol)}`,
        PublishMode,
      ])
    default:
      return undefined
  }
}

/** Returns undefined for a value that means the same as none. */
function formatValue(path: string, value: unknown): string | undefined {
  if (typeof value === 'string') return value !== '' ? value : /(^|\.)Labels\./.test(path) ? '""' : undefined
  if (Array.isArray(value) ? value.length === 0 : !value && !KEEPS_ZERO.test(path)) return undefined
  if (typeof value !== 'number') return JSON.stringify(value)
  if (path.endsWith('NanoCPUs')) return String(value / 1e9)
  if (/(Bytes|Size)$/.test(path) && value > 0 && value % 2 ** 20 === 0) return `${value / 2 ** 20}M`
  return DURATION.test(path) ? formatDuration(value) : String(value)
}
