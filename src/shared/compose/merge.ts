/** Merges compose files: a later file extends and overrides earlier ones. Follows compose-spec, 13-merge.md. */
import type { Path } from './interpolate.ts'
import { getOrCreate } from './maps.ts'
import { isRecord } from './shapes.ts'

export type Tree = Readonly<Record<string, unknown>>

/** Lists that are replaced as a whole. */
const REPLACED = new Set(['command', 'entrypoint', 'test'])

/** Keys that can be a list of `A=1` or a map, with the same meaning. */
const PAIRS = new Set(['environment', 'labels', 'sysctls', 'annotations', 'args', 'additional_contexts'])

/** Keys that can be a single value or a list. */
const ONE_OR_MORE = new Set(['env_file', 'label_file', 'dns', 'dns_search', 'tmpfs'])

/** Maps whose keys the user chooses. A service named `test` is not the `test` of a health check. */
const NAMED = new Set([
  'services',
  'networks',
  'volumes',
  'secrets',
  'configs',
  'depends_on',
  'options',
  'driver_opts',
  'aux_addresses',
])

/** Lists in which equal entries are all kept. */
const APPENDED = new Set(['pre_start', 'post_start', 'pre_stop'])

/** Lists whose entries have a key. A later entry replaces an earlier one with the same key. */
const KEYED: Readonly<Record<string, (entry: unknown) => string>> = {
  ports: (entry) =>
    isRecord(entry)
      ? portKey([entry['host_ip'], entry['published'], entry['target']], entry['protocol'])
      : portKey(String(entry).replace(/\/.*/, '').split(':'), String(entry).split('/')[1]),
  volumes: targetOf,
  devices: targetOf,
  env_file: (entry) => String(isRecord(entry) ? entry['path'] : entry),
  secrets: (entry) => fileKey('/run/secrets/', entry),
  configs: (entry) => fileKey('/', entry),
}

const portKey = (parts: readonly unknown[], protocol: unknown): string =>
  `${parts.filter(Boolean).join(':')}/${String(protocol ?? 'tcp')}`

/** `c:/data:ro` is a volume named `c`, because `ro` cannot be the path in the container. */
export const WINDOWS_DRIVE = /^[a-z]:(?=\\|\/[^:]*:\/)/i

/** Returns the path in the container, of a volume or a device. */
export function targetOf(entry: unknown): string {
  if (isRecord(entry)) return JSON.stringify(entry['target'] ?? entry['source'] ?? entry).replace(/(?<=[^"])\/+"$/, '"')
  return targetOf({ target: String(entry).replace(WINDOWS_DRIVE, '').split(':')[1] ?? String(entry) })
}

function fileKey(directory: string, entry: unknown): string {
  const name = String(isRecord(entry) ? (entry['target'] ?? entry['source']) : entry)
  return name.startsWith('/') ? name : directory + name
}

/** @param hasNames whether the user has chosen the keys */
export function mergeTrees(base: Tree, over: Tree, hasNames = false): Tree {
  const merged = Object.entries(over).map(([key, value]): [string, unknown] => [
    key,
    Object.hasOwn(base, key) ? mergeValue(hasNames ? '' : key, base[key], value) : value,
  ])
  return { ...base, ...Object.fromEntries(merged) }
}

function mergeValue(key: string, before: unknown, after: unknown): unknown {
  // `command: null` returns to the image's command.
  if (REPLACED.has(key)) return after
  if (after === null || after === undefined) return before
  if (PAIRS.has(key)) return { ...parsePairs(before), ...parsePairs(after) }
  if (ONE_OR_MORE.has(key)) return mergeLists(key, listed(before), listed(after))
  if (APPENDED.has(key)) return [...listed(before), ...listed(after)]
  if (key === 'extra_hosts') return [...new Set([...parseHosts(before), ...parseHosts(after)])]
  if (key === 'logging' && haveOtherDrivers(before, after)) return after
  if (Array.isArray(before) && Array.isArray(after))
    return key === 'config' ? mergePools(before, after) : mergeLists(key, before, after)
  const base = toMapping(key, before)
  const over = toMapping(key, after)
  return isRecord(base) && isRecord(over) ? mergeTrees(base, over, NAMED.has(key)) : after
}

/** Returns the long form of a value that may be written as a mapping, and any other value as it is. */
function toMapping(key: string, value: unknown): unknown {
  if (isRecord(value)) return value
  if (PAIRS.has(key)) return parsePairs(value)
  if (key === 'networks' || key === 'depends_on') return namesOf(key, value)
  if (key === 'extra_hosts') return groupHosts(value)
  return key === 'build' ? buildOf(value) : value
}

/** Returns the addresses of each host. */
function groupHosts(value: unknown): Tree {
  const byHost = new Map<string, string[]>()
  for (const [host = '', address = ''] of parseHosts(value).map((entry) => entry.split(/:(.*)/s)))
    getOrCreate(byHost, host, () => []).push(address)
  return Object.fromEntries(byHost)
}

/** The later file chooses the subnets of a network. One that both files have keeps its earlier settings. */
function mergePools(before: readonly unknown[], after: readonly unknown[]): readonly unknown[] {
  const bySubnet = new Map(before.filter(isRecord).map((pool) => [pool['subnet'], pool]))
  return after.filter(isRecord).map((pool) => mergeTrees(bySubnet.get(pool['subnet']) ?? {}, pool))
}

/** Returns `build` in the long form. */
export const buildOf = (value: unknown): Tree => (isRecord(value) ? value : value === null ? {} : { context: value })

/**
 * Returns `host:address` entries, in the order of the list, or sorted by name for a map. A host can have several
 * addresses.
 */
export function parseHosts(value: unknown): readonly string[] {
  const entries = isRecord(value)
    ? Object.entries(value)
        .flatMap(([host, addresses]) => listed(addresses).map((address) => `${host}=${String(address)}`))
        .sort()
    : listed(value).map(String)
  return entries.flatMap((entry) => {
    const [, host, addresses] = /^([^:=]+)[:=](.*)$/.exec(entry) ?? []
    return addresses?.split(',').map((address) => `${host}:${address.replaceAll(/^\[|\]$/g, '')}`) ?? entry
  })
}

/** The options of different log drivers are not merged. */
function haveOtherDrivers(...settings: readonly unknown[]): boolean {
  return new Set(settings.filter(isRecord).flatMap((logging) => logging['driver'] ?? [])).size > 1
}

export const listed = (value: unknown): readonly unknown[] =>
  Array.isArray(value) ? value : value === null || value === undefined ? [] : [value]

/** Joins two lists of this key. A later entry replaces an equal one, or one with the same target. */
export function mergeLists(key: string, before: readonly unknown[], after: readonly unknown[]): readonly unknown[] {
  const keyOf = KEYED[key] ?? ((entry: unknown) => JSON.stringify(entry))
  const byKey = new Map([...before, ...after].map((entry) => [keyOf(entry), entry]))
  return [...byKey.values()]
}

/** Keeps only the last entry for each target in a service's lists. */
export function withoutDuplicates(service: unknown): unknown {
  if (!isRecord(service)) return service
  const unique = ([key, value]: [string, unknown]): [string, unknown] => [
    key,
    Object.hasOwn(KEYED, key) && Array.isArray(value) ? mergeLists(key, [], value) : value,
  ]
  return Object.fromEntries(Object.entries(service).map(unique))
}

/** Returns `networks` or `depends_on` as a map. */
export function namesOf(key: string, value: unknown): Tree {
  const settings = key === 'depends_on' ? { condition: 'service_started', required: true } : null
  return Array.isArray(value)
    ? Object.fromEntries(value.map((name) => [String(name), settings]))
    : ((value ?? {}) as Tree)
}

/**
 * Returns the tree without the values at these paths. A path may lead into a short form, such as a list of names.
 *
 * @param hasNames whether the user has chosen the keys
 */
export function withoutPaths(tree: Tree, paths: readonly Path[], hasNames = false): Tree {
  if (paths.length === 0) return tree
  const byKey = Map.groupBy(paths, ([key]) => key)
  const entries = Object.entries(tree).flatMap(([key, value]): [string, unknown][] => {
    const below = byKey.get(key)?.map((path) => path.slice(1))
    if (below === undefined) return [[key, value]]
    if (below.some((path) => path.length === 0)) return []
    const rule = hasNames ? '' : key
    const mapping = toMapping(rule, value)
    return [[key, isRecord(mapping) ? withoutPaths(mapping, below, NAMED.has(rule)) : value]]
  })
  return Object.fromEntries(entries)
}

/** Converts a list of `key=value` to a map. A key without `=` has the value null. */
export function parsePairs(value: unknown): Readonly<Record<string, string | null>> {
  if (Array.isArray(value)) {
    return Object.fromEntries(
      value.map((entry) => {
        const [key = '', each] = String(entry).split(/=(.*)/s, 2)
        return [key, each ?? null]
      }),
    )
  }
  return Object.fromEntries(
    Object.entries((value ?? {}) as Tree).map(([key, each]) => [
      key,
      each === null || each === undefined ? null : String(each),
    ]),
  )
}
