/**
 * The keys of a Compose file, and the typed project that they are parsed into. HACKING.md shows how to add a key.
 *
 * The project has the keys of the file, but each value has only one form. Short forms are expanded, durations are in
 * nanoseconds, and sizes are in bytes. Parsing refuses only malformed values. Whether a cluster can honour a value is
 * decided later, and only for the services that are deployed.
 *
 * This is a table instead of a JSON schema, so that an error fits in one line and names the place.
 */
import type { Mount } from '../api-types/containers.ts'
import { invalidArgument } from '../base/errors.ts'
import { errorAt } from './errors.ts'
import type { Path } from './interpolate.ts'
import { createPortLimit } from './limits.ts'
import { listed, parseHosts, parsePairs } from './merge.ts'
import {
  any,
  bool,
  either,
  findProblem,
  list,
  map,
  normalised,
  nothing,
  number,
  object,
  oneOf,
  readBy,
  scalar,
  text,
  type ParsedKeys,
  type Parsed,
  type TypedShape,
} from './shapes.ts'
import {
  parseLink,
  parseShortDevice,
  parseShortPort,
  parseShortVolume,
  PORT_DEFAULTS,
  withoutRepeatedPorts,
  type ServicePort,
} from './short-syntax.ts'
import { PATCH_KEY } from './spec-patch.ts'
import { parseBytes, parseCpus, parseDuration, parseLabels, parseMode, parseUmask, tree, type Tree } from './values.ts'

// ----------------------------------------------------------------------------------------------- values

const toList = <T>(item: T): readonly T[] => [item]

const strings = either('a string or a list of strings', normalised(text, toList), list(scalar))
const listOrMap = either('a map or a list', map(scalar), list(scalar))
/** A name without a value is null, and stands for the variable of that name. */
const variables = readBy(listOrMap, parsePairs)
/** A name without a value has the empty string. */
const labels = readBy(listOrMap, parseLabels)
const options = readBy(map(scalar), parseLabels)
const writtenSize = either('a number or a size such as 64m', number, text)
const size = readBy(writtenSize, parseBytes)
const duration = readBy(either('a duration with a unit, such as 10s or 1m30s', text), parseDuration)
const cpus = normalised(scalar, parseCpus)
/** Entries of the form `host:address`. */
const hosts = readBy(either('a map or a list', map(strings), list(text)), parseHosts)
/** A string is not split into words here, because the cluster splits it again when one of its variables changes. */
const command = either('a string, a list or null', text, list(scalar))

/** An object for which a string may stand, as `build: .` stands for `build: { context: . }`. */
function shortOrLong<T>(
  description: string,
  long: TypedShape<T>,
  expand: (short: string) => NoInfer<T>,
): TypedShape<T> {
  return either(description, normalised(text, expand), long)
}

/** An object that may be left empty, as in `volumes: { data: }`. */
const emptyOr = <T>(shape: TypedShape<T>): TypedShape<T> => readBy(either('a map', nothing, shape), shape.read)

// ----------------------------------------------------------------------------------------------- deploy

const requestedDevices = object({
  driver: text,
  count: scalar,
  device_ids: list(scalar),
  capabilities: list(text),
  options: labels,
})
export type ComposeDeviceRequest = Parsed<typeof requestedDevices>

const resource = object({
  cpus,
  memory: size,
  pids: number,
  devices: list(requestedDevices),
  generic_resources: list(
    object({ discrete_resource_spec: object({ kind: text, value: normalised(scalar, Number) }) }),
  ),
})
export type ComposeResources = Parsed<typeof resource>

const updateConfig = object({
  parallelism: number,
  delay: duration,
  failure_action: text,
  monitor: duration,
  max_failure_ratio: number,
  order: text,
})

const deploy = object({
  mode: text,
  endpoint_mode: text,
  replicas: number,
  labels,
  update_config: updateConfig,
  rollback_config: updateConfig,
  resources: object({ limits: resource, reservations: resource }),
  restart_policy: object({ condition: text, delay: duration, max_attempts: number, window: duration }),
  placement: object({
    constraints: list(text),
    preferences: list(object({ spread: text })),
    max_replicas_per_node: number,
  }),
})
export type ComposeDeploy = Parsed<typeof deploy>

// ----------------------------------------------------------------------------------- parts of a service

const longPort = object({
  name: text,
  mode: text,
  target: number,
  published: scalar,
  protocol: text,
  host_ip: text,
  app_protocol: text,
})

function expandPort(port: string | Parsed<typeof longPort>, place: string): readonly ServicePort[] {
  if (typeof port === 'string') return parseShortPort(port, place)
  const { name, target, published, host_ip, mode = PORT_DEFAULTS.mode, protocol = PORT_DEFAULTS.protocol } = port
  if (target === undefined) throw errorAt(place, `${place}: target is required`)
  const common = { name, mode, host_ip, target, protocol }
  if (!published) return [{ ...common, published: undefined }]
  if (!/^\d+(-\d+)?$/.test(published))
    throw errorAt(place, `${place}: published must be a port or a range, not ${JSON.stringify(published)}`)
  return parseShortPort(`${published}:${target}`, place).map((each) => ({ ...common, published: each.published }))
}

const ports = normalised(list(either('a port or a map in the long syntax', scalar, longPort)), (entries, place) =>
  withoutRepeatedPorts(entries.flatMap((entry) => expandPort(entry, place))),
)

const longFileReference = normalised(
  object({ source: text, target: text, uid: scalar, gid: scalar, mode: readBy(scalar, parseMode) }),
  (reference) => ({ ...reference, source: reference.source ?? '' }),
)
const fileReference = shortOrLong('a name or a map in the long syntax', longFileReference, (source) => ({ source }))
/** An entry of `secrets` or `configs`, in a service or a build. */
export type PayloadReference = Parsed<typeof fileReference>

const VOLUME_KEYS = {
  type: text,
  source: text,
  target: text,
  read_only: bool,
  consistency: text,
  bind: object({ propagation: text, create_host_path: bool, selinux: text, recursive: text }),
  volume: object({ nocopy: bool, subpath: text, labels }),
  tmpfs: object({ size, mode: readBy(number, parseMode) }),
  image: object({ subpath: text }),
  cluster: any,
}

export type VolumeSeed = NonNullable<NonNullable<Mount['VolumeOptions']>['Seed']>

/** An entry of a service's `volumes`. */
export interface ServiceVolume extends ParsedKeys<typeof VOLUME_KEYS> {
  readonly type: string
  readonly target: string
  /** Compose creates the missing source of a bind mount that is written in the short form. */
  readonly isShortForm?: boolean
  /** The short form says `rw`, although that is the default. */
  readonly hasRwFlag?: boolean
  /** No file has this key. `project-paths.ts` sets it for a volume that stands for a directory of the project. */
  readonly seed?: VolumeSeed | undefined
}

const serviceVolume = shortOrLong<ServiceVolume>(
  'a volume or a map in the long syntax',
  normalised(object(VOLUME_KEYS), ({ type = 'volume', target = '', ...rest }) => ({ type, target, ...rest })),
  (short) => ({ ...parseShortVolume(short), isShortForm: true, hasRwFlag: /:.*:(.*,)?rw(,|$)/.test(short) }),
)

/** Settings by name. A list of names gives each of them `defaults`. */
function namesOrMap<T>(settings: TypedShape<T>, defaults: NoInfer<T>): TypedShape<ReadonlyMap<string, T>> {
  const names = normalised(list(text), (all) => new Map(all.map((name) => [name, defaults])))
  return either('a list of names or a map', names, map(settings))
}

const serviceNetwork = object({
  aliases: list(text),
  ipv4_address: text,
  ipv6_address: text,
  priority: number,
  driver_opts: options,
  mac_address: text,
  interface_name: text,
  gw_priority: number,
  link_local_ips: list(text),
  use_service_name_alias: bool,
})
export type ServiceNetwork = Parsed<typeof serviceNetwork>

const CONDITIONS = ['service_started', 'service_healthy', 'service_completed_successfully'] as const

/** An entry of `depends_on`. */
export interface ServiceDependency {
  /** `in-order` stands for a `depends_on` that is a list of names. It only sets the order of deployment. */
  readonly condition: 'in-order' | (typeof CONDITIONS)[number]
  /** When false, the service is deployed even if the dependency is missing or fails. */
  readonly required: boolean
  /** Whether the service is to be restarted after the dependency was updated. */
  readonly restart: boolean
}

export const SHORT_DEPENDENCY: ServiceDependency = { condition: 'in-order', required: true, restart: false }

const dependency = normalised(
  object({ condition: oneOf(CONDITIONS), restart: bool, required: bool }),
  ({ condition = 'service_started', required = true, restart = false }): ServiceDependency => ({
    condition,
    required,
    restart,
  }),
)

const longEnvFile = normalised(
  object({ path: text, required: bool, format: text }),
  ({ path = '', required = true, format = '' }) => ({ path, required, format }),
)
export type EnvFileEntry = Parsed<typeof longEnvFile>

const toEnvFile = (path: string): EnvFileEntry => ({ path, required: true, format: '' })
const envFiles = shortOrLong(
  'a file or a list',
  list(shortOrLong('a file or a map', longEnvFile, toEnvFile)),
  (path) => [toEnvFile(path)],
)

const device = shortOrLong(
  'a device or a map in the long syntax',
  object({ source: text, target: text, permissions: text }),
  parseShortDevice,
)
const healthTest = shortOrLong('a string or a list', list(text), (line) => ['CMD-SHELL', line])
const singleLimit = normalised(number, (limit) => ({ soft: limit, hard: limit }))
const ulimits = map(either('a number or soft and hard', singleLimit, object({ soft: number, hard: number })))
const HOOK_KEYS = { command, user: scalar, privileged: bool, working_dir: text, environment: variables }

// --------------------------------------------------------------------------------------------- services

const BUILD_KEYS = {
  context: text,
  dockerfile: text,
  dockerfile_inline: text,
  args: variables,
  target: text,
  labels,
  secrets: list(fileReference),
  no_cache: bool,
  pull: bool,
  platforms: list(text),
  additional_contexts: labels,
  cache_from: list(text),
  cache_to: list(text),
  entitlements: list(text),
  extra_hosts: hosts,
  isolation: text,
  network: text,
  no_cache_filter: strings,
  privileged: bool,
  provenance: scalar,
  sbom: scalar,
  shm_size: size,
  ssh: labels,
  tags: list(text),
  ulimits,
}
export type ComposeBuild = ParsedKeys<typeof BUILD_KEYS>

/** An empty string, as from a variable that is not set, means that nothing is built. */
const build = shortOrLong<ComposeBuild | undefined>('a directory or a map', object(BUILD_KEYS), (context) =>
  context === '' ? undefined : { context },
)

/** The keys of every container: of a service, a job, or a step of `pre_start`. */
export const CONTAINER_KEYS = {
  image: text,
  command,
  entrypoint: command,
  environment: variables,
  env_file: envFiles,
  volumes: list(serviceVolume),
  networks: namesOrMap(emptyOr(serviceNetwork), {}),
  labels,
  secrets: list(fileReference),
  configs: list(fileReference),
  hostname: text,
  domainname: text,
  user: scalar,
  working_dir: text,
  read_only: bool,
  init: bool,
  stop_signal: text,
  stop_grace_period: duration,
  sysctls: labels,
  ulimits,
  cap_add: list(text),
  cap_drop: list(text),
  dns: strings,
  dns_search: strings,
  dns_opt: list(text),
  extra_hosts: hosts,
  logging: object({ driver: text, options }),
  tmpfs: strings,
  isolation: text,
  group_add: list(scalar),
  oom_score_adj: number,
  devices: list(device),
  privileged: bool,
  shm_size: size,
  pid: text,
  ipc: text,
  security_opt: list(text),
  cgroup_parent: text,
  cgroup: text,
  network_mode: text,
  userns_mode: text,
  uts: text,
  mac_address: text,
  platform: text,
  pull_policy: text,
  pull_refresh_after: text,
  runtime: text,
  cpus,
  cpu_shares: scalar,
  cpu_quota: scalar,
  cpu_period: scalar,
  cpuset: text,
  mem_limit: size,
  mem_reservation: size,
  // This may be -1, which is not a size.
  memswap_limit: readBy(writtenSize, String),
  mem_swappiness: number,
  pids_limit: number,
  oom_kill_disable: bool,
  blkio_config: any,
  device_cgroup_rules: list(text),
  storage_opt: options,
  annotations: labels,
  credential_spec: object({ config: text, file: text, registry: text }),
  gpus: shortOrLong('"all" or a list', list(requestedDevices), (count) => [{ count }]),
  label_file: strings,
  volumes_from: list(text),
  cpu_count: number,
  cpu_percent: number,
  cpu_rt_period: scalar,
  cpu_rt_runtime: scalar,
  models: any,
  use_api_socket: bool,
  umask: readBy(number, parseUmask),
}
export type ComposeContainer = ParsedKeys<typeof CONTAINER_KEYS>

const preStartStep = object({ ...CONTAINER_KEYS, per_replica: bool })
export type PreStartStep = Parsed<typeof preStartStep>

/** The keys that services and jobs have in common. */
const WORKLOAD_KEYS = {
  ...CONTAINER_KEYS,
  ports,
  expose: list(scalar),
  healthcheck: object({
    test: healthTest,
    interval: duration,
    timeout: duration,
    retries: number,
    start_period: duration,
    start_interval: duration,
    disable: bool,
  }),
  tty: bool,
  stdin_open: bool,
  depends_on: namesOrMap(dependency, SHORT_DEPENDENCY),
  build,
  profiles: list(text),
  extends: either('a service name or a map with file and service', text, object({ file: text, service: text })),
  [PATCH_KEY]: readBy(any, tree),
}

const SERVICE_KEYS = {
  ...WORKLOAD_KEYS,
  deploy,
  restart: text,
  container_name: text,
  cgroupns_mode: text,
  links: list(normalised(text, parseLink)),
  external_links: list(text),
  scale: number,
  attach: bool,
  develop: any,
  pre_start: list(preStartStep),
  post_start: list(object(HOOK_KEYS)),
  pre_stop: list(object(HOOK_KEYS)),
  provider: any,
  volume_driver: text,
}

const schedule = shortOrLong(
  'a cron expression or a map',
  object({ cron: text, timezone: text, concurrency: oneOf(['forbid', 'queue']), missed_fires: oneOf(['one', 'skip']) }),
  (cron) => ({ cron }),
)
export type JobSchedule = Parsed<typeof schedule>

const triggers = object({ manual: bool, schedule: list(schedule) })

/** In the project, a job is a service with `triggers`. See `job-section.ts`. */
const serviceOrJob = object({ ...SERVICE_KEYS, triggers })
export type ComposeService = Parsed<typeof serviceOrJob>

/** Returns the services, and the steps of their `pre_start` without what these inherit. */
export const listContainers = (services: ReadonlyMap<string, ComposeService>): readonly ComposeContainer[] =>
  [...services.values()].flatMap((service) => [service, ...(service.pre_start ?? [])])

// ------------------------------------------------------------------------------------------ the project

export type ResourceKind = 'networks' | 'volumes' | 'secrets' | 'configs'

const NAME_KEYS = { name: text, external: either('true or a map with a name', bool, object({ name: text })) }

/** The keys that give a network, volume, secret or config its name in the cluster. */
export interface ResourceNaming {
  readonly name?: string | undefined
  readonly external?: boolean | undefined
}

/** Converts the old form `external: { name: x }` to `external: true` with `name: x`. */
function toDeclaration<T extends ParsedKeys<typeof NAME_KEYS>>(
  written: T,
): Omit<T, keyof ResourceNaming> & ResourceNaming {
  const { name, external, ...rest } = written
  if (typeof external === 'object') return { ...rest, name: external.name ?? name, external: true }
  return { ...rest, name, external }
}

const DECLARATION_KEYS = { ...NAME_KEYS, driver: text, driver_opts: options, labels }

const ipam = object({
  driver: text,
  config: list(object({ subnet: text, ip_range: text, gateway: text, aux_addresses: readBy(map(text), parseLabels) })),
  options,
})
const network = normalised(
  object({ ...DECLARATION_KEYS, ipam, internal: bool, attachable: bool, enable_ipv4: bool, enable_ipv6: bool }),
  toDeclaration,
)
export type ComposeNetwork = Parsed<typeof network>

const volume = normalised(object(DECLARATION_KEYS), toDeclaration)
export type ComposeVolume = Parsed<typeof volume>

const payload = normalised(
  object({ ...DECLARATION_KEYS, file: text, content: text, environment: text, template_driver: text }),
  toDeclaration,
)
/** A secret or a config. */
export type ComposePayload = Parsed<typeof payload>

export const FILE_KEYS = {
  version: scalar,
  name: text,
  // An entry may be empty, because another file has its keys.
  services: map(emptyOr(object(SERVICE_KEYS))),
  jobs: map(emptyOr(object({ ...WORKLOAD_KEYS, triggers }))),
  networks: map(emptyOr(network)),
  volumes: map(emptyOr(volume)),
  secrets: map(emptyOr(payload)),
  configs: map(emptyOr(payload)),
  include: list(
    either(
      'a file or a map in the long syntax',
      text,
      object({ path: strings, project_directory: text, env_file: strings }),
    ),
  ),
  models: any,
}

/**
 * Checks a parsed compose file.
 *
 * @param where returns the file and line of a path
 * @throws invalid-argument `compose-file` that names the file, the line, the key and what is allowed
 */
export function checkShape(value: unknown, where: (path: Path) => string): void {
  const found = findProblem(value, object(FILE_KEYS), [])
  if (found !== undefined) throw invalidArgument('compose-file', `${where(found.path)}: ${found.message}`)
}

/** The objects of the merged Compose files, each by its key in the file. */
export interface ComposeProject {
  readonly name: string | undefined
  /** Includes the services whose profiles are not active. */
  readonly services: ReadonlyMap<string, ComposeService>
  readonly networks: ReadonlyMap<string, ComposeNetwork>
  readonly volumes: ReadonlyMap<string, ComposeVolume>
  readonly secrets: ReadonlyMap<string, ComposePayload>
  readonly configs: ReadonlyMap<string, ComposePayload>
}

/**
 * Parses merged files, each of which has passed `checkShape`.
 *
 * @throws invalid-argument `compose-file` with the fact `place`, for a malformed value
 */
export function parseProject(merged: Tree): ComposeProject {
  checkPortRanges(merged)
  const none = new Map<string, never>()
  const {
    name,
    services = none,
    networks = none,
    volumes = none,
    secrets = none,
    configs = none,
  } = object({ ...FILE_KEYS, services: map(serviceOrJob) }).read(merged, '')
  return { name, services, networks, volumes, secrets, configs }
}

function checkPortRanges(merged: Tree): void {
  const limit = createPortLimit()
  for (const entry of Object.values(tree(merged['services'])).flatMap((service) => listed(tree(service)['ports']))) {
    const ranges = String(tree(entry)['published'] ?? entry).matchAll(/\b(\d{1,5})-(\d{1,5})\b/g)
    limit.spend(ranges.reduce((most, [, first, last]) => Math.max(most, Number(last) - Number(first) + 1), 0))
  }
}

const serviceTemplates = object({
  environment: variables,
  command,
  entrypoint: command,
  healthcheck: object({ test: healthTest }),
})
export type TemplatedService = Parsed<typeof serviceTemplates>

const templates = object({ services: map(serviceTemplates), secrets: map(payload), configs: map(payload) })
export type TemplatedProject = Parsed<typeof templates>

/** Parses only the keys whose variables the cluster can expand itself. These may still contain `${NAME}`. */
export const parseTemplates = (merged: Tree): TemplatedProject => templates.read(merged, '')
