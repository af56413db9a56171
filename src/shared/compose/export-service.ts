/** Converts a ServiceSpec of the Engine API to the keys of a Compose file: the reverse of `service.ts`. */
import { formatDuration } from '../base/units.ts'
import { taggedImage } from '../syntax/image-reference.ts'
import { listed, parsePairs } from './merge.ts'
import { IMAGE_LABEL, NAMESPACE_LABEL } from './names.ts'
import { routingOf } from './routes.ts'
import { isRecord } from './shapes.ts'
import { escapeTemplate } from './variables/expand.ts'
import { SERVICE_LABEL } from './unsupported.ts'
import { parseLabels, parseList, parseText, tree, type Tree } from './values.ts'

/** Each function declares an object at the top of the file, and returns its key there. */
export interface ExportDeclarations {
  network(name: string): string
  /** @param options the `VolumeOptions` of a mount */
  volume(name: string, options: Tree): string
  file(kind: 'secrets' | 'configs', name: string): string
}

/** Removes the keys without a value, and those with an empty list or map. Returns undefined if none is left. */
export function compact(entries: Tree): Tree | undefined {
  const isEmpty = (value: unknown): boolean =>
    value === undefined || value === null || (typeof value === 'object' && Object.keys(value).length === 0)
  const kept = Object.entries(entries).filter(([, value]) => !isEmpty(value))
  return kept.length === 0 ? undefined : Object.fromEntries(kept)
}

/** The file's labels do not have those that the converter adds. */
export const ownLabels = (labels: unknown): Tree =>
  Object.fromEntries(Object.entries(tree(labels)).filter(([key]) => key !== NAMESPACE_LABEL && key !== IMAGE_LABEL))

const trees = (value: unknown): readonly Tree[] => listed(value).map(tree)
const duration = (ns: unknown): string | undefined => (typeof ns === 'number' ? formatDuration(ns) : undefined)
const cpus = (nanoCpus: unknown): string | undefined => (nanoCpus ? String(Number(nanoCpus) / 1e9) : undefined)
const size = (bytes: unknown): unknown => (Number(bytes) % 2 ** 20 === 0 ? `${Number(bytes) / 2 ** 20}M` : bytes)
const unless = (usual: unknown, value: unknown): unknown => (value === usual ? undefined : value)

/** @param name of the service in the file. Its networks are given by their names */
export function toComposeService(name: string, spec: Tree, declare: ExportDeclarations): Tree {
  const task = tree(spec['TaskTemplate'])
  const container = tree(task['ContainerSpec'])
  const image = String(container['Image'])
  const written = parseLabels(spec['Labels'])[IMAGE_LABEL]
  return {
    image: written !== undefined && taggedImage(written) === image ? written : image,
    ...toProcess(container, spec['Labels']),
    ...compact({
      ports: trees(tree(spec['EndpointSpec'])['Ports']).map(toPort),
      networks: toNetworks(name, trees(task['Networks']), declare),
      volumes: trees(container['Mounts']).map((mount) => toMount(mount, declare)),
      secrets: trees(container['Secrets']).map((each) => toReference('secrets', each, declare)),
      configs: trees(container['Configs']).map((each) => toReference('configs', each, declare)),
      healthcheck: toHealthCheck(tree(container['Healthcheck'])),
      logging: compact({ driver: tree(task['LogDriver'])['Name'], options: tree(task['LogDriver'])['Options'] }),
      deploy: toDeploy(spec, task),
    }),
  }
}

function toProcess(container: Tree, serviceLabels: unknown): Tree | undefined {
  const dns = tree(container['DNSConfig'])
  // Under `labels`, these would be refused, or be copied to the service.
  const routing = routingOf(serviceLabels).length > 0 ? [] : routingOf(container['Labels']).map(([key]) => key)
  const labels = Object.entries(ownLabels(container['Labels'])).filter(
    ([key]) => !SERVICE_LABEL.test(key) && !routing.includes(key),
  )
  const variables = Object.entries(parsePairs(container['Env']))
  return compact({
    entrypoint: container['Command'],
    command: container['Args'],
    // A deployment would take a variable without a value from the admin's shell. Here, `compact` drops it.
    environment: compact(Object.fromEntries(variables.map(([key, value]) => [key, value && unescapeTemplate(value)]))),
    labels: Object.fromEntries(labels),
    ...Object.fromEntries(Object.entries(PLAIN_KEYS).map(([key, field]) => [key, container[field]])),
    stop_grace_period: duration(container['StopGracePeriod']),
    shm_size: size(container['ShmSize']),
    dns: dns['Nameservers'],
    dns_search: dns['Search'],
    dns_opt: dns['Options'],
    extra_hosts: (parseList(container['Hosts']) ?? []).flatMap((line) => {
      const [address = '', ...names] = line.trim().split(/\s+/)
      return names.map((host) => `${host}:${address}`)
    }),
    ulimits: Object.fromEntries(
      trees(container['Ulimits']).map(({ Name, Soft, Hard }) => [String(Name), { soft: Soft, hard: Hard }]),
    ),
    devices: trees(container['Devices']).map((device) => ({
      source: device['PathOnHost'],
      target: device['PathInContainer'],
      permissions: device['CgroupPermissions'],
    })),
  })
}

/** The keys whose value is copied from a field of the container. */
const PLAIN_KEYS = {
  hostname: 'Hostname',
  working_dir: 'Dir',
  user: 'User',
  group_add: 'Groups',
  stop_signal: 'StopSignal',
  tty: 'TTY',
  stdin_open: 'OpenStdin',
  read_only: 'ReadOnly',
  init: 'Init',
  sysctls: 'Sysctls',
  cap_add: 'CapabilityAdd',
  cap_drop: 'CapabilityDrop',
  oom_score_adj: 'OomScoreAdj',
  privileged: 'Privileged',
  pid: 'PidMode',
  ipc: 'IpcMode',
  userns_mode: 'UsernsMode',
  security_opt: 'SecurityOpt',
}

function unescapeTemplate(value: string): string {
  const plain = value.replaceAll(/\{\{"(\{\{+)"\}\}/g, '$1')
  return escapeTemplate(plain) === value ? plain : value
}

function toPort({ Name, TargetPort, PublishedPort, Protocol, PublishMode, HostIP }: Tree): unknown {
  const protocol = unless('tcp', Protocol)
  const more = compact({ name: Name, mode: unless('ingress', PublishMode), host_ip: HostIP })
  if (more !== undefined || !PublishedPort)
    return compact({ target: TargetPort, published: PublishedPort, protocol, ...more })
  return `${Number(PublishedPort)}:${Number(TargetPort)}${protocol === undefined ? '' : `/${String(Protocol)}`}`
}

function toNetworks(name: string, attachments: readonly Tree[], declare: ExportDeclarations): unknown {
  // Without any network, the service would get the stack's default one.
  const entries = (attachments.length === 0 ? [{ Target: 'none' }] : attachments).map(
    ({ Target, Aliases, DriverOpts }: Tree) => {
      const aliases = (parseList(Aliases) ?? []).filter((alias) => alias !== name)
      return [declare.network(String(Target)), compact({ aliases, driver_opts: DriverOpts }) ?? null] as const
    },
  )
  if (entries.some(([, settings]) => settings !== null)) return Object.fromEntries(entries)
  const keys = entries.map(([key]) => key)
  return keys.join() === 'default' ? undefined : keys
}

function toMount(mount: Tree, declare: ExportDeclarations): unknown {
  const { Type: type, Source, Target: target, ReadOnly, Consistency } = mount
  const bind = tree(mount['BindOptions'])
  const volume = tree(mount['VolumeOptions'])
  const tmpfs = tree(mount['TmpfsOptions'])
  const source = type === 'volume' && Source ? declare.volume(String(Source), volume) : parseText(Source)
  const recursive = Object.entries(RECURSIVE).find(([, field]) => bind[field] === true)?.[0]
  const options = compact(
    tree(
      {
        bind: { propagation: bind['Propagation'], create_host_path: bind['CreateMountpoint'], recursive },
        volume: { nocopy: volume['NoCopy'], subpath: volume['Subpath'] },
        tmpfs: { size: size(tmpfs['SizeBytes']), mode: tmpfs['Mode'] },
        image: { subpath: tree(mount['ImageOptions'])['Subpath'] },
      }[String(type)],
    ),
  )
  const short = `${source ?? ''}:${String(target)}`
  if ((type === 'bind' || type === 'volume') && !options && !Consistency && /^[/\w][^:]*:[^:]+$/.test(short))
    return ReadOnly === true ? `${short}:ro` : short
  return compact({ type, source, target, read_only: ReadOnly, consistency: Consistency, [String(type)]: options })
}

const RECURSIVE = { disabled: 'NonRecursive', writable: 'ReadOnlyNonRecursive', readonly: 'ReadOnlyForceRecursive' }

function toReference(kind: 'secrets' | 'configs', reference: Tree, declare: ExportDeclarations): unknown {
  const source = declare.file(kind, String(reference['SecretName'] ?? reference['ConfigName']))
  const { Name, UID, GID, Mode } = tree(reference['File'])
  const settings = compact({
    target: unless(source, Name),
    uid: unless('0', UID),
    gid: unless('0', GID),
    mode: unless(0o444, Mode),
  })
  return settings ? { source, ...settings } : source
}

function toHealthCheck({ Test, Interval, Timeout, StartPeriod, StartInterval, Retries }: Tree): Tree | undefined {
  return compact({
    test: Test,
    interval: duration(Interval),
    timeout: duration(Timeout),
    start_period: duration(StartPeriod),
    start_interval: duration(StartInterval),
    retries: Retries,
  })
}

const MODES = { Replicated: undefined, Global: 'global', ReplicatedJob: 'replicated-job', GlobalJob: 'global-job' }

function toDeploy(spec: Tree, task: Tree): Tree | undefined {
  const mode = tree(spec['Mode'])
  const placement = tree(task['Placement'])
  const restart = tree(task['RestartPolicy'])
  const { Limits, Reservations } = tree(task['Resources'])
  return compact({
    mode: Object.entries(MODES).find(([field]) => field in mode)?.[1],
    replicas: unless(1, tree(mode['Replicated'])['Replicas']) ?? tree(mode['ReplicatedJob'])['TotalCompletions'],
    endpoint_mode: unless('vip', tree(spec['EndpointSpec'])['Mode']),
    labels: ownLabels(spec['Labels']),
    placement: compact({
      constraints: placement['Constraints'],
      preferences: trees(placement['Preferences']).map(({ Spread }) => ({ spread: tree(Spread)['SpreadDescriptor'] })),
      max_replicas_per_node: placement['MaxReplicas'],
    }),
    resources: compact({ limits: toResources(tree(Limits)), reservations: toResources(tree(Reservations)) }),
    restart_policy: compact({
      condition: restart['Condition'],
      delay: duration(restart['Delay']),
      max_attempts: unless(0, restart['MaxAttempts']),
      window: duration(restart['Window']),
    }),
    update_config: toUpdate(spec['UpdateConfig']),
    rollback_config: toUpdate(spec['RollbackConfig']),
  })
}

function toResources({ NanoCPUs, MemoryBytes, Pids, GenericResources, Devices }: Tree): Tree | undefined {
  return compact({
    cpus: cpus(NanoCPUs),
    memory: size(MemoryBytes),
    pids: Pids,
    generic_resources: trees(GenericResources)
      .map(({ DiscreteResourceSpec }) => tree(DiscreteResourceSpec))
      .map(({ Kind, Value }) => ({ discrete_resource_spec: { kind: Kind, value: Value } })),
    devices: trees(Devices).map(({ Driver, Count, DeviceIDs, Capabilities }) =>
      compact({ driver: Driver, count: Count, device_ids: DeviceIDs, capabilities: listed(Capabilities).flat() }),
    ),
  })
}

function toUpdate(config: unknown): Tree | undefined {
  if (!isRecord(config)) return undefined
  return compact({
    parallelism: config['Parallelism'],
    delay: duration(config['Delay']),
    // Written out, this default would keep a failed release from rolling back.
    failure_action: unless('pause', config['FailureAction']),
    monitor: duration(config['Monitor']),
    max_failure_ratio: unless(0, config['MaxFailureRatio']),
    order: config['Order'],
  })
}
