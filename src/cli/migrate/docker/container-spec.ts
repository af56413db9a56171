/**
 * Converts a container of a Compose project to the spec of a service. Pure. The container is the source, and not the
 * project's file: that may have changed since, and its variables came from somebody's shell.
 */
import type {
  ContainerConfig,
  ContainerInspect,
  HostConfig,
  Mount,
  MountPoint,
  RestartPolicy,
} from '../../../shared/api-types/containers.ts'
import type { ImageConfig } from '../../../shared/api-types/images.ts'
import type {
  ContainerSpec,
  NetworkAttachmentConfig,
  ResourceRequirements,
  ServiceSpec,
  TaskSpec,
} from '../../../shared/api-types/swarm.ts'
import { shortId } from '../../../shared/base/ids.ts'
import { IMAGE_LABEL, STACK_LABEL } from '../../../shared/base/stack-labels.ts'
import { shortTmpfs } from '../../../shared/compose/mounts.ts'
import { NODE_NETWORKS } from '../../../shared/compose/names.ts'
import { findPortLabel, routingOf } from '../../../shared/compose/routes.ts'
import { compact, formatUmask, isSame, parseList, type WithUndefined } from '../../../shared/compose/values.ts'
import { capabilities } from '../../../shared/syntax/capabilities.ts'
import { hostEntry } from '../../../shared/syntax/entries.ts'
import { taggedImage } from '../../../shared/syntax/image-reference.ts'
import type { ServiceLink } from './links.ts'
import { toPublishedPorts } from './ports.ts'

interface Identity {
  readonly name: string
  readonly project: string
  readonly service: string
  readonly replicas: number
  /** The links of other services to this one. */
  readonly links: readonly ServiceLink[]
}

const DEFAULT_SHM_BYTES = 64 * 2 ** 20
const DEFAULT_CPU_PERIOD_US = 100_000

export function toServiceSpec(identity: Identity, container: ContainerInspect, image: ImageConfig): ServiceSpec {
  const { Config, HostConfig: host } = container
  const stack = { [STACK_LABEL]: identity.project }
  const { Type: logDriver, Config: logOptions } = host.LogConfig
  const hasDefaultLog = logDriver === 'json-file' && Object.keys(logOptions ?? {}).length === 0
  const task: TaskSpec = {
    ContainerSpec: compact({ ...toProcess(container, image, stack), ...toConfinement(container, stack) }),
    Resources: toResources(host),
    RestartPolicy: toRestartPolicy(host.RestartPolicy),
    LogDriver: hasDefaultLog ? undefined : { Name: logDriver, Options: logOptions },
    Networks: toNetworks(identity, container),
  }
  return {
    Name: identity.name,
    Labels: { ...toRouteLabels(identity, Config), ...stack, [IMAGE_LABEL]: Config.Image },
    TaskTemplate: compact(task) ?? {},
    Mode: { Replicated: { Replicas: identity.replicas } },
    EndpointSpec: { Ports: toPublishedPorts(container) },
  }
}

/** Traefik has read these from the container, and has taken an exposed port if they name none. */
function toRouteLabels({ project, service }: Identity, config: ContainerConfig): Readonly<Record<string, string>> {
  const routing = routingOf(config.Labels)
  if (routing.length === 0) return {}
  const expose = Object.keys(config.ExposedPorts ?? {})
  const portLabel = findPortLabel({ expose }, `${service}-${project}`, routing) ?? []
  return Object.fromEntries([...routing, ...portLabel])
}

function toResources(host: HostConfig): ResourceRequirements {
  const quotaCpus = Math.max(host.CpuQuota, 0) / (host.CpuPeriod || DEFAULT_CPU_PERIOD_US)
  const NanoCPUs = host.NanoCpus || Math.round(quotaCpus * 1e9)
  return {
    Limits: { NanoCPUs, MemoryBytes: host.Memory, Pids: Math.max(host.PidsLimit ?? 0, 0) },
    Reservations: compact({ MemoryBytes: host.MemoryReservation || undefined, Devices: host.DeviceRequests }),
  }
}

/** Leaves out the settings that the container inherits from its image, so that a newer image can change them. */
function toProcess(
  { Id, Config }: ContainerInspect,
  image: ImageConfig,
  stack: Readonly<Record<string, string>>,
): WithUndefined<ContainerSpec> {
  const unlessInherited = <Field extends keyof ContainerConfig & keyof ImageConfig>(field: Field) =>
    isSame(Config[field] ?? '', image[field] ?? '') ? undefined : Config[field]
  const labels = Object.entries(Config.Labels).filter(
    ([key, value]) => !key.startsWith('com.docker.compose.') && image.Labels?.[key] !== value,
  )
  // dockerd sends null for a container without variables.
  const variables = (parseList(Config.Env) ?? []).filter((line) => !image.Env?.includes(line))
  return {
    Image: taggedImage(Config.Image),
    ...toCommand(Config, image),
    Env: variables.map(escapeTemplates).sort(),
    Labels: { ...Object.fromEntries(labels), ...stack },
    Hostname: Id.startsWith(Config.Hostname) ? undefined : Config.Hostname,
    Dir: unlessInherited('WorkingDir'),
    User: unlessInherited('User'),
    StopSignal: unlessInherited('StopSignal'),
    StopGracePeriod: Config.StopTimeout === undefined || Config.StopTimeout < 0 ? undefined : Config.StopTimeout * 1e9,
    Healthcheck: unlessInherited('Healthcheck'),
    TTY: Config.Tty,
    OpenStdin: Config.OpenStdin,
  }
}

/** A service would expand `{{` in its variables. */
const escapeTemplates = (text: string): string => text.replaceAll(/\{\{+/g, '{{"$&"}}')

function toCommand({ Entrypoint, Cmd }: ContainerConfig, image: ImageConfig): ContainerSpec {
  const inheritsEntrypoint = isSame(Entrypoint ?? [], image.Entrypoint ?? [])
  if (inheritsEntrypoint) return isSame(Cmd ?? [], image.Cmd ?? []) ? {} : { Args: Cmd }
  // A service has no empty entrypoint, so the command takes its place.
  return Entrypoint?.some(Boolean) ? { Command: Entrypoint, Args: Cmd } : { Command: Cmd }
}

function toConfinement(
  container: ContainerInspect,
  stack: Readonly<Record<string, string>>,
): WithUndefined<ContainerSpec> {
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
    Umask: formatUmask(host.Umask),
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
    return [
      {
        ...mount,
        Source,
        ...(!/^(rprivate)?$/.test(Propagation) && { BindOptions: { ...mount.BindOptions, Propagation } }),
      },
    ]
  if (Type !== 'volume') return written.some((each) => each.Target === Target) ? [mount] : []
  if (/^[\da-f]{64}$/.test(Name)) return []
  const noCopy = point.Mode.split(',').includes('nocopy') && { NoCopy: true }
  const isOwn = Name.startsWith(`${stack[STACK_LABEL] ?? ''}_`)
  return [
    { ...mount, Source: Name, VolumeOptions: { ...mount.VolumeOptions, ...noCopy, ...(isOwn && { Labels: stack }) } },
  ]
}

/** Other containers reach this one by the name of its service, by its own name, by its aliases, and by their links. */
function toNetworks(
  { name, service, links }: Identity,
  { Id, Name, NetworkSettings }: ContainerInspect,
): readonly NetworkAttachmentConfig[] {
  return Object.entries(NetworkSettings.Networks).map(([Target, { Aliases }]) => {
    if (NODE_NETWORKS.includes(Target)) return { Target }
    const linked = links.filter(({ network }) => network === Target).map(({ alias }) => alias)
    const names = new Set([...(Aliases ?? []), ...linked, Name.slice(1), service])
    names.delete(shortId(Id))
    names.delete(name)
    return { Target, Aliases: [...names].sort() }
  })
}

/** A container does not show whether its file says `restart: "no"` or nothing, so both get the cluster's default. */
function toRestartPolicy({ Name, MaximumRetryCount }: RestartPolicy) {
  if (Name === 'on-failure') return { Condition: Name, MaxAttempts: MaximumRetryCount }
  return Name === 'always' || Name === 'unless-stopped' ? { Condition: 'any' } : undefined
}
