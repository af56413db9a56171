/**
 * Completes a create request: the user's values come first, then the image's defaults, then Docker's defaults. Pure.
 */
import type {
  ContainerConfig,
  ContainerCreateRequest,
  EndpointSettings,
  HealthConfig,
  HostConfig,
  LogConfig,
  StringSet,
  Resources,
} from '../../shared/api-types/containers.ts'
import type { ImageConfig } from '../../shared/api-types/images.ts'

export interface CreateDefaults {
  /** Network of containers that request none. */
  readonly network: string
  readonly logConfig: LogConfig
  readonly runtime: string
  readonly shmBytes: number
  readonly cgroupNamespace: 'private' | 'host'
  readonly ipcMode: string
}

export interface CompleteRequest {
  readonly config: ContainerConfig
  readonly hostConfig: HostConfig
  readonly endpoints: Readonly<Record<string, EndpointSettings>>
  readonly path: string
  readonly args: readonly string[]
}

const list = (value: readonly string[] | null | undefined): readonly string[] => value ?? []

export function completeRequest(
  id: string,
  request: ContainerCreateRequest,
  image: ImageConfig,
  defaults: CreateDefaults,
): CompleteRequest {
  const hostConfig = completeHostConfig(request.HostConfig ?? {}, defaults)
  const config = completeConfig(id, request, image, hostConfig)
  const [path = '', ...args] = [...list(config.Entrypoint), ...list(config.Cmd)]
  return { config, hostConfig, endpoints: endpointsOf(request, config, hostConfig), path, args }
}

function completeConfig(
  id: string,
  request: ContainerCreateRequest,
  image: ImageConfig,
  hostConfig: HostConfig,
): ContainerConfig {
  const ownEntrypoint = request.Entrypoint?.length
    ? request.Entrypoint.length === 1 && request.Entrypoint[0] === ''
      ? []
      : request.Entrypoint
    : undefined
  const entrypoint = ownEntrypoint ?? image.Entrypoint ?? null
  // If the user sets an entrypoint, ignore the image's command, which belongs to the image's entrypoint.
  const command = request.Cmd?.length ? request.Cmd : ownEntrypoint === undefined ? (image.Cmd ?? null) : null
  const hostnameOfHost = hostConfig.NetworkMode === 'host' || hostConfig.UTSMode === 'host'
  const shared = hostConfig.NetworkMode.startsWith('container:')
  const isTask = 'com.docker.swarm.task.id' in (request.Labels ?? {})
  const healthcheck = mergeHealth(request.Healthcheck, isTask ? calmed(image.Healthcheck) : image.Healthcheck)
  const stopSignal = request.StopSignal || image.StopSignal
  const stopTimeout = request.StopTimeout ?? image.StopTimeout
  const exposed = { ...image.ExposedPorts, ...request.ExposedPorts, ...exposedByBindings(hostConfig) }
  const volumes: StringSet = { ...rooted(image.Volumes), ...request.Volumes }
  return {
    Hostname: request.Hostname || (hostnameOfHost || shared ? '' : id.slice(0, 12)),
    Domainname: request.Domainname ?? '',
    User: request.User || image.User || '',
    AttachStdin: request.AttachStdin ?? false,
    AttachStdout: request.AttachStdout ?? false,
    AttachStderr: request.AttachStderr ?? false,
    ...(Object.keys(exposed).length > 0 ? { ExposedPorts: exposed } : {}),
    Tty: request.Tty ?? false,
    OpenStdin: request.OpenStdin ?? false,
    StdinOnce: request.StdinOnce ?? false,
    Env: withRemoved(mergeEnvironment(list(image.Env), list(request.Env)), list(request.Env)),
    Cmd: command,
    ...(healthcheck === undefined ? {} : { Healthcheck: healthcheck }),
    Image: request.Image ?? '',
    Volumes: Object.keys(volumes).length > 0 ? volumes : null,
    WorkingDir: request.WorkingDir?.replace(/(?<=[^/])\/$/, '') || image.WorkingDir || '',
    Entrypoint: entrypoint,
    ...(request.NetworkDisabled ? { NetworkDisabled: true } : {}),
    ...(request.MacAddress ? { MacAddress: request.MacAddress } : {}),
    OnBuild: image.OnBuild ?? null,
    Labels: { ...inheritedLabels(image.Labels ?? {}), ...request.Labels },
    ...(stopSignal ? { StopSignal: stopSignal } : {}),
    ...(stopTimeout === undefined ? {} : { StopTimeout: stopTimeout }),
    ...((request.Shell ?? image.Shell) ? { Shell: request.Shell ?? image.Shell } : {}),
  }
}

/**
 * Docker keeps the names without a value in `Config.Env`. A client that creates the container again sends them back.
 */
function withRemoved(merged: readonly string[], own: readonly string[]): readonly string[] {
  const names = new Set(merged.map((entry) => entry.split('=', 1)[0]))
  return [...merged, ...new Set(own.filter((entry) => !entry.includes('=') && !names.has(entry)))]
}

/** Merges the image's variables with the user's, which take precedence. `NAME` without a value removes a variable. */
export function mergeEnvironment(image: readonly string[], own: readonly string[]): readonly string[] {
  const merged = new Map<string, string>()
  for (const entry of [...image, ...own]) {
    const name = entry.split('=', 1)[0] ?? ''
    if (entry.includes('=')) merged.set(name, entry)
    else merged.delete(name)
  }
  return [...merged.values()]
}

/** Makes paths absolute: `VOLUME data` means /data. */
function rooted(volumes: StringSet | null | undefined): StringSet {
  return Object.fromEntries(
    Object.entries(volumes ?? {}).map(([path, value]) => [path.startsWith('/') ? path : `/${path}`, value]),
  )
}

/**
 * Each check starts a process, at the cost of essaimd. A deployer may not ask for more, so its image may not either.
 */
function calmed(check: HealthConfig | null | undefined): HealthConfig | undefined {
  const atLeast = (key: 'Interval' | 'StartInterval') =>
    check?.[key] ? { [key]: Math.max(check[key], 500_000_000) } : {}
  return check ? { ...check, ...atLeast('Interval'), ...atLeast('StartInterval') } : undefined
}

function mergeHealth(
  own: HealthConfig | null | undefined,
  image: HealthConfig | null | undefined,
): HealthConfig | undefined {
  if (!own) return image ?? undefined
  if (!image) return own
  return {
    Test: own.Test?.length ? own.Test : image.Test,
    ...pick('Interval', own, image),
    ...pick('Timeout', own, image),
    ...pick('Retries', own, image),
    ...pick('StartPeriod', own, image),
    ...pick('StartInterval', own, image),
  }
}

function pick(
  key: 'Interval' | 'Timeout' | 'Retries' | 'StartPeriod' | 'StartInterval',
  own: HealthConfig,
  image: HealthConfig,
): Partial<HealthConfig> {
  const value = own[key] || image[key]
  return value === undefined ? {} : { [key]: value }
}

function exposedByBindings(hostConfig: HostConfig): StringSet {
  return Object.fromEntries(
    Object.keys(hostConfig.PortBindings ?? {}).map((port) => [port.includes('/') ? port : `${port}/tcp`, {}]),
  )
}

function completeHostConfig(
  sent: NonNullable<ContainerCreateRequest['HostConfig']>,
  defaults: CreateDefaults,
): HostConfig {
  const mode = sent.NetworkMode || 'default'
  const logType = sent.LogConfig?.Type
  const ofDefault = !logType || logType === defaults.logConfig.Type
  const logConfig: LogConfig = {
    Type: logType || defaults.logConfig.Type,
    Config: { ...(ofDefault ? defaults.logConfig.Config : {}), ...sent.LogConfig?.Config },
  }
  return {
    ...completeResources(sent),
    Binds: sent.Binds ?? null,
    ContainerIDFile: sent.ContainerIDFile ?? '',
    LogConfig: logConfig,
    NetworkMode: mode === 'default' ? defaults.network : mode,
    PortBindings: sent.PortBindings ?? {},
    RestartPolicy: {
      Name: sent.RestartPolicy?.Name || 'no',
      MaximumRetryCount: sent.RestartPolicy?.MaximumRetryCount ?? 0,
    },
    AutoRemove: sent.AutoRemove ?? false,
    VolumeDriver: sent.VolumeDriver ?? '',
    VolumesFrom: sent.VolumesFrom ?? null,
    ...(sent.Mounts?.length ? { Mounts: sent.Mounts } : {}),
    ConsoleSize: sent.ConsoleSize ?? [0, 0],
    ...(sent.Annotations ? { Annotations: sent.Annotations } : {}),
    CapAdd: sent.CapAdd ?? null,
    CapDrop: sent.CapDrop ?? null,
    CgroupnsMode: sent.CgroupnsMode || (sent.Privileged ? 'host' : defaults.cgroupNamespace),
    Dns: sent.Dns ?? [],
    DnsOptions: sent.DnsOptions ?? [],
    DnsSearch: sent.DnsSearch ?? [],
    ExtraHosts: sent.ExtraHosts ?? null,
    GroupAdd: sent.GroupAdd ?? null,
    IpcMode: sent.IpcMode || defaults.ipcMode,
    Cgroup: sent.Cgroup ?? '',
    Links: sent.Links ?? null,
    OomScoreAdj: sent.OomScoreAdj ?? 0,
    PidMode: sent.PidMode ?? '',
    Privileged: sent.Privileged ?? false,
    PublishAllPorts: sent.PublishAllPorts ?? false,
    ReadonlyRootfs: sent.ReadonlyRootfs ?? false,
    SecurityOpt: sent.SecurityOpt ?? null,
    ...(sent.StorageOpt ? { StorageOpt: sent.StorageOpt } : {}),
    ...(sent.Tmpfs ? { Tmpfs: sent.Tmpfs } : {}),
    UTSMode: sent.UTSMode ?? '',
    UsernsMode: sent.UsernsMode ?? '',
    ShmSize: sent.ShmSize || defaults.shmBytes,
    ...(sent.Sysctls ? { Sysctls: sent.Sysctls } : {}),
    Runtime: sent.Runtime || defaults.runtime,
    Isolation: sent.Isolation ?? '',
    MaskedPaths: sent.MaskedPaths ?? null,
    ReadonlyPaths: sent.ReadonlyPaths ?? null,
    ...(sent.Init === undefined || sent.Init === null ? {} : { Init: sent.Init }),
    ...(sent.Umask === undefined || sent.Umask === null ? {} : { Umask: sent.Umask }),
  }
}

function completeResources(sent: NonNullable<ContainerCreateRequest['HostConfig']>): Resources {
  return {
    CpuShares: sent.CpuShares ?? 0,
    Memory: sent.Memory ?? 0,
    NanoCpus: sent.NanoCpus ?? 0,
    CgroupParent: sent.CgroupParent ?? '',
    BlkioWeight: sent.BlkioWeight ?? 0,
    BlkioWeightDevice: sent.BlkioWeightDevice ?? [],
    BlkioDeviceReadBps: sent.BlkioDeviceReadBps ?? [],
    BlkioDeviceWriteBps: sent.BlkioDeviceWriteBps ?? [],
    BlkioDeviceReadIOps: sent.BlkioDeviceReadIOps ?? [],
    BlkioDeviceWriteIOps: sent.BlkioDeviceWriteIOps ?? [],
    CpuPeriod: sent.CpuPeriod ?? 0,
    CpuQuota: sent.CpuQuota ?? 0,
    CpuRealtimePeriod: sent.CpuRealtimePeriod ?? 0,
    CpuRealtimeRuntime: sent.CpuRealtimeRuntime ?? 0,
    CpusetCpus: sent.CpusetCpus ?? '',
    CpusetMems: sent.CpusetMems ?? '',
    Devices: sent.Devices ?? [],
    DeviceCgroupRules: sent.DeviceCgroupRules ?? null,
    DeviceRequests: sent.DeviceRequests ?? null,
    ...(sent.KernelMemoryTCP ? { KernelMemoryTCP: sent.KernelMemoryTCP } : {}),
    MemoryReservation: sent.MemoryReservation ?? 0,
    MemorySwap: sent.MemorySwap ?? (sent.Memory ? sent.Memory * 2 : 0),
    MemorySwappiness: sent.MemorySwappiness ?? null,
    OomKillDisable: sent.OomKillDisable ?? null,
    PidsLimit: sent.PidsLimit && sent.PidsLimit > 0 ? sent.PidsLimit : null,
    Ulimits: sent.Ulimits ?? [],
    CpuCount: sent.CpuCount ?? 0,
    CpuPercent: sent.CpuPercent ?? 0,
    IOMaximumIOps: sent.IOMaximumIOps ?? 0,
    IOMaximumBandwidth: sent.IOMaximumBandwidth ?? 0,
  }
}

function endpointsOf(
  request: ContainerCreateRequest,
  config: ContainerConfig,
  hostConfig: HostConfig,
): Readonly<Record<string, EndpointSettings>> {
  const mode = hostConfig.NetworkMode
  if (mode.startsWith('container:') || config.NetworkDisabled) return {}
  const sent = Object.entries(request.NetworkingConfig?.EndpointsConfig ?? {}).map(
    ([name, settings]): [string, EndpointSettings] => [name === 'default' ? mode : name, settings ?? {}],
  )
  const endpoints: Record<string, EndpointSettings> = Object.fromEntries(sent)
  // Clients may use the network's name or its id, both in `NetworkMode` and in `EndpointsConfig`.
  const known = Object.entries(endpoints).some(([name, settings]) => name === mode || settings.NetworkID === mode)
  if (!known && (sent.length === 0 || mode !== 'bridge')) endpoints[mode] = {}
  const main = endpoints[mode]
  if (main && config.MacAddress && !main.MacAddress) endpoints[mode] = { ...main, MacAddress: config.MacAddress }
  return endpoints
}

/** Leaves out the labels that mark tasks. With them, an image could pose as a task in `docker exec SERVICE`. */
function inheritedLabels(labels: Readonly<Record<string, string>>): Readonly<Record<string, string>> {
  return Object.fromEntries(Object.entries(labels).filter(([name]) => !name.startsWith('com.docker.swarm.')))
}
