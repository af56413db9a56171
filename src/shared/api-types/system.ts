/** Engine API: `GET /info`, `/version`, `/_ping`, `/system/df`, `POST /auth`. */
import type { ContainerSummary } from './containers.ts'
import type { ImageSummary } from './images.ts'
import type { Volume, VolumeUsage } from './volumes.ts'
import type { ClusterInfo } from './cluster.ts'

export interface VersionReply {
  readonly Platform: { readonly Name: string }
  readonly Components: readonly {
    readonly Name: string
    readonly Version: string
    readonly Details?: Readonly<Record<string, string>>
  }[]
  readonly Version: string
  readonly ApiVersion: string
  readonly MinAPIVersion: string
  readonly GitCommit: string
  readonly GoVersion: string
  readonly Os: string
  readonly Arch: string
  readonly KernelVersion: string
  readonly BuildTime: string
}

export interface PeerNode {
  readonly NodeID: string
  readonly Addr: string
}

/** The `Swarm` field of `/info`. */
export interface SwarmInfo {
  readonly NodeID: string
  readonly NodeAddr: string
  readonly LocalNodeState: 'inactive' | 'pending' | 'active' | 'error' | 'locked'
  readonly ControlAvailable: boolean
  readonly Error: string
  readonly RemoteManagers: readonly PeerNode[] | null
  readonly Nodes?: number
  readonly Managers?: number
  readonly Cluster?: Partial<ClusterInfo>
  /** What may be wrong with the flags with which this node has created or joined the swarm. */
  readonly Warnings?: readonly string[]
}

export interface GenericResourceInfo {
  readonly NamedResourceSpec?: { readonly Kind: string; readonly Value: string }
  readonly DiscreteResourceSpec?: { readonly Kind: string; readonly Value: number }
}

export interface SystemInfo {
  readonly ID: string
  readonly Containers: number
  readonly ContainersRunning: number
  readonly ContainersPaused: number
  readonly ContainersStopped: number
  readonly Images: number
  readonly Driver: 'overlay2'
  readonly DriverStatus: readonly (readonly [string, string])[]
  readonly Plugins: {
    readonly Volume: readonly string[]
    readonly Network: readonly string[]
    readonly Authorization: readonly string[] | null
    readonly Log: readonly string[]
  }
  readonly MemoryLimit: boolean
  readonly SwapLimit: boolean
  readonly CpuCfsPeriod: boolean
  readonly CpuCfsQuota: boolean
  readonly CPUShares: boolean
  readonly CPUSet: boolean
  readonly PidsLimit: boolean
  readonly IPv4Forwarding: boolean
  readonly BridgeNfIptables: boolean
  readonly BridgeNfIp6tables: boolean
  readonly Debug: boolean
  readonly NFd: number
  readonly OomKillDisable: boolean
  readonly NGoroutines: number
  readonly SystemTime: string
  readonly LoggingDriver: string
  readonly CgroupDriver: 'cgroupfs'
  readonly CgroupVersion: '1' | '2'
  readonly NEventsListener: number
  readonly KernelVersion: string
  readonly OperatingSystem: string
  readonly OSVersion: string
  readonly OSType: 'linux'
  readonly Architecture: string
  readonly IndexServerAddress: string
  readonly RegistryConfig: {
    readonly InsecureRegistryCIDRs: readonly string[]
    readonly IndexConfigs: Readonly<
      Record<
        string,
        {
          readonly Name: string
          readonly Mirrors: readonly string[]
          readonly Secure: boolean
          readonly Official: boolean
        }
      >
    >
    readonly Mirrors: readonly string[]
  }
  readonly NCPU: number
  readonly MemTotal: number
  readonly GenericResources: readonly GenericResourceInfo[] | null
  readonly DockerRootDir: string
  readonly HttpProxy: string
  readonly HttpsProxy: string
  readonly NoProxy: string
  readonly Name: string
  readonly Labels: readonly string[]
  readonly ExperimentalBuild: boolean
  readonly ServerVersion: string
  readonly Runtimes: Readonly<Record<string, { readonly path: string }>>
  readonly DefaultRuntime: string
  readonly Swarm: SwarmInfo
  readonly LiveRestoreEnabled: boolean
  readonly Isolation: string
  readonly InitBinary: string
  readonly ContainerdCommit: { readonly ID: string }
  readonly RuncCommit: { readonly ID: string }
  readonly InitCommit: { readonly ID: string }
  readonly FirewallBackend: { readonly Driver: string; readonly Info?: readonly (readonly [string, string])[] }
  readonly CDISpecDirs: readonly string[]
  readonly DiscoveredDevices?: readonly { readonly Source: string; readonly ID: string }[]
  readonly SecurityOptions: readonly string[]
  readonly DefaultAddressPools?: readonly { readonly Base: string; readonly Size: number }[]
  readonly Warnings: readonly string[] | null
}

/** An entry of the build cache. */
export interface BuildCacheRecord {
  readonly ID: string
  readonly Parents?: readonly string[]
  /**
   * `regular` for a build step, `exec.cachemount` for the directory of a `RUN --mount=type=cache`, `source.local` for a
   * context.
   */
  readonly Type: string
  readonly Description: string
  readonly InUse: boolean
  /** True when an image uses the same files. */
  readonly Shared: boolean
  readonly Size: number
  readonly CreatedAt: string
  readonly LastUsedAt: string | null
  readonly UsageCount: number
}

export interface DiskUsage {
  readonly LayersSize: number
  readonly Images: readonly ImageSummary[]
  readonly Containers: readonly ContainerSummary[]
  readonly Volumes: readonly (Volume & { readonly UsageData: VolumeUsage })[]
  readonly BuildCache: readonly BuildCacheRecord[]
  readonly BuilderSize?: number
  /** Essaim only. Absent if the node has none. */
  readonly RestorePoints?: readonly PointUsage[] | undefined
  /** Essaim only. Absent unless all types were asked for. */
  readonly Disk?: NodeDiskUsage | undefined
}

/** The disk of a node's data root, and the usage that Docker's types leave out. In bytes. */
export interface NodeDiskUsage {
  readonly Size: number
  readonly Used: number
  /** The logs of containers, requests and builds, including the archive. */
  readonly Logs: number
  /** The Raft log, the history, events and metrics. */
  readonly State: number
}

/** The restore points of one volume on a node, or a removed volume. */
export interface PointUsage {
  readonly Name: string
  readonly Kind: 'copies' | 'snapshots' | 'removed'
  readonly Count: number
  /** In bytes; -1 if it is not known. Snapshots share their blocks, so their size is an estimate. */
  readonly Size: number
}

/**
 * In a manager's response to `/_ping`: the id of its cluster, and the addresses of all managers, with commas between.
 */
export const CLUSTER_HEADER = 'essaim-cluster'
export const MANAGERS_HEADER = 'essaim-managers'
/** Only on the port for users: the further names in the managers' certificates. */
export const NAMES_HEADER = 'essaim-names'
