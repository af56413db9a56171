/**
 * The keys of a cluster file. Most are named after the flags of the commands that set them. Each value is read into the
 * form that `swarm export` writes, so that equal settings compare as equal.
 */
import { isIP } from 'node:net'
import { ALERT_FORMATS, ALERT_SEVERITIES, ROLES } from '../../shared/api-types/allowed-values.ts'
import { ageNs, formatDuration, formatExactSize, sizeBytes } from '../../shared/base/units.ts'
import { errorAt } from '../../shared/compose/errors.ts'
import { bool, list, map, normalised, number, object, oneOf, scalar, text } from '../../shared/compose/shapes.ts'
import type { Parsed, TypedShape } from '../../shared/compose/shapes.ts'
import { isDomain, isWildcard } from '../../shared/syntax/domains.ts'

/** @param convert returns undefined for an invalid value */
function checked<Read, T>(
  shape: TypedShape<Read>,
  allowed: string,
  convert: (value: Read) => T | undefined,
): TypedShape<T> {
  return normalised(shape, (value, place) => {
    const converted = convert(value)
    if (converted === undefined) throw errorAt(place, `${place} must be ${allowed}`)
    return converted
  })
}

const integer = checked(number, 'a whole number', (value) => (Number.isSafeInteger(value) ? value : undefined))
const count = checked(integer, '0 or more', (value) => (value >= 0 ? value : undefined))
/** The API takes 0 for "unchanged" in these settings. */
const positive = checked(integer, '1 or more', (value) => (value > 0 ? value : undefined))
const port = checked(integer, 'a port from 1 to 65535', (value) => (value > 0 && value < 65_536 ? value : undefined))
const cores = checked(number, 'a number of cores', (value) => (value >= 0 ? Math.round(value * 1e9) / 1e9 : undefined))

/** Nobody means fewer bytes than this, so the unit was forgotten. */
const MIN_BARE_SIZE = 2 ** 20
const size = checked(scalar, 'a size such as 512m or 4g', (value) => {
  const bytes = sizeBytes(value)
  const lacksUnit = Number(value) > 0 && Number(value) < MIN_BARE_SIZE
  return bytes === undefined || lacksUnit ? undefined : formatExactSize(bytes)
})

const duration = checked(scalar, 'a duration such as 30s, 12h or 90d', (value) => {
  const nanoseconds = ageNs(value) ?? 0
  return nanoseconds > 0 ? formatDuration(nanoseconds) : undefined
})

const isHostName = (name: string): boolean => isDomain(name.toLowerCase()) && !isWildcard(name)
const hostName = checked(text, 'a host name such as cluster.example.org', (name) =>
  isHostName(name) ? name.toLowerCase() : undefined,
)
const hostOrAddress = checked(text, 'a host name or an IP address', (name) =>
  isHostName(name) || isIP(name) !== 0 ? name : undefined,
)

/** Its order means nothing. */
const set = normalised(list(scalar), (values): readonly string[] => [...new Set(values)].sort())
const record = <T>(item: TypedShape<T>): TypedShape<Readonly<Record<string, T>>> =>
  normalised(map(item), (entries) => Object.fromEntries(entries))

/** `read.ts` finds this shape by its identity, and requires a variable there. */
export const credential: TypedShape<string> = { ...text }

const SWARM = object({
  labels: record(scalar),
  autolock: bool,
  encrypt: bool,
  image_check: bool,
  pressure_relief: bool,
  scheduler_strategy: text,
  task_history_limit: integer,
  dispatcher_heartbeat: duration,
  cert_expiry: duration,
  external_cas: list(object({ protocol: text, url: text, ca_cert: text, options: record(scalar) })),
  snapshot_interval: positive,
  max_snapshots: count,
  log_entries_for_slow_followers: positive,
  heartbeat_tick: positive,
  election_tick: positive,
  log_driver: text,
  log_options: record(scalar),
  package_repository: text,
  package_key: text,
})

const HTTP = object({
  enabled: bool,
  http_port: port,
  https_port: port,
  redirect_to_https: bool,
  trusted_proxies: list(text),
  proxy_protocol_from: list(text),
  email: text,
  acme_directory: text,
  acme_ca: text,
  eab_key_id: scalar,
  eab_secret: text,
  challenge: text,
  dns_provider: text,
  dns_secret: text,
  dns_resolver: text,
})

const BACKUPS = object({
  enabled: bool,
  to: text,
  region: text,
  ca_cert: text,
  host_key: text,
  user: credential,
  password: credential,
  ssh_key: credential,
  schedule: text,
  keep: text,
  tests: oneOf(['weekly', 'off']),
})

const ALERT = object({
  type: oneOf(ALERT_FORMATS),
  url: credential,
  to: list(text),
  from: text,
  ca_cert: text,
  stacks: set,
  severity: oneOf(ALERT_SEVERITIES),
  releases: bool,
})

const USER = object({ role: oneOf(ROLES), stacks: set, view: set, limit_images: size })

const GRANTS = object({
  domains: set,
  ports: set,
  networks: set,
  secrets: set,
  configs: set,
  volumes: set,
  middlewares: set,
  host_folders: set,
  registries: set,
  images: set,
  reach: set,
})

const LIMITS = object({ memory: size, cpu: cores, tasks: count, images: size, workers_only: bool })

const PREVIEWS = object({
  pattern: text,
  domain: text,
  limit: positive,
  sleep: duration,
  expire: duration,
  data_from: text,
  memory: size,
})

const GIT = object({
  url: text,
  branch: scalar,
  files: list(text),
  admin: bool,
  ca_cert: text,
  host_key: text,
  web_url: text,
  token: credential,
  registries: record(credential),
  previews: PREVIEWS,
})

export const CLUSTER_FILE = object({
  swarm: SWARM,
  nodes: record(object({ labels: record(scalar) })),
  http: HTTP,
  api: object({ enabled: bool, port, names: list(hostOrAddress) }),
  dashboard: object({ enabled: bool, domain: hostName }),
  users: record(USER),
  stacks: record(object({ contained: bool, grants: GRANTS, limits: LIMITS, git: GIT })),
  backups: BACKUPS,
  alerts: record(ALERT),
})

export type ClusterFile = Parsed<typeof CLUSTER_FILE>
export type SectionName = keyof ClusterFile
export type SectionOf<Name extends SectionName> = NonNullable<ClusterFile[Name]>
/** An entry of a section whose keys the user chooses. */
export type EntryOf<Name extends 'nodes' | 'users' | 'stacks' | 'alerts'> = SectionOf<Name>[string]
