/** Merges compose files: a later file extends and overrides earlier ones. Follows compose-spec, 13-merge.md. */
import type { Path } from './interpolate.ts'
import { isRecord } from './schema.ts'

export type Tree = Readonly<Record<string, unknown>>

/** Lists that are replaced as a whole. */
const REPLACED = new Set(['command', 'entrypoint', 'test'])

/** Keys that can be a list of `A=1` or a map, with the same meaning. */
const PAIRS = new Set(['environment', 'labels', 'sysctls', 'annotations', 'args'])

/** Keys that can be a single value or a list. */
const ONE_OR_MORE = new Set(['env_file', 'dns', 'dns_search', 'tmpfs'])

/** Lists whose entries have a key. A later entry replaces an earlier one with the same key. */
const KEYED: Readonly<Record<string, (entry: unknown) => string>> = {
  ports: (entry) =>
    isRecord(entry)
      ? `${String(entry['host_ip'] ?? '')}${String(entry['published'])}:${String(entry['target'])}/${String(entry['protocol'] ?? 'tcp')}`
      : portKey(String(entry)),
  volumes: (entry) => (isRecord(entry) ? String(entry['target']) : (String(entry).split(':')[1] ?? String(entry))),
  devices: (entry) => (isRecord(entry) ? String(entry['target']) : (String(entry).split(':')[1] ?? String(entry))),
  secrets: (entry) => (isRecord(entry) ? String(entry['target'] ?? entry['source']) : String(entry)),
  configs: (entry) => (isRecord(entry) ? String(entry['target'] ?? entry['source']) : String(entry)),
}

const portKey = (text: string): string => (text.includes('/') ? text : `${text}/tcp`)

export function mergeTrees(base: Tree, over: Tree): Tree {
  const merged: Record<string, unknown> = { ...base }
  for (const [key, value] of Object.entries(over)) merged[key] = key in base ? mergeValue(key, base[key], value) : value
  return merged
}

function mergeValue(key: string, before: unknown, after: unknown): unknown {
  if (after === null || after === undefined) return before
  if (REPLACED.has(key)) return after
  if (PAIRS.has(key)) return { ...parsePairs(before), ...parsePairs(after) }
  if (ONE_OR_MORE.has(key)) return [...new Set([...listed(before), ...listed(after)])]
  if (key === 'extra_hosts') return [...new Set([...parseHosts(before), ...parseHosts(after)])]
  if (
    key === 'logging' &&
    isRecord(before) &&
    isRecord(after) &&
    driverOf(before) !== driverOf(after) &&
    after['driver'] !== undefined
  )
    return after
  if (Array.isArray(before) && Array.isArray(after)) return mergeLists(key, before, after)
  if (key === 'networks' || key === 'depends_on') {
    if (Array.isArray(before) !== Array.isArray(after)) return mergeTrees(namesOf(before), namesOf(after))
  }
  return isRecord(before) && isRecord(after) ? mergeTrees(before, after) : after
}

/**
 * Returns `host:address` entries, in the order of the list, or sorted by name for a map. A host can have several
 * addresses.
 */
export function parseHosts(value: unknown): readonly string[] {
  const entries = isRecord(value)
    ? Object.entries(value)
        .map(([host, address]) => `${host}=${String(address)}`)
        .sort()
    : listed(value).map(String)
  return entries.map((entry) => entry.replace(/^([^:=]+)[:=]\[?(.*?)\]?$/, '$1:$2'))
}

/** Options of one log driver are not merged with those of another. */
const driverOf = (logging: Tree): unknown => logging['driver'] ?? 'json-file'

const listed = (value: unknown): readonly unknown[] =>
  Array.isArray(value) ? value : value === null || value === undefined ? [] : [value]

function mergeLists(key: string, before: readonly unknown[], after: readonly unknown[]): readonly unknown[] {
  const keyOf = KEYED[key] ?? ((entry: unknown) => JSON.stringify(entry))
  const byKey = new Map([...before, ...after].map((entry) => [keyOf(entry), entry]))
  return [...byKey.values()]
}

function namesOf(value: unknown): Tree {
  return Array.isArray(value) ? Object.fromEntries(value.map((name) => [String(name), null])) : ((value ?? {}) as Tree)
}

/** Returns the tree without the value at the path. Returns the same tree when there is no such value. */
export function withoutPath(tree: Tree, [key, ...rest]: Path): Tree {
  if (key === undefined || !(key in tree)) return tree
  if (rest.length === 0) return Object.fromEntries(Object.entries(tree).filter(([each]) => each !== String(key)))
  const inner = tree[key]
  return isRecord(inner) ? { ...tree, [key]: withoutPath(inner, rest) } : tree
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
      each === null || each === undefined ? null : String(each as string | number | boolean),
    ]),
  )
}
