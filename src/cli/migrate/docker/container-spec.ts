/**
 * Converts a container of a Compose project to the spec of a service. Pure. The container is the source, and not the
 * project's file: that may have changed since, and its variables came from somebody's shell.
 */
import type { ContainerInspect, Mount, MountPoint } from '../../../shared/api-types/containers.ts'
import type { ImageInspect } from '../../../shared/api-types/images.ts'
import type { PortConfig, ServiceSpec } from '../../../shared/api-types/swarm.ts'
import { IMAGE_LABEL, STACK_LABEL } from '../../../shared/base/stack-labels.ts'
import { compact } from '../../../shared/compose/export-service.ts'
import { isSame } from '../../../shared/compose/meanings.ts'
import { listed } from '../../../shared/compose/merge.ts'
import { shortTmpfs } from '../../../shared/compose/mounts.ts'
import { NODE_NETWORKS } from '../../../shared/compose/names.ts'
import { findPortLabel, routingOf } from '../../../shared/compose/routes.ts'
import { parseList, tree, type Tree } from '../../../shared/compose/values.ts'
import { capabilities } from '../../../shared/syntax/capabilities.ts'
import { hostEntry } from '../../../shared/syntax/entries.ts'
import { taggedImage } from '../../../shared/syntax/image-reference.ts'

interface Identity {
  readonly name: string
  readonly project: string
  readonly service: string
  readonly replicas: number
}

const DEFAULT_SHM_BYTES = 64 * 2 ** 20

export function toServiceSpec(identity: Identity, container: ContainerInspect, image: ImageInspect): ServiceSpec {
  const { Config, HostConfig: host } = container
  const stack = { [STACK_LABEL]: identity.project }
  const routing = routingOf(Config.Labels)
  const expose = Object.keys(Config.ExposedPorts ?? {})
  const port = routing.length > 0 ? findPortLabel({ expose }, `${identity.service}-${identity.project}`, routing) : []
  const { Name: policy, MaximumRetryCount: attempts } = host.RestartPolicy
  const cpus = host.NanoCpus || (host.CpuQuota > 0 ? Math.round((host.CpuQuota / (host.CpuPeriod || 1e5)) * 1e9) : 0)
  const hasOwnLog = host.LogConfig.Type !== 'json-file' || compact(tree(host.LogConfig.Config)) !== undefined
  return {
    Name: identity.name,
    Labels: { ...Object.fromEntries([...routing, ...(port ?? [])]), ...stack, [IMAGE_LABEL]: Config.Image },
    TaskTemplate:
      compact({
        ContainerSpec: compact({
          ...toProcess(container, tree(image.Config), stack),
          ...toConfinement(container, stack),
        }),
        Resources: {
          Limits: { NanoCPUs: cpus, MemoryBytes: host.Memory, Pids: Math.max(host.PidsLimit ?? 0, 0) },
          Reservations: compact({ MemoryBytes: host.MemoryReservation || undefined, Devices: host.DeviceRequests }),
        },
        RestartPolicy: policy === 'on-failure' ? { Condition: policy, MaxAttempts: attempts } : undefined,
        LogDriver: hasOwnLog ? { Name: host.LogConfig.Type, Options: host.LogConfig.Config } : undefined,
        Networks: toNetworks(identity, container),
      }) ?? {},
    Mode: { Replicated: { Replicas: identity.replicas } },
    EndpointSpec: { Ports: toPorts(container) },
  }
}

/** Leaves out what the container has from its image, so that a newer image can change it. */
function toProcess({ Id, Config }: ContainerInspect, image: Tree, stack: Tree): Tree {
  const own = (field: keyof typeof Config): unknown =>
    isSame(Config[field] ?? '', image[field] ?? '') ? undefined : Config[field]
  const entrypoint = parseList(own('Entrypoint'))?.filter(Boolean)
  const dropsEntrypoint = !isSame(Config.Entrypoint ?? [], image['Entrypoint'] ?? []) && !entrypoint?.length
  const labels = Object.entries(Config.Labels).filter(
    ([key, value]) => !key.startsWith('com.docker.compose.') && tree(image['Labels'])[key] !== value,
  )
  const variables = (parseList(Config.Env) ?? []).filter((line) => !parseList(image['Env'])?.includes(line))
  return {
    Image: taggedImage(Config.Image),
    // A service has no empty entrypoint, so the command takes its place.
    Command: dropsEntrypoint ? Config.Cmd : entrypoint,
    Args: dropsEntrypoint ? undefined : entrypoint ? Config.Cmd : own('Cmd'),
    Env: variables.map((line) => line.replaceAll(/\{\{+/g, '{{"$&"}}')).sort(),
    Labels: { ...Object.fromEntries(labels), ...stack },
    Hostname: Id.startsWith(Config.Hostname) ? undefined : Config.Hostname,
    Dir: own('WorkingDir'),
    User: own('User'),
    StopSignal: own('StopSignal'),
    StopGracePeriod: Config.StopTimeout === undefined || Config.StopTimeout < 0 ? undefined : Config.StopTimeout * 1e9,
    Healthcheck: own('Healthcheck'),
    TTY: Config.Tty,
    OpenStdin: Config.OpenStdin,
  }
}

function toConfinement(container: ContainerInspect, stack: Readonly<Record<string, string>>): Tree {
  const host = container.HostConfig
  const { CapAdd, CapDrop } = capabilities(host.CapAdd ?? [], host.CapDrop ?? [])
  const tmpfs = Object.entries(host.Tmpfs ?? {}).map(([path, options]) => shortTmpfs('tmpfs', `${path}:${options}`))
  const mounts = container.Mounts.toSorted((a, b) => (a.Destination < b.Destination ? -1 : 1))
  return {
    Mounts: [...mounts.flatMap((each) => toMount(each, host.Mounts ?? [], stack)), ...tmpfs],
    Groups: host.GroupAdd,
    Hosts: host.ExtraHosts?.map(hostEntry),
    DNSConfig: compact({ Nameservers: host.Dns, Search: host.DnsSearch, Options: host.DnsOptions }),
    ReadOnly: host.ReadonlyRootfs,
    Init: host.Init,
    Sysctls: host.Sysctls,
    CapabilityAdd: CapAdd,
    CapabilityDrop: CapDrop,
    Ulimits: host.Ulimits,
    OomScoreAdj: host.OomScoreAdj,
    Privileged: host.Privileged,
    Devices: host.Devices,
    ShmSize: host.ShmSize === DEFAULT_SHM_BYTES ? undefined : host.ShmSize,
    PidMode: host.PidMode,
    IpcMode: host.IpcMode === 'host' ? 'host' : undefined,
    SecurityOpt: host.SecurityOpt,
  }
}

/** Anonymous volumes are left to the plan, which names them. */
function toMount(
  point: MountPoint,
  written: readonly Mount[],
  stack: Readonly<Record<string, string>>,
): readonly Mount[] {
  const { Type, Name = '', Source, Destination: Target, RW, Propagation } = point
  const mount = { ...written.find((each) => each.Target === Target), Type, Target, ReadOnly: !RW }
  if (Type === 'bind')
    return [{ ...mount, Source, ...(!/^(rprivate)?$/.test(Propagation) && { BindOptions: { Propagation } }) }]
  if (Type !== 'volume') return written.some((each) => each.Target === Target) ? [mount] : []
  if (/^[\da-f]{64}$/.test(Name)) return []
  const isOwn = Name.startsWith(`${stack[STACK_LABEL] ?? ''}_`)
  return [{ ...mount, Source: Name, VolumeOptions: { ...mount.VolumeOptions, ...(isOwn && { Labels: stack }) } }]
}

/** Other containers reach this one by the name of its service, by its own name, and by its aliases. */
function toNetworks({ name, service }: Identity, { Id, Name, NetworkSettings }: ContainerInspect): readonly Tree[] {
  return Object.entries(NetworkSettings.Networks).flatMap(([Target, { Aliases }]): Tree[] => {
    if (NODE_NETWORKS.includes(Target)) return [{ Target }]
    const names = [...(Aliases ?? []), Name.slice(1), service].filter(
      (each) => !Id.startsWith(each) || each.length < 12,
    )
    return [{ Target, Aliases: [...new Set(names)].filter((each) => each !== name).sort() }]
  })
}

function toPorts({ HostConfig, NetworkSettings }: ContainerInspect): readonly PortConfig[] {
  const ports = Object.entries(HostConfig.PortBindings ?? {}).flatMap(([port, bindings]) =>
    (bindings ?? []).map(({ HostIp, HostPort }) => {
      const [target, Protocol = 'tcp'] = port.split('/')
      // Docker has chosen the port if the file names none, or a range.
      const PublishedPort =
        Number(HostPort) || Number(tree(listed(tree(NetworkSettings.Ports)[port])[0])['HostPort'] ?? 0)
      const HostIP = HostIp === '::1' ? '127.0.0.1' : HostIp
      const address = /^(0\.0\.0\.0|::)?$/.test(HostIP) ? {} : { HostIP }
      return { Protocol, TargetPort: Number(target), PublishedPort, PublishMode: 'ingress', ...address }
    }),
  )
  // A binding for IPv4 and one for IPv6 become the same port.
  const unique = new Map(ports.map((each) => [JSON.stringify(each), each]))
  return [...unique.values()].sort((a, b) => a.PublishedPort - b.PublishedPort)
}

/** A service publishes each port on one address, or on all. */
function listPortsOnSeveralAddresses(container: ContainerInspect): readonly string[] {
  const ports = toPorts(container).filter(({ PublishedPort }) => PublishedPort !== 0)
  const groups = Map.groupBy(ports, ({ PublishedPort, Protocol }) => `${PublishedPort}/${Protocol}`)
  return [...groups].flatMap(([port, bindings]) => (bindings.length > 1 ? port : []))
}

/** Returns the settings that affect data, isolation or the application, and that a service cannot have. */
export function listUnsupported(container: ContainerInspect): readonly string[] {
  const { HostConfig: host, NetworkSettings, State } = container
  const isShared = (mode: string): boolean => mode.startsWith('container:')
  const keys = {
    network_mode: isShared(host.NetworkMode),
    pid: isShared(host.PidMode),
    ipc: isShared(host.IpcMode),
    uts: host.UTSMode !== '',
    cpuset: host.CpusetCpus !== '',
    cgroup_parent: host.CgroupParent !== '',
    device_cgroup_rules: Boolean(host.DeviceCgroupRules?.length),
    runtime: !/^(runc|crun|io\.containerd\.runc\.v2)?$/.test(host.Runtime),
    ipv4_address: Object.values(NetworkSettings.Networks).some(({ IPAMConfig }) => IPAMConfig?.IPv4Address),
  }
  const used = Object.entries(keys).flatMap(([key, isUsed]) => (isUsed ? key : []))
  return [
    ...used.map((key) => `a service cannot have its ${key}; remove that from the file, and run "docker compose up -d"`),
    ...listPortsOnSeveralAddresses(container).map(
      (port) => `a service cannot publish ${port} on several addresses; keep one, and run "docker compose up -d"`,
    ),
    ...(host.AutoRemove ? ['Docker would remove its container when it stops'] : []),
    ...(State.Paused ? ['its container is paused; unpause it'] : []),
  ]
}
