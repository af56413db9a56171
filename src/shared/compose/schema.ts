/**
 * Checks the keys and types of a compose file, as far as stacks and the client use them.
 *
 * This is a small table instead of a JSON schema, so that an error fits in one line and names the place.
 */
import { closest, distance } from 'fastest-levenshtein'
import { invalidArgument } from '../base/errors.ts'
import { formatPlace, type Path } from './interpolate.ts'

export type ComposeShape =
  | { readonly is: 'text' | 'number' | 'bool' | 'scalar' | 'nothing' | 'any' }
  | { readonly is: 'list'; readonly of: ComposeShape }
  | { readonly is: 'map'; readonly of: ComposeShape }
  | { readonly is: 'object'; readonly keys: Readonly<Record<string, ComposeShape>> }
  | { readonly is: 'either'; readonly of: readonly ComposeShape[]; readonly description: string }

const text: ComposeShape = { is: 'text' }
const number: ComposeShape = { is: 'number' }
const bool: ComposeShape = { is: 'bool' }
const scalar: ComposeShape = { is: 'scalar' }
const nothing: ComposeShape = { is: 'nothing' }
const any: ComposeShape = { is: 'any' }
const list = (of: ComposeShape): ComposeShape => ({ is: 'list', of })
const map = (of: ComposeShape): ComposeShape => ({ is: 'map', of })
const object = (keys: Readonly<Record<string, ComposeShape>>): ComposeShape => ({ is: 'object', keys })
const either = (description: string, ...of: ComposeShape[]): ComposeShape => ({ is: 'either', of, description })

const strings = either('a string or a list of strings', text, list(scalar))
const listOrMap = either('a map or a list', map(scalar), list(scalar))
const size = either('a number or a size such as 64m', number, text)
const duration = either('a duration with a unit, such as 10s or 1m30s', text)
const externalShape = either('true or a map with a name', bool, object({ name: text }))

const deviceRequests = list(
  object({ driver: text, count: scalar, device_ids: list(scalar), capabilities: list(text), options: listOrMap }),
)
const resource = object({
  cpus: scalar,
  memory: size,
  pids: number,
  devices: deviceRequests,
  generic_resources: list(object({ discrete_resource_spec: object({ kind: text, value: scalar }) })),
})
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
  labels: listOrMap,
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

const port = either(
  'a port or a map in the long syntax',
  scalar,
  object({
    name: text,
    mode: text,
    target: number,
    published: scalar,
    protocol: text,
    host_ip: text,
    app_protocol: text,
  }),
)
const fileReference = either(
  'a name or a map in the long syntax',
  text,
  object({ source: text, target: text, uid: scalar, gid: scalar, mode: scalar }),
)
const volume = either(
  'a volume or a map in the long syntax',
  text,
  object({
    type: text,
    source: text,
    target: text,
    read_only: bool,
    consistency: text,
    bind: object({ propagation: text, create_host_path: bool, selinux: text, recursive: text }),
    volume: object({ nocopy: bool, subpath: text, labels: listOrMap }),
    tmpfs: object({ size, mode: number }),
    image: object({ subpath: text }),
    cluster: any,
  }),
)
const serviceNetworks = either(
  'a list of names or a map',
  list(text),
  map(
    either(
      'nothing or a map',
      nothing,
      object({
        aliases: list(text),
        ipv4_address: text,
        ipv6_address: text,
        priority: number,
        driver_opts: map(scalar),
        mac_address: text,
        interface_name: text,
        gw_priority: number,
        link_local_ips: list(text),
      }),
    ),
  ),
)
const dependsOn = either(
  'a list of names or a map',
  list(text),
  map(object({ condition: text, restart: bool, required: bool })),
)

const hosts = either('a map or a list', map(strings), list(text))
const ulimits = map(either('a number or soft and hard', number, object({ soft: number, hard: number })))
const command = either('a string, a list or null', text, list(scalar))
const hook = { command, user: scalar, privileged: bool, working_dir: text, environment: listOrMap }

export const BUILD_KEYS: Readonly<Record<string, ComposeShape>> = {
  context: text,
  dockerfile: text,
  dockerfile_inline: text,
  args: listOrMap,
  target: text,
  labels: listOrMap,
  secrets: list(fileReference),
  no_cache: bool,
  pull: bool,
  platforms: list(text),
  additional_contexts: listOrMap,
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
  ssh: listOrMap,
  tags: list(text),
  ulimits,
}

export const SERVICE_KEYS: Readonly<Record<string, ComposeShape>> = {
  image: text,
  command,
  entrypoint: command,
  environment: listOrMap,
  env_file: either(
    'a file or a list',
    text,
    list(either('a file or a map', text, object({ path: text, required: bool, format: text }))),
  ),
  ports: list(port),
  expose: list(scalar),
  volumes: list(volume),
  networks: serviceNetworks,
  labels: listOrMap,
  deploy,
  healthcheck: object({
    test: either('a string or a list', text, list(text)),
    interval: duration,
    timeout: duration,
    retries: number,
    start_period: duration,
    start_interval: duration,
    disable: bool,
  }),
  secrets: list(fileReference),
  configs: list(fileReference),
  hostname: text,
  domainname: text,
  user: scalar,
  working_dir: text,
  tty: bool,
  stdin_open: bool,
  read_only: bool,
  init: bool,
  stop_signal: text,
  stop_grace_period: duration,
  sysctls: listOrMap,
  ulimits,
  cap_add: list(text),
  cap_drop: list(text),
  dns: strings,
  dns_search: strings,
  dns_opt: list(text),
  extra_hosts: hosts,
  logging: object({ driver: text, options: map(scalar) }),
  tmpfs: strings,
  isolation: text,
  group_add: list(scalar),
  oom_score_adj: number,
  depends_on: dependsOn,
  restart: text,
  container_name: text,
  build: either('a directory or a map', text, object(BUILD_KEYS)),
  profiles: list(text),
  devices: list(
    either('a device or a map in the long syntax', text, object({ source: text, target: text, permissions: text })),
  ),
  privileged: bool,
  shm_size: size,
  pid: text,
  ipc: text,
  security_opt: list(text),
  cgroup_parent: text,
  cgroup: text,
  cgroupns_mode: text,
  links: list(text),
  external_links: list(text),
  network_mode: text,
  userns_mode: text,
  uts: text,
  mac_address: text,
  platform: text,
  pull_policy: text,
  pull_refresh_after: text,
  scale: number,
  runtime: text,
  extends: either('a service name or a map with file and service', text, object({ file: text, service: text })),
  cpus: scalar,
  cpu_shares: scalar,
  cpu_quota: scalar,
  cpu_period: scalar,
  cpuset: text,
  mem_limit: size,
  mem_reservation: size,
  memswap_limit: size,
  mem_swappiness: number,
  pids_limit: number,
  oom_kill_disable: bool,
  blkio_config: any,
  device_cgroup_rules: list(text),
  storage_opt: map(scalar),
  annotations: listOrMap,
  attach: bool,
  credential_spec: object({ config: text, file: text, registry: text }),
  develop: any,
  gpus: either('"all" or a list', text, deviceRequests),
  label_file: strings,
  pre_start: list(object({ ...hook, image: text, per_replica: bool })),
  post_start: list(object(hook)),
  pre_stop: list(object(hook)),
  provider: any,
  volumes_from: list(text),
  volume_driver: text,
  cpu_count: number,
  cpu_percent: number,
  cpu_rt_period: scalar,
  cpu_rt_runtime: scalar,
  models: any,
  use_api_socket: bool,
}

const ipam = object({
  driver: text,
  config: list(object({ subnet: text, ip_range: text, gateway: text, aux_addresses: map(text) })),
  options: map(scalar),
})
const network = object({
  name: text,
  driver: text,
  driver_opts: map(scalar),
  ipam,
  external: externalShape,
  internal: bool,
  attachable: bool,
  labels: listOrMap,
  enable_ipv4: bool,
  enable_ipv6: bool,
})
const fileObject = object({
  name: text,
  file: text,
  content: text,
  environment: text,
  external: externalShape,
  labels: listOrMap,
  driver: text,
  driver_opts: map(scalar),
  template_driver: text,
})

export const FILE_KEYS: Readonly<Record<string, ComposeShape>> = {
  version: scalar,
  name: text,
  services: map(object(SERVICE_KEYS)),
  networks: map(either('nothing or a map', nothing, network)),
  volumes: map(
    either(
      'nothing or a map',
      nothing,
      object({ name: text, driver: text, driver_opts: map(scalar), external: externalShape, labels: listOrMap }),
    ),
  ),
  secrets: map(fileObject),
  configs: map(fileObject),
  include: list(
    either(
      'a file or a map in the long syntax',
      text,
      object({ path: strings, project_directory: text, env_file: strings }),
    ),
  ),
  models: any,
}

interface Problem {
  readonly path: Path
  readonly message: string
}

/** Returns what is wrong with a value, or undefined when it is valid. */
function problem(value: unknown, shape: ComposeShape, path: Path): Problem | undefined {
  const must = (what: string): Problem => ({ path, message: `${formatPlace(path)} must be ${what}` })
  switch (shape.is) {
    case 'any':
      return undefined
    case 'nothing':
      return value === null ? undefined : must('empty')
    case 'text':
      return typeof value === 'string' || value === null ? undefined : must('a string')
    case 'scalar':
      return value === null || ['string', 'number', 'boolean'].includes(typeof value)
        ? undefined
        : must('a string, number or boolean')
    case 'bool':
      return typeof value === 'boolean' || (typeof value === 'string' && /^(true|false|yes|no|on|off)$/i.test(value))
        ? undefined
        : must('true or false')
    case 'number':
      return typeof value === 'number' || (typeof value === 'string' && value !== '' && !Number.isNaN(Number(value)))
        ? undefined
        : must('a number')
    case 'list':
      if (!Array.isArray(value)) return must('a list')
      return firstOf(value.map((each, index) => problem(each, shape.of, [...path, index])))
    case 'map':
      if (!isRecord(value)) return must('a map')
      return firstOf(
        Object.entries(value)
          .filter(([key]) => !key.startsWith('x-'))
          .map(([key, each]) => problem(each, shape.of, [...path, key])),
      )
    case 'object':
      return objectProblem(value, shape.keys, path)
    case 'either': {
      const problems = shape.of.map((each) => problem(value, each, path))
      if (problems.includes(undefined)) return undefined
      // For a map, report the error inside it. That says more than "must be a string or a map".
      const index = shape.of.findIndex(
        (each) =>
          (isRecord(value) && (each.is === 'object' || each.is === 'map')) ||
          (Array.isArray(value) && each.is === 'list'),
      )
      return index < 0 ? must(shape.description) : problems[index]
    }
  }
}

/** A service has a hundred keys, among which nobody finds the one that was meant. */
function suggestKeys(key: string, allowed: readonly string[]): string {
  const meant = closest(key, allowed)
  return allowed.length > 20 && distance(key, meant) <= 2 ? `did you mean ${meant}?` : `allowed: ${allowed.join(', ')}`
}

function objectProblem(value: unknown, keys: Readonly<Record<string, ComposeShape>>, path: Path): Problem | undefined {
  if (!isRecord(value)) return { path, message: `${formatPlace(path)} must be a map` }
  for (const [key, each] of Object.entries(value)) {
    if (key.startsWith('x-')) continue
    const shape = Object.hasOwn(keys, key) ? keys[key] : undefined
    const inside = [...path, key]
    if (shape === undefined)
      return {
        path: inside,
        message: `${path.length === 0 ? '' : `${formatPlace(path)} `}Additional property ${key} is not allowed (${suggestKeys(key, Object.keys(keys))})`,
      }
    if (each === null) continue
    const found = problem(each, shape, inside)
    if (found !== undefined) return found
  }
  return undefined
}

const firstOf = (problems: readonly (Problem | undefined)[]): Problem | undefined =>
  problems.find((each) => each !== undefined)

export function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

/**
 * Checks a parsed compose file.
 *
 * @param where returns the file and line of a path
 * @throws invalid-argument `compose-file` that names the file, the line, the key and what is allowed
 */
export function checkShape(value: unknown, where: (path: Path) => string): void {
  const found = objectProblem(value, FILE_KEYS, [])
  if (found !== undefined) throw invalidArgument('compose-file', `${where(found.path)}: ${found.message}`)
}
