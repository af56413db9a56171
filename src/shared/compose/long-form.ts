/**
 * Converts a compose file to its long form, as `docker stack config` prints it. Short forms are expanded, keys are in
 * Docker's order, and empty values are omitted. Follows docker/cli, cli/compose/types.
 *
 * It formats the merged YAML rather than the typed project, because the output keeps extensions and adds no defaults.
 */
import { stringify } from 'yaml'
import { formatDuration } from '../base/units.ts'
import { toWords } from './commands.ts'
import type { ComposeDirectory } from './files.ts'
import { resolveFilePath } from './files.ts'
import { escapeDollars, interpolateTree } from './interpolate.ts'
import { withJobsApart } from './job-section.ts'
import type { ComposeFile } from './load.ts'
import { listed, parseHosts, parsePairs } from './merge.ts'
import { withLines } from './places.ts'
import { mergeContainers } from './pre-start.ts'
import { readLabels } from './rewrites.ts'
import type { ComposeService, ResourceKind } from './schema.ts'
import { isRecord } from './shapes.ts'
import { parseShortPort, parseShortVolume } from './short-syntax.ts'
import { given, parseBytes, parseDuration, parseLabels, parseList, tree, type Tree } from './values.ts'
import { EnvFiles } from './variables/env-files.ts'

type Change = (value: unknown, place: string) => unknown

/** Returns the long form of a compose file. */
export const longForm = (loaded: ComposeFile): Tree => withLines(loaded, () => toLongForm(loaded))

function toLongForm(loaded: ComposeFile): Tree {
  const { tree: whole, project, directory } = loaded
  const envFiles = new EnvFiles(loaded, new Map())
  const file: Change = (value) => resolveFilePath(directory, String(value))
  const services = Object.fromEntries(
    sortedEntries(tree(whole['services'])).map(([name, written]) => {
      const place = `services.${name}`
      const service = project.services.get(name) ?? {}
      const resolved = withFileEntries(tree(written), service, {
        environment: (reader) => Object.fromEntries(envFiles.readEnvironment(place, reader)),
        labels: (reader) => readLabels(loaded, place, reader),
      })
      return [name, serviceForm(resolved, place, directory)]
    }),
  )
  const resources = (
    kind: ResourceKind,
    keys: readonly string[],
    changes: Readonly<Record<string, Change>>,
  ): unknown => {
    if (whole[kind] === undefined) return undefined
    const format = part(keys, { labels, driver_opts: labels, ...changes })
    const entries = sortedEntries(tree(whole[kind])).map(([key, written]) => {
      const { name, external } = project[kind].get(key) ?? {}
      const resource = { ...tree(written), external, name: external ? (name ?? key) : name }
      return [key, format(resource, `${kind}.${key}`)]
    })
    return Object.fromEntries(entries)
  }
  return given({
    version: whole['version'],
    ...withJobsApart({ services }),
    networks: resources(
      'networks',
      ['name', 'driver', 'driver_opts', 'ipam', 'external', 'internal', 'attachable', 'labels'],
      {},
    ),
    volumes: resources('volumes', ['name', 'driver', 'driver_opts', 'external', 'labels'], {}),
    secrets: resources('secrets', PAYLOAD, { file }),
    configs: resources('configs', PAYLOAD, { file }),
  })
}

/** Quotes each text that a reader of YAML 1.1 or 1.2 would take for something else. */
export const formatYaml = (value: Tree): string => stringify(value, { version: '1.1', compat: 'core' })

/** Doubles each `$`, as Compose does, so that the result means the same when it is read again. */
export const formatLongForm = (project: ComposeFile): string =>
  formatYaml(tree(interpolateTree(longForm(project), escapeDollars)))

const PAYLOAD = ['name', 'file', 'external', 'labels', 'driver', 'driver_opts', 'template_driver']

type Readers = Readonly<Record<'environment' | 'labels', (container: ComposeService) => Tree>>

/**
 * Writes the entries of `env_file` into `environment`, and those of `label_file` into `labels`: in a service, and in
 * steps that have their own files.
 */
function withFileEntries(written: Tree, service: ComposeService, read: Readers): Tree {
  const steps = listed(written['pre_start']).map((writtenStep, index) => {
    const step = service.pre_start?.[index] ?? {}
    const merged = mergeContainers(service, step)
    return {
      ...tree(writtenStep),
      ...(step.env_file && { environment: read.environment(merged) }),
      ...(step.label_file && { labels: read.labels(merged) }),
    }
  })
  return {
    ...written,
    ...((service.environment ?? service.env_file) && { environment: read.environment(service) }),
    ...(service.label_file && { labels: read.labels(service) }),
    pre_start: steps,
  }
}

const sortedEntries = (value: Tree): readonly (readonly [string, unknown])[] =>
  Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1))
const labels: Change = (value) => Object.fromEntries(sortedEntries(parseLabels(value)))
const pairs: Change = (value) => Object.fromEntries(sortedEntries(parsePairs(value)))
const words: Change = (value, place) => toWords(Array.isArray(value) ? value.map(String) : String(value), place)
const list: Change = (value) => parseList(value)
const bytes: Change = (value, place) => String(parseBytes(value, place))
const duration: Change = (value, place) => formatDuration(parseDuration(value, place))
const text: Change = (value) => String(value)
const each =
  (change: Change): Change =>
  (value, place) =>
    Array.isArray(value) ? value.map((item: unknown, index) => change(item, `${place}[${index}]`)) : value

/** Keys for which 0 or false differs from an omitted value. */
const KEPT_WHEN_ZERO = [
  'replicas',
  'scale',
  'parallelism',
  'max_attempts',
  'retries',
  'init',
  'user',
  'umask',
  'mode',
  'target',
]

function isOmitted(key: string, value: unknown): boolean {
  if (value === undefined || value === null) return true
  // An empty one replaces that of the image, or of an earlier file.
  if (key === 'entrypoint' || key === 'command') return false
  if (value === false || value === 0) return !KEPT_WHEN_ZERO.includes(key)
  return value === '' || (Array.isArray(value) && value.length === 0)
}

/** Converts a map. The known keys come first, in the given order. Empty values and defaults are omitted. */
function part(keys: readonly string[], changes: Readonly<Record<string, Change>> = {}): Change {
  return (value, place) => {
    const source = tree(value)
    const names = [
      ...keys.filter((key) => key in source),
      ...Object.keys(source)
        .filter((key) => !keys.includes(key))
        .sort(),
    ]
    return Object.fromEntries(
      names.flatMap((name) => {
        const item = source[name]
        if (isOmitted(name, item)) return []
        return [[name, changes[name]?.(item, `${place}.${name}`) ?? item] as const]
      }),
    )
  }
}

const UPDATE = part(['parallelism', 'delay', 'failure_action', 'monitor', 'max_failure_ratio', 'order'], {
  delay: duration,
  monitor: duration,
})
const AMOUNTS = part(['cpus', 'memory', 'pids', 'generic_resources', 'devices'], { cpus: text, memory: bytes })
const REFERENCE = part(['source', 'target', 'uid', 'gid', 'mode'], { uid: text, gid: text })
const DEPLOY = part(
  [
    'mode',
    'replicas',
    'labels',
    'update_config',
    'rollback_config',
    'resources',
    'restart_policy',
    'placement',
    'endpoint_mode',
  ],
  {
    labels,
    update_config: UPDATE,
    rollback_config: UPDATE,
    resources: part(['limits', 'reservations'], { limits: AMOUNTS, reservations: AMOUNTS }),
    restart_policy: part(['condition', 'delay', 'max_attempts', 'window'], { delay: duration, window: duration }),
    placement: part(['constraints', 'preferences', 'max_replicas_per_node']),
  },
)
const PORT = ['mode', 'host_ip', 'target', 'published', 'protocol']

function ports(value: unknown, place: string): unknown {
  if (!Array.isArray(value)) return value
  return value.flatMap((entry: unknown) => {
    if (isRecord(entry)) return [part(PORT)(entry, place)]
    return parseShortPort(String(entry), place).map((port) => part(PORT)(port, place))
  })
}

function serviceForm(service: Tree, place: string, directory: ComposeDirectory): unknown {
  const volume: Change = (entry, at) =>
    part(['type', 'source', 'target', 'read_only', 'consistency', 'bind', 'volume', 'tmpfs'])(
      volumeForm(isRecord(entry) ? entry : { ...parseShortVolume(String(entry)) }, at, directory),
      at,
    )
  return part([], {
    build: (value) => (isRecord(value) ? value : { context: value }),
    command: words,
    entrypoint: words,
    environment: pairs,
    labels,
    sysctls: labels,
    deploy: DEPLOY,
    dns: list,
    dns_search: list,
    tmpfs: list,
    env_file: (value) => listed(value),
    extra_hosts: parseHosts,
    healthcheck: part(['test', 'timeout', 'interval', 'retries', 'start_period', 'start_interval', 'disable'], {
      test: (value) => (Array.isArray(value) ? (value as unknown[]) : ['CMD-SHELL', String(value)]),
      timeout: duration,
      interval: duration,
      start_period: duration,
      start_interval: duration,
    }),
    logging: part(['driver', 'options'], { options: labels }),
    networks: (value) =>
      Array.isArray(value)
        ? Object.fromEntries(value.map((name: unknown) => [String(name), null]))
        : Object.fromEntries(sortedEntries(tree(value)).map(([name, settings]) => [name, settings ?? null])),
    ports,
    secrets: each((entry, at) => REFERENCE(isRecord(entry) ? entry : { source: entry }, at)),
    configs: each((entry, at) => REFERENCE(isRecord(entry) ? entry : { source: entry }, at)),
    stop_grace_period: duration,
    volumes: each(volume),
  })(service, place)
}

function volumeForm(entry: Tree, place: string, directory: ComposeDirectory): Tree {
  const { source, tmpfs } = entry
  const size = tree(tmpfs)['size'] ?? undefined
  return {
    ...entry,
    ...(entry['type'] === 'bind' && typeof source === 'string' ? { source: resolveFilePath(directory, source) } : {}),
    ...(size === undefined ? {} : { tmpfs: { ...tree(tmpfs), size: parseBytes(size, `${place}.tmpfs.size`) } }),
  }
}
