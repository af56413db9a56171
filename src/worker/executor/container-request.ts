/** Converts a task to a request to the container engine. Pure. */
import {
  MountType,
  PortProtocol,
  PublishMode,
  type ContainerSpec,
  type GenericResource,
  type HealthCheck,
  type Mount as TaskMount,
  type Network,
  type PortConfig,
  type Privileges,
  type Task,
} from '../../../proto/gen/objects.ts'
import { requestsAmong } from '../../base/device-requests.ts'
import { invalidArgument } from '../../base/errors.ts'
import type {
  ContainerCreateRequest,
  EndpointSettings,
  HealthConfig,
  HostConfig,
  Mount,
  MountType as EngineMountType,
  Sent,
} from '../../engine-api/containers.ts'
import { isPredefined } from '../network/cluster-state.ts'
import { expandTemplate, type TemplateContext } from './templates.ts'

export interface TaskNode {
  readonly id: string
  readonly hostname: string
  readonly os: string
  readonly architecture: string
}

/** Returns `web.1.<task id>`, or `web.<node id>.<task id>` for a global service. */
export function containerName(task: Task): string {
  if (task.annotations !== undefined && task.annotations.name !== '') return task.annotations.name
  return `${task.serviceAnnotations?.name ?? ''}.${task.slot > 0 ? task.slot : task.nodeId}.${task.id}`
}

export function templateContext(task: Task, node: TaskNode): TemplateContext {
  return {
    service: {
      id: task.serviceId,
      name: task.serviceAnnotations?.name ?? '',
      labels: task.serviceAnnotations?.labels ?? {},
    },
    node,
    task: { id: task.id, name: containerName(task), slot: task.slot > 0 ? String(task.slot) : task.nodeId },
  }
}

export function containerSpec(task: Task): ContainerSpec {
  if (task.spec?.runtime?.$case !== 'container')
    throw invalidArgument('no-container', `task ${task.id} has no container`)
  return task.spec.runtime.value
}

/** Returns the task's image, and the images that it mounts. */
export function imagesOf(task: Task): readonly string[] {
  const { image, mounts } = containerSpec(task)
  return [image, ...mounts.filter(({ type }) => type === MountType.IMAGE).map(({ source }) => source)]
}

/** Returns the environment with expanded templates, and the generic resources assigned to the task. */
export function taskEnvironment(task: Task, context: TemplateContext): readonly string[] {
  return [
    ...containerSpec(task).env.map((line) => expandTemplate(line, context)),
    ...genericResourceEnvironment(task.assignedGenericResources),
  ]
}

function genericResourceEnvironment(resources: readonly GenericResource[]): readonly string[] {
  return [...Map.groupBy(resources, (resource) => resource.kind)].map(([kind, group]) => {
    const values = group.map((resource) => resource.named ?? String(resource.discrete ?? 0))
    return `DOCKER_RESOURCE_${kind.toUpperCase()}=${values.join(',')}`
  })
}

/** Looks up the networks that are assigned to this node. */
export interface TaskNetworks {
  get(networkId: string): Network | undefined
}

export function containerRequest(task: Task, node: TaskNode, networks: TaskNetworks): ContainerCreateRequest {
  const spec = containerSpec(task)
  const context = templateContext(task, node)
  const ports = hostPorts(task)
  return {
    Image: spec.image,
    Hostname: expandTemplate(spec.hostname, context),
    User: spec.user,
    Env: taskEnvironment(task, context),
    ...(spec.command.length === 0 ? {} : { Entrypoint: spec.command }),
    ...(spec.args.length === 0 ? {} : { Cmd: spec.args }),
    WorkingDir: spec.dir,
    Tty: spec.tty,
    OpenStdin: spec.openStdin,
    Labels: { ...spec.labels, ...systemLabels(task) },
    ...(spec.stopSignal === '' ? {} : { StopSignal: spec.stopSignal }),
    ...(spec.stopGracePeriodNs === undefined ? {} : { StopTimeout: Math.ceil(spec.stopGracePeriodNs / 1e9) }),
    ...(spec.healthCheck === undefined ? {} : { Healthcheck: healthConfig(spec.healthCheck) }),
    ExposedPorts: Object.fromEntries(ports.map((port) => [portKey(port), {}])),
    HostConfig: hostConfig(task, spec, context, networks),
    NetworkingConfig: { EndpointsConfig: endpoints(task, networks) },
  }
}

function systemLabels(task: Task): Record<string, string> {
  return {
    'com.docker.swarm.task': '',
    'com.docker.swarm.task.id': task.id,
    'com.docker.swarm.task.name': containerName(task),
    'com.docker.swarm.node.id': task.nodeId,
    'com.docker.swarm.service.id': task.serviceId,
    'com.docker.swarm.service.name': task.serviceAnnotations?.name ?? '',
  }
}

function healthConfig(check: HealthCheck): HealthConfig {
  return {
    Test: check.test,
    // Zero means the value of the image.
    ...(check.intervalNs === 0 ? {} : { Interval: check.intervalNs }),
    ...(check.timeoutNs === 0 ? {} : { Timeout: check.timeoutNs }),
    ...(check.retries === 0 ? {} : { Retries: check.retries }),
    ...(check.startPeriodNs === 0 ? {} : { StartPeriod: check.startPeriodNs }),
    ...(check.startIntervalNs === 0 ? {} : { StartInterval: check.startIntervalNs }),
  }
}

/** Returns the ports that this node itself publishes, as the manager allocated them. */
export function hostPorts(task: Task): readonly PortConfig[] {
  return (task.endpoint?.ports ?? task.endpoint?.spec?.ports ?? []).filter((port) => port.mode === PublishMode.HOST)
}

const PROTOCOL_NAMES: Readonly<Record<number, string>> = {
  [PortProtocol.TCP]: 'tcp',
  [PortProtocol.UDP]: 'udp',
  [PortProtocol.SCTP]: 'sctp',
}

/** Returns a port as `80/tcp`. */
export function portKey(port: PortConfig): string {
  return `${port.targetPort}/${PROTOCOL_NAMES[port.protocol] ?? 'tcp'}`
}

function hostConfig(
  task: Task,
  spec: ContainerSpec,
  context: TemplateContext,
  networks: TaskNetworks,
): Sent<HostConfig> {
  const logDriver = task.logDriver ?? task.spec?.logDriver
  return {
    ...resourceConfig(task),
    ...(logDriver === undefined ? {} : { LogConfig: { Type: logDriver.name, Config: logDriver.options } }),
    NetworkMode: networkMode(task, networks),
    PortBindings: portBindings(hostPorts(task)),
    RestartPolicy: { Name: 'no', MaximumRetryCount: 0 },
    Mounts: spec.mounts.map((mount) => engineMount(mount, context)),
    CapAdd: spec.capabilityAdd,
    CapDrop: spec.capabilityDrop,
    Dns: spec.dns?.nameservers ?? [],
    DnsSearch: spec.dns?.search ?? [],
    DnsOptions: spec.dns?.options ?? [],
    ExtraHosts: spec.hosts.flatMap(extraHosts),
    GroupAdd: spec.groups,
    ReadonlyRootfs: spec.readOnly,
    OomScoreAdj: spec.oomScoreAdj,
    Isolation: spec.isolation,
    Sysctls: spec.sysctls,
    SecurityOpt: [...securityOptions(spec.privileges), ...spec.securityOptions],
    Privileged: spec.privileged,
    ShmSize: spec.shmSizeBytes,
    PidMode: spec.pidMode,
    IpcMode: spec.ipcMode,
    ...(spec.init === undefined ? {} : { Init: spec.init }),
  }
}

function resourceConfig(task: Task): Sent<HostConfig> {
  const spec = containerSpec(task)
  const { limits, reservations, swapBytes, memorySwappiness } = task.spec?.resources ?? {}
  const memory = limits?.memoryBytes ?? 0
  return {
    Memory: memory,
    NanoCpus: limits?.nanoCpus ?? 0,
    MemoryReservation: reservations?.memoryBytes ?? 0,
    ...((limits?.pids ?? 0) === 0 ? {} : { PidsLimit: limits?.pids ?? 0 }),
    // `MemorySwap` is the sum of memory and swap. -1 means no limit.
    ...(swapBytes === undefined ? {} : { MemorySwap: swapBytes < 0 ? -1 : memory + swapBytes }),
    ...(memorySwappiness === undefined ? {} : { MemorySwappiness: memorySwappiness }),
    Ulimits: spec.ulimits.map((limit) => ({ Name: limit.name, Soft: limit.soft, Hard: limit.hard })),
    ...deviceRequests(task),
    Devices: spec.devices.map((device) => ({
      PathOnHost: device.pathOnHost,
      PathInContainer: device.pathInContainer,
      CgroupPermissions: device.cgroupPermissions,
    })),
  }
}

/** Requests the devices that the scheduler has reserved for the task, and those that it shares with other tasks. */
function deviceRequests(task: Task): Sent<HostConfig> {
  const reserved = requestsAmong(task.assignedGenericResources.map(({ kind, named = '' }) => `${kind}=${named}`))
  const shared = (task.spec?.resources?.devices ?? []).filter(({ count }) => count <= 0)
  const requests = [...reserved, ...shared].map(({ driver, count, ids, capabilities }) => ({
    Driver: driver,
    Count: count,
    DeviceIDs: ids,
    Capabilities: [capabilities],
  }))
  return requests.length === 0 ? {} : { DeviceRequests: requests }
}

/** Converts a line of /etc/hosts: `10.0.0.1 a b` becomes `a:10.0.0.1` and `b:10.0.0.1`. */
function extraHosts(line: string): readonly string[] {
  const [address, ...names] = line.split(/\s+/).filter((part) => part !== '')
  return names.map((name) => `${name}:${address}`)
}

function securityOptions(privileges: Privileges | undefined): readonly string[] {
  if (privileges === undefined) return []
  const selinux = privileges.selinux
  return [
    ...(privileges.noNewPrivileges ? ['no-new-privileges=true'] : []),
    ...(privileges.seccompMode === 'unconfined' ? ['seccomp=unconfined'] : []),
    ...(privileges.seccompMode === 'custom'
      ? [`seccomp=${Buffer.from(privileges.seccompProfile).toString('utf8')}`]
      : []),
    ...(privileges.apparmorMode === 'disabled' ? ['apparmor=unconfined'] : []),
    ...(selinux?.disable === true ? ['label=disable'] : []),
    ...(['user', 'role', 'type', 'level'] as const).flatMap((part) =>
      selinux !== undefined && selinux[part] !== '' ? [`label=${part}:${selinux[part]}`] : [],
    ),
  ]
}

const MOUNT_TYPES: Readonly<Record<number, EngineMountType>> = {
  [MountType.BIND]: 'bind',
  [MountType.VOLUME]: 'volume',
  [MountType.TMPFS]: 'tmpfs',
  [MountType.NPIPE]: 'npipe',
  [MountType.CLUSTER]: 'cluster',
  [MountType.IMAGE]: 'image',
}

function engineMount(mount: TaskMount, context: TemplateContext): Mount {
  const expand = (text: string): string => expandTemplate(text, context)
  const expandValues = (values: Readonly<Record<string, string>>): Record<string, string> =>
    Object.fromEntries(Object.entries(values).map(([key, value]) => [key, expand(value)]))
  const { bind, volume, tmpfs } = mount
  return {
    Type: MOUNT_TYPES[mount.type] ?? 'bind',
    Source: expand(mount.source),
    Target: expand(mount.target),
    ReadOnly: mount.readOnly,
    ...(mount.consistency === '' ? {} : { Consistency: mount.consistency }),
    ...(mount.imageSubpath === undefined ? {} : { ImageOptions: { Subpath: mount.imageSubpath } }),
    ...(bind === undefined
      ? {}
      : {
          BindOptions: {
            ...(bind.propagation === '' ? {} : { Propagation: bind.propagation }),
            NonRecursive: bind.nonRecursive,
            CreateMountpoint: bind.createMountpoint,
            ReadOnlyNonRecursive: bind.readOnlyNonRecursive,
            ReadOnlyForceRecursive: bind.readOnlyForceRecursive,
          },
        }),
    ...(volume === undefined
      ? {}
      : {
          VolumeOptions: {
            NoCopy: volume.noCopy,
            Labels: expandValues(volume.labels),
            ...(volume.driverName === '' && Object.keys(volume.driverOptions).length === 0
              ? {}
              : { DriverConfig: { Name: volume.driverName, Options: expandValues(volume.driverOptions) } }),
            ...(volume.subpath === '' ? {} : { Subpath: volume.subpath }),
          },
        }),
    ...(tmpfs === undefined
      ? {}
      : {
          TmpfsOptions: {
            SizeBytes: tmpfs.sizeBytes,
            Mode: tmpfs.mode,
            ...(tmpfs.options.length === 0 ? {} : { Options: tmpfs.options.map((option) => option.split('=', 2)) }),
          },
        }),
  }
}

function portBindings(ports: readonly PortConfig[]): Record<string, { HostIp: string; HostPort: string }[]> {
  const bindings: Record<string, { HostIp: string; HostPort: string }[]> = {}
  for (const port of ports) {
    const list = (bindings[portKey(port)] ??= [])
    list.push({ HostIp: '', HostPort: port.publishedPort === 0 ? '' : String(port.publishedPort) })
  }
  return bindings
}

/** Returns the engine's name for a network: the name of a predefined network, or else the id. */
function engineNetwork(networkId: string, networks: TaskNetworks): string {
  const network = networks.get(networkId)
  return isPredefined(network) ? (network?.spec?.annotations?.name ?? networkId) : networkId
}

/**
 * Returns the network that provides the default route: the user's first network, or else the ingress network, or else
 * the default bridge.
 */
function networkMode(task: Task, networks: TaskNetworks): string {
  const ids = task.networks.map((attachment) => attachment.networkId)
  const own = ids.find((id) => networks.get(id)?.spec?.ingress !== true) ?? ids[0]
  return own === undefined ? 'default' : engineNetwork(own, networks)
}

function endpoints(task: Task, networks: TaskNetworks): Record<string, EndpointSettings> {
  return Object.fromEntries(
    task.networks.map(({ networkId, aliases, driverOptions }) => {
      const network = networks.get(networkId)
      return [
        engineNetwork(networkId, networks),
        {
          // The engine has its own id for a predefined network, which the cluster does not know.
          ...(isPredefined(network) ? {} : { NetworkID: networkId, Aliases: aliases }),
          DriverOpts: driverOptions,
          // The ingress network provides the default route only if there is no other network.
          ...(network?.spec?.ingress === true ? { GwPriority: -1 } : {}),
        },
      ]
    }),
  )
}

/** Returns the addresses that the cluster assigned, as CIDR by network id. */
export function clusterAddresses(task: Task): ReadonlyMap<string, string> {
  return new Map(
    task.networks.flatMap((attachment) => {
      const address = attachment.addresses[0]
      return address === undefined ? [] : [[attachment.networkId, address] as const]
    }),
  )
}
