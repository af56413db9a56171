/**
 * Engine API: containers and execs, versions 1.24 to 1.55.
 *
 * Requests are `Partial`: a client may omit any field, or send null where Go does. Responses have all fields.
 */
import type { OciDescriptor } from './oci.ts'

/** Go's nil in JSON. */
type Nullable<T> = T | null | undefined

/** The Engine API's `map[string]struct{}`. */
export type StringSet = Readonly<Record<string, Readonly<Record<string, never>>>>

export interface HealthConfig {
  /** `[]` inherits the image's check, `["NONE"]` disables it. Otherwise `["CMD", …]` or `["CMD-SHELL", command]`. */
  readonly Test?: Nullable<readonly string[]>
  /** In nanoseconds. 0 inherits the image's value. */
  readonly Interval?: number
  readonly Timeout?: number
  readonly Retries?: number
  readonly StartPeriod?: number
  readonly StartInterval?: number
}

export interface ContainerConfig {
  readonly Hostname: string
  readonly Domainname: string
  readonly User: string
  readonly AttachStdin: boolean
  readonly AttachStdout: boolean
  readonly AttachStderr: boolean
  readonly ExposedPorts?: StringSet
  readonly Tty: boolean
  readonly OpenStdin: boolean
  readonly StdinOnce: boolean
  readonly Env: readonly string[]
  readonly Cmd: Nullable<readonly string[]>
  readonly Healthcheck?: HealthConfig
  readonly ArgsEscaped?: boolean
  readonly Image: string
  readonly Volumes: Nullable<StringSet>
  readonly WorkingDir: string
  readonly Entrypoint: Nullable<readonly string[]>
  readonly NetworkDisabled?: boolean
  readonly MacAddress?: string
  readonly OnBuild: Nullable<readonly string[]>
  readonly Labels: Readonly<Record<string, string>>
  readonly StopSignal?: string
  /** In seconds. */
  readonly StopTimeout?: number
  readonly Shell?: Nullable<readonly string[]>
}

export interface WeightDevice {
  readonly Path: string
  readonly Weight: number
}

export interface ThrottleDevice {
  readonly Path: string
  readonly Rate: number
}

export interface DeviceMapping {
  readonly PathOnHost: string
  readonly PathInContainer: string
  readonly CgroupPermissions: string
}

export interface DeviceRequest {
  readonly Driver?: string
  /** -1 means all. */
  readonly Count?: number
  readonly DeviceIDs?: Nullable<readonly string[]>
  readonly Capabilities?: Nullable<readonly (readonly string[])[]>
  readonly Options?: Nullable<Readonly<Record<string, string>>>
}

export interface Ulimit {
  readonly Name: string
  readonly Soft: number
  readonly Hard: number
}

/** A container's resource limits: part of HostConfig, and of the `update` request. */
export interface Resources {
  readonly CpuShares: number
  /** In bytes. 0 means no limit. */
  readonly Memory: number
  readonly NanoCpus: number
  readonly CgroupParent: string
  readonly BlkioWeight: number
  readonly BlkioWeightDevice: Nullable<readonly WeightDevice[]>
  readonly BlkioDeviceReadBps: Nullable<readonly ThrottleDevice[]>
  readonly BlkioDeviceWriteBps: Nullable<readonly ThrottleDevice[]>
  readonly BlkioDeviceReadIOps: Nullable<readonly ThrottleDevice[]>
  readonly BlkioDeviceWriteIOps: Nullable<readonly ThrottleDevice[]>
  readonly CpuPeriod: number
  readonly CpuQuota: number
  readonly CpuRealtimePeriod: number
  readonly CpuRealtimeRuntime: number
  readonly CpusetCpus: string
  readonly CpusetMems: string
  readonly Devices: Nullable<readonly DeviceMapping[]>
  readonly DeviceCgroupRules: Nullable<readonly string[]>
  readonly DeviceRequests: Nullable<readonly DeviceRequest[]>
  readonly KernelMemory?: number
  readonly KernelMemoryTCP?: number
  readonly MemoryReservation: number
  readonly MemorySwap: number
  readonly MemorySwappiness: Nullable<number>
  readonly OomKillDisable: Nullable<boolean>
  readonly PidsLimit: Nullable<number>
  readonly Ulimits: Nullable<readonly Ulimit[]>
  readonly CpuCount: number
  readonly CpuPercent: number
  readonly IOMaximumIOps: number
  readonly IOMaximumBandwidth: number
}

export interface LogConfig {
  readonly Type: string
  readonly Config: Nullable<Readonly<Record<string, string>>>
}

export interface PortBinding {
  readonly HostIp: string
  readonly HostPort: string
}

/** Maps a container port (`80/tcp`) to the host addresses at which it is published. */
export type PortMap = Readonly<Record<string, Nullable<readonly PortBinding[]>>>

export interface RestartPolicy {
  readonly Name: string
  readonly MaximumRetryCount: number
}

export type MountType = 'bind' | 'volume' | 'tmpfs' | 'npipe' | 'cluster' | 'image'

export interface Mount {
  readonly Type?: MountType
  readonly Source?: string
  readonly Target?: string
  readonly ReadOnly?: boolean
  readonly Consistency?: string
  readonly BindOptions?: Nullable<{
    readonly Propagation?: string
    readonly NonRecursive?: boolean
    readonly CreateMountpoint?: boolean
    readonly ReadOnlyNonRecursive?: boolean
    readonly ReadOnlyForceRecursive?: boolean
  }>
  readonly VolumeOptions?: Nullable<{
    readonly NoCopy?: boolean
    readonly Labels?: Nullable<Readonly<Record<string, string>>>
    readonly DriverConfig?: Nullable<{
      readonly Name?: string
      readonly Options?: Nullable<Readonly<Record<string, string>>>
    }>
    readonly Subpath?: string
    /** Essaim only, and only in services. */
    readonly Seed?: {
      readonly Directory?: string
      readonly Image?: string
      readonly CopyImage?: string
      readonly Untracked?: string
    }
  }>
  readonly ImageOptions?: Nullable<{ readonly Subpath?: string }>
  readonly TmpfsOptions?: Nullable<{
    readonly SizeBytes?: number
    readonly Mode?: number
    readonly Options?: Nullable<readonly (readonly string[])[]>
  }>
  readonly ClusterOptions?: Nullable<Readonly<Record<string, never>>>
}

export interface HostConfig extends Resources {
  readonly Binds: Nullable<readonly string[]>
  readonly ContainerIDFile: string
  readonly LogConfig: LogConfig
  readonly NetworkMode: string
  readonly PortBindings: Nullable<PortMap>
  readonly RestartPolicy: RestartPolicy
  readonly AutoRemove: boolean
  readonly VolumeDriver: string
  readonly VolumesFrom: Nullable<readonly string[]>
  readonly Mounts?: Nullable<readonly Mount[]>
  readonly ConsoleSize: readonly [number, number]
  readonly Annotations?: Readonly<Record<string, string>>
  readonly CapAdd: Nullable<readonly string[]>
  readonly CapDrop: Nullable<readonly string[]>
  readonly CgroupnsMode: string
  readonly Dns: Nullable<readonly string[]>
  readonly DnsOptions: Nullable<readonly string[]>
  readonly DnsSearch: Nullable<readonly string[]>
  readonly ExtraHosts: Nullable<readonly string[]>
  readonly GroupAdd: Nullable<readonly string[]>
  readonly IpcMode: string
  readonly Cgroup: string
  readonly Links: Nullable<readonly string[]>
  readonly OomScoreAdj: number
  readonly PidMode: string
  readonly Privileged: boolean
  readonly PublishAllPorts: boolean
  readonly ReadonlyRootfs: boolean
  readonly SecurityOpt: Nullable<readonly string[]>
  readonly StorageOpt?: Readonly<Record<string, string>>
  /** Maps a target path to mount options. */
  readonly Tmpfs?: Readonly<Record<string, string>>
  readonly UTSMode: string
  readonly UsernsMode: string
  readonly ShmSize: number
  readonly Sysctls?: Readonly<Record<string, string>>
  readonly Runtime: string
  readonly Isolation: string
  readonly MaskedPaths: Nullable<readonly string[]>
  readonly ReadonlyPaths: Nullable<readonly string[]>
  readonly Init?: boolean
  /** Docker has this since API 1.56. */
  readonly Umask?: number
}

export interface EndpointIpamConfig {
  readonly IPv4Address?: string
  readonly IPv6Address?: string
  readonly LinkLocalIPs?: Nullable<readonly string[]>
}

/** A container's endpoint on one network. A request contains the desired settings, a response the actual ones. */
export interface EndpointSettings {
  readonly IPAMConfig?: Nullable<EndpointIpamConfig>
  readonly Links?: Nullable<readonly string[]>
  readonly Aliases?: Nullable<readonly string[]>
  readonly MacAddress?: string
  readonly DriverOpts?: Nullable<Readonly<Record<string, string>>>
  readonly GwPriority?: number
  readonly NetworkID?: string
  readonly EndpointID?: string
  readonly Gateway?: string
  readonly IPAddress?: string
  readonly IPPrefixLen?: number
  readonly IPv6Gateway?: string
  readonly GlobalIPv6Address?: string
  readonly GlobalIPv6PrefixLen?: number
  readonly DNSNames?: Nullable<readonly string[]>
}

export interface NetworkingConfig {
  readonly EndpointsConfig?: Nullable<Readonly<Record<string, Nullable<EndpointSettings>>>>
}

/** A type as a client may send it: every field can be absent or null. */
export type Sent<T> = { readonly [Key in keyof T]?: T[Key] | null }

/** `POST /containers/create`. */
export interface ContainerCreateRequest extends Sent<ContainerConfig> {
  readonly HostConfig?: Nullable<Sent<HostConfig>>
  readonly NetworkingConfig?: Nullable<NetworkingConfig>
}

export interface ContainerCreateResponse {
  readonly Id: string
  readonly Warnings: readonly string[]
}

/** `POST /containers/{id}/update`. */
export interface ContainerUpdateRequest extends Sent<Resources> {
  readonly RestartPolicy?: Nullable<Partial<RestartPolicy>>
}

export interface ContainerUpdateResponse {
  readonly Warnings: readonly string[] | null
}

export type ContainerStatus = 'created' | 'running' | 'paused' | 'restarting' | 'removing' | 'exited' | 'dead'
/** How long a new container gets for its first passed check, unless the check's own times are longer. */
export const HEALTH_DEADLINE_MS = 5 * 60_000

export type HealthStatus = 'none' | 'starting' | 'healthy' | 'unhealthy'

export interface HealthcheckResult {
  readonly Start: string
  readonly End: string
  readonly ExitCode: number
  readonly Output: string
}

export interface Health {
  readonly Status: HealthStatus
  readonly FailingStreak: number
  readonly Log: readonly HealthcheckResult[]
}

export interface ContainerState {
  readonly Status: ContainerStatus
  readonly Running: boolean
  readonly Paused: boolean
  readonly Restarting: boolean
  readonly OOMKilled: boolean
  readonly Dead: boolean
  readonly Pid: number
  readonly ExitCode: number
  readonly Error: string
  /** RFC 3339 with nanoseconds. `0001-01-01T00:00:00Z` means never. */
  readonly StartedAt: string
  readonly FinishedAt: string
  readonly Health?: Health
}

export interface MountPoint {
  readonly Type: MountType
  readonly Name?: string
  readonly Source: string
  readonly Destination: string
  readonly Driver?: string
  readonly Mode: string
  readonly RW: boolean
  readonly Propagation: string
}

export interface DriverData {
  readonly Name: string
  readonly Data: Readonly<Record<string, string>> | null
}

export interface NetworkSettings {
  readonly Bridge: string
  readonly SandboxID: string
  readonly SandboxKey: string
  readonly HairpinMode: boolean
  readonly LinkLocalIPv6Address: string
  readonly LinkLocalIPv6PrefixLen: number
  readonly Ports: PortMap
  readonly SecondaryIPAddresses: null
  readonly SecondaryIPv6Addresses: null
  /** The following fields repeat the default bridge's endpoint. */
  readonly EndpointID: string
  readonly Gateway: string
  readonly GlobalIPv6Address: string
  readonly GlobalIPv6PrefixLen: number
  readonly IPAddress: string
  readonly IPPrefixLen: number
  readonly IPv6Gateway: string
  readonly MacAddress: string
  readonly Networks: Readonly<Record<string, EndpointSettings>>
}

/** `GET /containers/{id}/json`. */
export interface ContainerInspect {
  readonly Id: string
  readonly Created: string
  readonly Path: string
  readonly Args: readonly string[]
  readonly State: ContainerState
  /** The image's id. */
  readonly Image: string
  readonly ImageManifestDescriptor?: OciDescriptor | undefined
  readonly ResolvConfPath: string
  readonly HostnamePath: string
  readonly HostsPath: string
  readonly LogPath: string
  /** With a leading slash. */
  readonly Name: string
  readonly RestartCount: number
  readonly Driver: string
  readonly Platform: string
  readonly MountLabel: string
  readonly ProcessLabel: string
  readonly AppArmorProfile: string
  readonly ExecIDs: readonly string[] | null
  readonly HostConfig: HostConfig
  readonly GraphDriver: DriverData
  readonly SizeRw?: number
  readonly SizeRootFs?: number
  readonly Mounts: readonly MountPoint[]
  readonly Config: ContainerConfig
  readonly NetworkSettings: NetworkSettings
}

export interface Port {
  readonly IP?: string
  readonly PrivatePort: number
  readonly PublicPort?: number
  readonly Type: 'tcp' | 'udp' | 'sctp'
}

/** An element of the response to `GET /containers/json`. */
export interface ContainerSummary {
  readonly Id: string
  readonly Names: readonly string[]
  readonly Image: string
  readonly ImageID: string
  readonly ImageManifestDescriptor?: OciDescriptor | undefined
  readonly Command: string
  /** In seconds since the Unix epoch. */
  readonly Created: number
  readonly Ports: readonly Port[]
  readonly SizeRw?: number
  readonly SizeRootFs?: number
  readonly Labels: Readonly<Record<string, string>>
  readonly State: ContainerStatus
  readonly Health: Pick<Health, 'Status' | 'FailingStreak'>
  /** For example `Up 5 minutes (healthy)`. */
  readonly Status: string
  readonly HostConfig: { readonly NetworkMode: string; readonly Annotations?: Readonly<Record<string, string>> }
  readonly NetworkSettings: { readonly Networks: Readonly<Record<string, EndpointSettings>> }
  readonly Mounts: readonly MountPoint[]
}

export interface BlkioStatEntry {
  readonly major: number
  readonly minor: number
  readonly op: string
  readonly value: number
}

export interface CpuStats {
  readonly cpu_usage: {
    /** In nanoseconds. */
    readonly total_usage: number
    readonly percpu_usage?: readonly number[]
    readonly usage_in_kernelmode: number
    readonly usage_in_usermode: number
  }
  readonly system_cpu_usage?: number
  readonly online_cpus?: number
  readonly throttling_data: {
    readonly periods: number
    readonly throttled_periods: number
    readonly throttled_time: number
  }
}

export interface InterfaceStats {
  readonly rx_bytes: number
  readonly rx_packets: number
  readonly rx_errors: number
  readonly rx_dropped: number
  readonly tx_bytes: number
  readonly tx_packets: number
  readonly tx_errors: number
  readonly tx_dropped: number
}

/** One sample of `GET /containers/{id}/stats`. The API adds the previous sample as `preread` and `precpu_stats`. */
export interface ContainerStats {
  readonly os_type: 'linux'
  readonly name: string
  readonly id: string
  readonly read: string
  readonly preread: string
  readonly pids_stats: { readonly current?: number; readonly limit?: number }
  readonly blkio_stats: {
    readonly io_service_bytes_recursive: readonly BlkioStatEntry[] | null
    readonly io_serviced_recursive: readonly BlkioStatEntry[] | null
    readonly io_queue_recursive: readonly BlkioStatEntry[] | null
    readonly io_service_time_recursive: readonly BlkioStatEntry[] | null
    readonly io_wait_time_recursive: readonly BlkioStatEntry[] | null
    readonly io_merged_recursive: readonly BlkioStatEntry[] | null
    readonly io_time_recursive: readonly BlkioStatEntry[] | null
    readonly sectors_recursive: readonly BlkioStatEntry[] | null
  }
  readonly num_procs: number
  readonly storage_stats: Readonly<Record<string, never>>
  readonly cpu_stats: CpuStats
  readonly precpu_stats: CpuStats
  readonly memory_stats: {
    readonly usage?: number
    readonly max_usage?: number
    readonly stats?: Readonly<Record<string, number>>
    readonly failcnt?: number
    readonly limit?: number
  }
  readonly networks?: Readonly<Record<string, InterfaceStats>>
}

export interface ContainerTop {
  readonly Titles: readonly string[]
  readonly Processes: readonly (readonly string[])[]
}

/** `POST /containers/{id}/wait`. */
export interface ContainerWaitResponse {
  readonly StatusCode: number
  readonly Error?: { readonly Message: string } | null
}

/** `Kind` is 0 for modified, 1 for added, 2 for deleted. */
export interface FilesystemChange {
  readonly Path: string
  readonly Kind: 0 | 1 | 2
}

export interface ContainerPruneResponse {
  readonly ContainersDeleted: readonly string[] | null
  readonly SpaceReclaimed: number
}

/** `POST /containers/{id}/exec`. */
export interface ExecCreateRequest {
  readonly AttachStdin?: boolean | null
  readonly AttachStdout?: boolean | null
  readonly AttachStderr?: boolean | null
  readonly ConsoleSize?: readonly number[] | null
  readonly DetachKeys?: string | null
  readonly Detach?: boolean | null
  readonly Tty?: boolean | null
  readonly Env?: readonly string[] | null
  readonly Cmd?: readonly string[] | null
  readonly Privileged?: boolean | null
  readonly User?: string | null
  readonly WorkingDir?: string | null
}

/** `POST /exec/{id}/start`. */
export interface ExecStartRequest {
  readonly Detach?: boolean | null
  readonly Tty?: boolean | null
  readonly ConsoleSize?: readonly number[] | null
  readonly HangUp?: boolean | null
}

/** `GET /exec/{id}/json`. */
export interface ExecInspect {
  readonly ID: string
  readonly Running: boolean
  readonly ExitCode: number | null
  readonly ProcessConfig: {
    readonly privileged?: boolean
    readonly user?: string
    readonly tty: boolean
    readonly entrypoint: string
    readonly arguments: readonly string[]
  }
  readonly OpenStdin: boolean
  readonly OpenStderr: boolean
  readonly OpenStdout: boolean
  readonly CanRemove: boolean
  readonly ContainerID: string
  readonly DetachKeys: string
  readonly Pid: number
}

/** Returns the used memory as `docker stats` shows it: without inactive files. */
export function memoryUsed({ memory_stats: { usage = 0, stats = {} } }: ContainerStats): number {
  const inactive = stats['total_inactive_file'] ?? stats['inactive_file'] ?? 0
  return inactive < usage ? usage - inactive : usage
}
