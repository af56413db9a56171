/** Converts a task to a request to the container engine. Pure. */
import {
  MountType,
  PortProtocol,
  PublishMode,
  TaskSpec,
  type ContainerSpec,
  type GenericResource,
  type Network,
  type PortConfig,
  type Task,
  type Volume,
} from '../../../proto/gen/objects.ts'
import { requestsAmong } from '../../shared/base/device-requests.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { CONFINED_LABEL } from '../../shared/base/stack-labels.ts'
import type { ContainerCreateRequest, EndpointSettings, HostConfig, Sent } from '../../shared/api-types/containers.ts'
import type { ExpectedMemory } from '../../shared/memory/index.ts'
import { SHARED_LABEL } from '../../shared/service-spec/databases.ts'
import { containerSettings } from '../../shared/service-spec/index.ts'
import { isPredefined } from '../network/cluster-state.ts'
import {
  containerName,
  createExpand,
  expandTemplate,
  templateContext,
  type TaskNode,
} from '../../shared/service-spec/templates.ts'
import { imagesOfMount } from '../../shared/service-spec/mounts.ts'

/** @throws invalid-argument `no-container` */
export function containerSpec(task: Task): ContainerSpec {
  if (task.spec?.runtime?.$case !== 'container')
    throw invalidArgument('no-container', `task ${task.id} has no container`)
  return task.spec.runtime.value
}

/**
 * Returns the task's image, and the images that it mounts.
 * @throws invalid-argument `no-container`
 */
export function imagesOf(task: Task): readonly string[] {
  const { image, mounts } = containerSpec(task)
  return [image, ...mounts.flatMap(imagesOfMount)]
}

/** Returns the stack in whose user namespace the task runs, and everything else that runs its image. */
export function userNamespaceOf({ containment }: Task): string | undefined {
  return containment?.ownIds ? containment.stack : undefined
}

/** Returns `TaskExtras.confinement`. */
export function toConfinement({ isPreview, containment }: Task): 'stack' | 'preview' | undefined {
  return isPreview ? 'preview' : containment && 'stack'
}

/** Returns `TaskExtras.memory`. */
export function toExpectedMemory({
  expectedMemoryBytes = 0,
  predecessor,
  volumeIds,
  jobIteration,
}: Task): ExpectedMemory {
  const bringsBaseline = volumeIds.length > 0 && jobIteration === undefined
  return {
    expectedBytes: Math.max(expectedMemoryBytes, predecessor?.usedBytes ?? 0),
    normalBytes: bringsBaseline ? expectedMemoryBytes : 0,
  }
}

export const isOfDeployer = (task: Task): boolean => CONFINED_LABEL in (task.serviceAnnotations?.labels ?? {})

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

/**
 * Returns what the fields of the spec set (see `src/shared/service-spec`), and what the cluster has assigned to the
 * task.
 */
export function containerRequest(task: Task, node: TaskNode, networks: TaskNetworks): ContainerCreateRequest {
  const context = templateContext(task, node)
  const settings = containerSettings(task.spec ?? TaskSpec.create(), createExpand(context))
  const logDriver = task.logDriver ?? task.spec?.logDriver
  const ports = hostPorts(task)
  // A server on earlier data must reach neither the live services nor its WAL archive.
  const isOffline = task.oneOff?.earlier !== undefined
  return {
    ...settings,
    ...(task.oneOff && { StdinOnce: true }),
    Env: [...(settings.Env ?? []), ...genericResourceEnvironment(task.assignedGenericResources)],
    Labels: { ...settings.Labels, ...systemLabels(task) },
    ExposedPorts: Object.fromEntries(ports.map((port) => [portKey(port), {}])),
    HostConfig: {
      ...settings.HostConfig,
      ...deviceRequests(task),
      ...(logDriver === undefined ? {} : { LogConfig: { Type: logDriver.name, Config: logDriver.options } }),
      NetworkMode: isOffline ? 'none' : networkMode(task, networks),
      PortBindings: portBindings(ports),
      RestartPolicy: { Name: 'no', MaximumRetryCount: 0 },
    },
    NetworkingConfig: { EndpointsConfig: isOffline ? {} : endpoints(task, networks) },
  }
}

/**
 * Leaves out the driver of volumes whose driver or options may have been changed since they were created. The service
 * still names the old ones. For other volumes, the engine reports a difference to the user.
 */
export function withStoredDrivers(request: ContainerCreateRequest, volumes: readonly Volume[]): ContainerCreateRequest {
  const changed = volumes.filter(({ driver, epoch }) => driver?.name !== 'local' || epoch > 0).map(({ name }) => name)
  if (changed.length === 0) return request
  const Mounts = (request.HostConfig?.Mounts ?? []).map((mount) => {
    const { DriverConfig: _, ...VolumeOptions } = mount.VolumeOptions ?? {}
    return mount.Type === 'volume' && changed.includes(mount.Source ?? '') ? { ...mount, VolumeOptions } : mount
  })
  return { ...request, HostConfig: { ...request.HostConfig, Mounts } }
}

/**
 * Returns the task with the names of its volumes in place of templates, which may mean other names on a renamed node.
 *
 * @throws invalid-argument `no-container` if the task has no container spec
 */
export function withStoredNames(task: Task, node: TaskNode, volumes: readonly Volume[]): Task {
  const spec = containerSpec(task)
  const mounts = spec.mounts.map((mount) => {
    const nameFor = ({ nodeId, hostname }: Pick<Volume, 'nodeId' | 'hostname'>): string =>
      expandTemplate(mount.source, templateContext({ ...task, nodeId }, { ...node, id: nodeId, hostname }))
    const own = volumes.find((volume) => [volume, volume.namedFor ?? volume].map(nameFor).includes(volume.name))
    return mount.type === MountType.VOLUME && own ? { ...mount, source: own.name } : mount
  })
  return { ...task, spec: task.spec && { ...task.spec, runtime: { $case: 'container', value: { ...spec, mounts } } } }
}

function systemLabels(task: Task): Record<string, string> {
  return {
    ...(task.serviceAnnotations?.labels[SHARED_LABEL] === 'true' && { [SHARED_LABEL]: 'true' }),
    'com.docker.swarm.task': '',
    'com.docker.swarm.task.id': task.id,
    'com.docker.swarm.task.name': containerName(task),
    'com.docker.swarm.node.id': task.nodeId,
    'com.docker.swarm.service.id': task.serviceId,
    // The name of a service must not lead to a one-off task.
    'com.docker.swarm.service.name': task.oneOff ? '' : (task.serviceAnnotations?.name ?? ''),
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

function portBindings(ports: readonly PortConfig[]): Record<string, { HostIp: string; HostPort: string }[]> {
  const bindings: Record<string, { HostIp: string; HostPort: string }[]> = {}
  for (const port of ports) {
    const list = (bindings[portKey(port)] ??= [])
    list.push({ HostIp: port.hostAddress ?? '', HostPort: port.publishedPort === 0 ? '' : String(port.publishedPort) })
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

const DEFAULT_GRACE_NS = 10e9

/** Returns the time between a task's stop signal and SIGKILL. */
export const stopGraceMs = (task: Task): number => (containerSpec(task).stopGracePeriodNs ?? DEFAULT_GRACE_NS) / 1e6

/** Returns the time between the stop signal and SIGKILL. */
export const findStopSeconds = (task: Task): number =>
  task.stop?.timeoutSeconds ?? task.stopTimeoutSeconds ?? Math.ceil(stopGraceMs(task) / 1_000)
