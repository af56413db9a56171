/** The fields of the Engine API's swarm objects that the client reads. An older engine may omit any of them. */
import type { Node } from '../shared/api-types/cluster.ts'
import type { ServiceAutomation, TaskProcess, TaskRun, ComposeKeys } from '../shared/api-types/swarm.ts'
import type { PortConfigObject } from '../shared/syntax/ports.ts'
import type { Replies } from '../shared/api-types/calls.ts'

export interface TlsInfoObject {
  readonly TrustRoot?: string
  readonly CertIssuerSubject?: string
  readonly CertIssuerPublicKey?: string
}

export interface SwarmSpecObject {
  readonly Orchestration: {
    readonly TaskHistoryRetentionLimit?: number
    readonly NoPressureRelief?: boolean
    readonly NoImageCheck?: boolean
  }
  readonly Raft: Record<string, number>
  readonly Dispatcher: { readonly HeartbeatPeriod?: number }
  readonly CAConfig: Record<string, unknown>
  readonly EncryptionConfig: { readonly AutoLockManagers?: boolean; readonly EncryptOverlays?: boolean }
  readonly Repository?: { readonly URL: string; readonly Key: string }
  readonly [key: string]: unknown
}

export interface SwarmObject {
  readonly ID: string
  readonly Version: { readonly Index: number }
  readonly Spec: SwarmSpecObject
  readonly JoinTokens: { readonly Worker: string; readonly Manager: string }
  readonly DataPathPort: number
  readonly TLSInfo?: TlsInfoObject
  readonly RootRotationInProgress?: boolean
}

export interface Versioned {
  readonly ID: string
  readonly Version: { readonly Index: number }
  readonly CreatedAt: string
  readonly UpdatedAt: string
}

export interface NodeObject extends Versioned {
  readonly Spec: {
    readonly Name?: string
    readonly Labels?: Readonly<Record<string, string>>
    readonly Role: string
    readonly Availability: string
  }
  readonly Description: {
    readonly Hostname: string
    readonly Platform?: { readonly Architecture: string; readonly OS: string }
    readonly Resources?: { readonly NanoCPUs?: number; readonly MemoryBytes?: number }
    readonly Engine?: {
      readonly EngineVersion?: string
      readonly Labels?: Readonly<Record<string, string>>
      readonly Plugins?: readonly { readonly Type: string; readonly Name: string }[]
    }
    readonly TLSInfo?: {
      readonly TrustRoot?: string
      readonly CertIssuerSubject?: string
      readonly CertIssuerPublicKey?: string
    }
  }
  readonly Status: Node['Status']
  readonly ManagerStatus?: { readonly Leader?: boolean; readonly Reachability: string; readonly Addr: string }
}

export interface TaskObject extends Versioned {
  readonly Name?: string
  readonly Spec: {
    readonly ContainerSpec?: { readonly Image: string; readonly TTY?: boolean }
    readonly NetworkAttachmentSpec?: { readonly ContainerID: string }
  }
  readonly ServiceID: string
  readonly Slot?: number
  readonly NodeID?: string
  readonly Status: {
    readonly Timestamp: string
    readonly State: string
    readonly Message?: string
    readonly Err?: string
    readonly Process?: TaskProcess
    readonly ContainerStatus?: { readonly ContainerID?: string; readonly PID?: number; readonly ExitCode?: number }
    readonly PortStatus?: { readonly Ports?: readonly PortConfigObject[] }
  }
  readonly DesiredState: string
  readonly Stopped?: boolean
  readonly Run?: TaskRun
  readonly JobIteration?: { readonly Index: number }
  readonly Labels?: Readonly<Record<string, string>>
}

export interface ServiceSpecObject {
  readonly Name: string
  readonly Labels?: Readonly<Record<string, string>>
  readonly TaskTemplate: Readonly<Record<string, unknown>> & {
    readonly ContainerSpec?: Readonly<Record<string, unknown>> & { readonly Image: string }
  }
  readonly Mode?: {
    readonly Replicated?: { readonly Replicas?: number }
    readonly Global?: object
    readonly ReplicatedJob?: { readonly MaxConcurrent?: number; readonly TotalCompletions?: number }
    readonly GlobalJob?: object
  }
  readonly EndpointSpec?: { readonly Mode?: string; readonly Ports?: readonly PortConfigObject[] }
  readonly [key: string]: unknown
}

export interface ServiceObject extends Versioned, ServiceAutomation {
  readonly Spec: ServiceSpecObject
  readonly PreviousSpec?: ServiceSpecObject
  readonly ComposeKeys?: ComposeKeys
  readonly Endpoint?: {
    readonly Ports?: readonly PortConfigObject[]
    readonly VirtualIPs?: readonly { readonly NetworkID: string; readonly Addr: string }[]
  }
  readonly UpdateStatus?: {
    readonly State?: string
    readonly StartedAt?: string
    readonly CompletedAt?: string
    readonly Message?: string
  }
  readonly ServiceStatus?: {
    readonly RunningTasks: number
    readonly DesiredTasks: number
    readonly CompletedTasks?: number
  }
  readonly JobStatus?: { readonly JobIteration: { readonly Index: number }; readonly LastExecution?: string }
}

/** A secret or a config. */
export interface NamedObject extends Versioned {
  readonly Spec: {
    readonly Name: string
    readonly Data?: string
    readonly Driver?: { readonly Name: string }
    readonly Labels?: Readonly<Record<string, string>>
  }
}

interface SwarmReplies {
  'GET /swarm': SwarmObject
  'GET /nodes': NodeObject[]
  'GET /nodes/{id}': NodeObject
  'GET /services': ServiceObject[]
  'GET /services/{id}': ServiceObject
  'GET /tasks': TaskObject[]
  'GET /tasks/{id}': TaskObject
  'GET /secrets': NamedObject[]
  'GET /secrets/{id}': NamedObject
  'GET /configs': NamedObject[]
  'GET /configs/{id}': NamedObject
}

/** The reply of each route, with the swarm's objects as this file describes them. */
export type ClientReplies = Omit<Replies, keyof SwarmReplies> & SwarmReplies
