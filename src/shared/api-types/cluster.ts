/**
 * Engine API: the swarm and its nodes, versions 1.24 to 1.55.
 *
 * Fields that a request may omit or send as null are `Nullable`. Durations are in nanoseconds.
 */
import type { Driver, GenericResource, Nullable, ObjectMeta } from './swarm.ts'

type Labels = Readonly<Record<string, string>>

export interface ExternalCa {
  readonly Protocol?: string
  readonly URL?: string
  readonly Options?: Nullable<Labels>
  readonly CACert?: string
}

export interface CaConfig {
  readonly NodeCertExpiry?: number
  readonly ExternalCAs?: Nullable<readonly ExternalCa[]>
  readonly SigningCACert?: string
  readonly SigningCAKey?: string
  readonly ForceRotate?: number
}

export interface SwarmSpec {
  readonly Name?: string
  readonly Labels?: Nullable<Labels>
  readonly Orchestration?: Nullable<{
    readonly TaskHistoryRetentionLimit?: Nullable<number>
    /** Essaim only: tasks are not moved or killed for lack of memory. */
    readonly NoPressureRelief?: Nullable<boolean>
    readonly NoImageCheck?: Nullable<boolean>
    /** Only in Essaim: "binpack", "spread" or "pack". */
    readonly SchedulerStrategy?: string
  }>
  readonly Raft?: Nullable<{
    readonly SnapshotInterval?: number
    readonly KeepOldSnapshots?: Nullable<number>
    readonly LogEntriesForSlowFollowers?: number
    readonly ElectionTick?: number
    readonly HeartbeatTick?: number
  }>
  readonly Dispatcher?: Nullable<{ readonly HeartbeatPeriod?: number }>
  readonly CAConfig?: Nullable<CaConfig>
  readonly TaskDefaults?: Nullable<{ readonly LogDriver?: Nullable<Driver> }>
  readonly EncryptionConfig?: Nullable<{ readonly AutoLockManagers?: boolean; readonly EncryptOverlays?: boolean }>
  /** Essaim only: where the cluster gets its packages. */
  readonly Repository?: Nullable<{ readonly URL?: string; readonly Key?: string }>
}

export interface TlsInfo {
  readonly TrustRoot?: string
  /** DER in base64. */
  readonly CertIssuerSubject?: string
  readonly CertIssuerPublicKey?: string
}

/** The `Cluster` field of `/info`. */
export interface ClusterInfo extends ObjectMeta {
  readonly Spec: SwarmSpec
  readonly TLSInfo: TlsInfo
  readonly RootRotationInProgress: boolean
  readonly DefaultAddrPool: readonly string[]
  readonly SubnetSize: number
  readonly DataPathPort: number
}

export interface Swarm extends ClusterInfo {
  readonly JoinTokens: { readonly Worker: string; readonly Manager: string }
}

export interface SwarmInitRequest {
  readonly ListenAddr?: string
  readonly AdvertiseAddr?: string
  readonly DataPathAddr?: string
  readonly DataPathPort?: number
  readonly ForceNewCluster?: boolean
  readonly Spec?: Nullable<SwarmSpec>
  readonly AutoLockManagers?: boolean
  readonly Availability?: string
  readonly DefaultAddrPool?: Nullable<readonly string[]>
  readonly SubnetSize?: number
}

export interface SwarmJoinRequest {
  readonly ListenAddr?: string
  readonly AdvertiseAddr?: string
  readonly DataPathAddr?: string
  readonly RemoteAddrs?: Nullable<readonly string[]>
  readonly JoinToken?: string
  readonly Availability?: string
}

export interface NodeSpec {
  readonly Name?: string
  readonly Labels?: Nullable<Labels>
  readonly Role?: string
  readonly Availability?: string
}

export interface Node extends ObjectMeta {
  readonly Spec: NodeSpec
  readonly Description: {
    readonly Hostname?: string
    readonly Platform: { readonly Architecture?: string; readonly OS?: string }
    readonly Resources: {
      readonly NanoCPUs?: number
      readonly MemoryBytes?: number
      readonly GenericResources?: readonly GenericResource[]
    }
    readonly Engine: {
      readonly EngineVersion?: string
      readonly Labels?: Labels
      readonly Plugins?: readonly { readonly Type: string; readonly Name: string }[]
    }
    readonly TLSInfo: TlsInfo
  }
  readonly Status: {
    readonly State: string
    readonly Message?: string
    readonly Addr?: string
    /**
     * Essaim only: why a live node cannot work properly. Each message continues a sentence that begins with its name.
     */
    readonly Conditions?: readonly { readonly Kind: string; readonly Message: string }[]
  }
  readonly ManagerStatus?: { readonly Leader?: boolean; readonly Reachability: string; readonly Addr: string }
}
