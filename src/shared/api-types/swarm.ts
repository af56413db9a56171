/**
 * Engine API: services, tasks, secrets and configs, versions 1.24 to 1.55.
 *
 * Fields that a request may omit or send as null are `Nullable`. Responses omit the same fields as Docker's.
 */
import type { Cause } from './routes/causes.ts'
import type { DeviceRequest, HealthConfig, Mount } from './containers.ts'

/** Go's nil in JSON. */
export type Nullable<T> = T | null | undefined
type Labels = Readonly<Record<string, string>>

export interface ObjectVersion {
  readonly Index: number
}

export interface ObjectMeta {
  readonly ID: string
  readonly Version: ObjectVersion
  /** RFC 3339. */
  readonly CreatedAt: string
  readonly UpdatedAt: string
}

export interface Driver {
  readonly Name?: string
  readonly Options?: Nullable<Labels>
}

export interface Platform {
  readonly Architecture?: string
  readonly OS?: string
}

export interface FileTarget {
  readonly Name?: string
  readonly UID?: string
  readonly GID?: string
  /** Permission bits, as in Go's os.FileMode. */
  readonly Mode?: number
}

export interface SecretReference {
  readonly File?: Nullable<FileTarget>
  readonly SecretID?: string
  readonly SecretName?: string
}

export interface ConfigReference {
  readonly File?: Nullable<FileTarget>
  readonly Runtime?: Nullable<Readonly<Record<string, never>>>
  readonly ConfigID?: string
  readonly ConfigName?: string
}

export interface Privileges {
  readonly CredentialSpec?: Nullable<{ readonly Config?: string; readonly File?: string; readonly Registry?: string }>
  readonly SELinuxContext?: Nullable<{
    readonly Disable?: boolean
    readonly User?: string
    readonly Role?: string
    readonly Type?: string
    readonly Level?: string
  }>
  /** `Profile` is JSON in base64, because Go writes bytes in this form. */
  readonly Seccomp?: Nullable<{ readonly Mode?: string; readonly Profile?: Nullable<string> }>
  readonly AppArmor?: Nullable<{ readonly Mode?: string }>
  readonly NoNewPrivileges?: boolean
}

export interface ServiceDevice {
  readonly PathOnHost?: string
  readonly PathInContainer?: string
  readonly CgroupPermissions?: string
}

export interface ContainerSpec {
  readonly Image?: string
  readonly Labels?: Nullable<Labels>
  readonly Command?: Nullable<readonly string[]>
  readonly Args?: Nullable<readonly string[]>
  readonly Hostname?: string
  readonly Env?: Nullable<readonly string[]>
  readonly Dir?: string
  readonly User?: string
  readonly Groups?: Nullable<readonly string[]>
  readonly Privileges?: Nullable<Privileges>
  readonly StopSignal?: string
  readonly TTY?: boolean
  readonly OpenStdin?: boolean
  readonly ReadOnly?: boolean
  readonly Mounts?: Nullable<readonly Mount[]>
  /** In nanoseconds, as all durations of services. */
  readonly StopGracePeriod?: Nullable<number>
  readonly Healthcheck?: Nullable<HealthConfig>
  readonly Hosts?: Nullable<readonly string[]>
  readonly DNSConfig?: Nullable<{
    readonly Nameservers?: Nullable<readonly string[]>
    readonly Search?: Nullable<readonly string[]>
    readonly Options?: Nullable<readonly string[]>
  }>
  readonly Secrets?: Nullable<readonly SecretReference[]>
  readonly Configs?: Nullable<readonly ConfigReference[]>
  readonly Isolation?: string
  readonly Init?: Nullable<boolean>
  readonly Sysctls?: Nullable<Labels>
  readonly CapabilityAdd?: Nullable<readonly string[]>
  readonly CapabilityDrop?: Nullable<readonly string[]>
  readonly Ulimits?: Nullable<readonly { readonly Name?: string; readonly Soft?: number; readonly Hard?: number }[]>
  readonly OomScoreAdj?: number
  /** This field and the following ones exist only in Essaim. */
  readonly Privileged?: boolean
  readonly Devices?: Nullable<readonly ServiceDevice[]>
  /** In bytes. */
  readonly ShmSize?: number
  readonly PidMode?: string
  readonly IpcMode?: string
  readonly UsernsMode?: string
  /** In octal, such as `027`. */
  readonly Umask?: string
  readonly SecurityOpt?: Nullable<readonly string[]>
}

export interface GenericResource {
  readonly NamedResourceSpec?: Nullable<{ readonly Kind?: string; readonly Value?: string }>
  readonly DiscreteResourceSpec?: Nullable<{ readonly Kind?: string; readonly Value?: number }>
}

export interface ResourceRequirements {
  readonly Limits?: Nullable<{ readonly NanoCPUs?: number; readonly MemoryBytes?: number; readonly Pids?: number }>
  readonly Reservations?: Nullable<{
    readonly NanoCPUs?: number
    readonly MemoryBytes?: number
    readonly GenericResources?: Nullable<readonly GenericResource[]>
    /** Essaim only. */
    readonly Devices?: Nullable<readonly DeviceRequest[]>
  }>
  readonly SwapBytes?: Nullable<number>
  readonly MemorySwappiness?: Nullable<number>
}

export interface TaskRestartPolicy {
  readonly Condition?: string
  readonly Delay?: Nullable<number>
  readonly MaxAttempts?: Nullable<number>
  readonly Window?: Nullable<number>
}

export interface Placement {
  readonly Constraints?: Nullable<readonly string[]>
  readonly Preferences?: Nullable<readonly { readonly Spread?: Nullable<{ readonly SpreadDescriptor?: string }> }[]>
  readonly MaxReplicas?: number
  readonly Platforms?: Nullable<readonly Platform[]>
  /** Only in Essaim: "binpack", "spread" or "pack". */
  readonly Strategy?: string
}

export interface NetworkAttachmentConfig {
  readonly Target?: string
  readonly Aliases?: Nullable<readonly string[]>
  readonly DriverOpts?: Nullable<Labels>
}

export interface TaskSpec {
  readonly ContainerSpec?: Nullable<ContainerSpec>
  readonly PluginSpec?: Nullable<Readonly<Record<string, unknown>>>
  readonly NetworkAttachmentSpec?: Nullable<{ readonly ContainerID?: string }>
  readonly Resources?: Nullable<ResourceRequirements>
  readonly RestartPolicy?: Nullable<TaskRestartPolicy>
  readonly Placement?: Nullable<Placement>
  readonly Networks?: Nullable<readonly NetworkAttachmentConfig[]>
  readonly LogDriver?: Nullable<Driver>
  readonly ForceUpdate?: number
  readonly Runtime?: string
}

export interface ServiceMode {
  readonly Replicated?: Nullable<{ readonly Replicas?: Nullable<number> }>
  readonly Global?: Nullable<Readonly<Record<string, never>>>
  readonly ReplicatedJob?: Nullable<{
    readonly MaxConcurrent?: Nullable<number>
    readonly TotalCompletions?: Nullable<number>
  }>
  readonly GlobalJob?: Nullable<Readonly<Record<string, never>>>
}

export interface UpdateConfig {
  readonly Parallelism?: number
  readonly Delay?: number
  readonly FailureAction?: string
  readonly Monitor?: number
  readonly MaxFailureRatio?: number
  readonly Order?: string
}

export interface PortConfig {
  readonly Name?: string
  readonly Protocol?: string
  readonly TargetPort?: number
  readonly PublishedPort?: number
  readonly PublishMode?: string
  /** Essaim only. */
  readonly HostIP?: string
}

export interface EndpointSpec {
  readonly Mode?: string
  readonly Ports?: Nullable<readonly PortConfig[]>
}

export interface ServiceSpec {
  readonly Name?: string
  readonly Labels?: Nullable<Labels>
  readonly TaskTemplate?: Nullable<TaskSpec>
  readonly Mode?: Nullable<ServiceMode>
  readonly UpdateConfig?: Nullable<UpdateConfig>
  readonly RollbackConfig?: Nullable<UpdateConfig>
  readonly Networks?: Nullable<readonly NetworkAttachmentConfig[]>
  readonly EndpointSpec?: Nullable<EndpointSpec>
  /** Only in Essaim. */
  readonly Rebalance?: boolean
}

/**
 * Essaim only. Each status is present while the service has stopped replicas, or the labels that turn on autoscaling, a
 * schedule or image updates.
 */
export interface ServiceAutomation {
  readonly StopStatus?: {
    /** True if the service was stopped as a whole, and no replica has been started since. */
    readonly Whole: boolean
    /** A user has asked for the start. */
    readonly Starting: boolean
  }
  readonly ScalingStatus?: {
    readonly Replicas: number
    readonly PreviousReplicas: number
    readonly Reason: string
    readonly DecidedAt: string
  }
  readonly ScheduleStatus?: {
    readonly Schedule: string
    readonly Running: boolean
    readonly NextRun?: string
    readonly LastRun?: string
    /** When a run was last left out because an earlier one had not ended. */
    readonly LastSkip?: string
  }
  readonly ImageUpdateStatus?: { readonly Message: string }
}

/** What a Compose file says, and a spec cannot tell from a default. */
export interface ComposeKeys {
  /** `restart: "no"`. */
  readonly NeverRestarts: boolean
  /** `deploy.restart_policy`, rather than `restart`. */
  readonly HasRestartPolicy: boolean
  readonly HasReplicas: boolean
  readonly ContainerName?: string
  /** `restart: unless-stopped`, rather than `always`. */
  readonly RestartsUnlessStopped?: boolean
}

export interface Service extends ObjectMeta, ServiceAutomation {
  readonly Spec: ServiceSpec
  /** Only in Essaim, for a service whose nodes restart its containers. */
  readonly ComposeKeys?: ComposeKeys
  readonly PreviousSpec?: ServiceSpec
  readonly Endpoint: {
    readonly Spec: EndpointSpec
    readonly Ports?: readonly PortConfig[]
    readonly VirtualIPs?: readonly { readonly NetworkID: string; readonly Addr: string }[]
  }
  readonly UpdateStatus?: {
    readonly State: string
    readonly StartedAt?: string
    readonly CompletedAt?: string
    readonly Message: string
  }
  readonly ServiceStatus?: {
    readonly RunningTasks: number
    readonly DesiredTasks: number
    readonly CompletedTasks: number
  }
  readonly JobStatus?: { readonly JobIteration: ObjectVersion; readonly LastExecution: string }
}

/** A webhook for image updates is this path, followed by `<service id>/<token>`. */
export const WEBHOOK_PATH = '/.well-known/essaim/update/'

export interface ServiceCreateResponse {
  readonly ID: string
  readonly Warnings: readonly string[] | null
}

export interface ServiceUpdateResponse {
  readonly Warnings: readonly string[] | null
}

export interface TaskStatus {
  readonly Timestamp: string
  readonly State: string
  readonly Message?: string
  readonly Err?: string
  /** Only in Essaim: what `Err` means. */
  readonly Cause?: Cause
  readonly ContainerStatus?: { readonly ContainerID: string; readonly PID: number; readonly ExitCode: number }
  readonly PortStatus: { readonly Ports?: readonly PortConfig[] }
  /** Only in Essaim, for a task whose node restarts its container. It is `starting` whenever it is not ready. */
  readonly Process?: TaskProcess
}

export interface TaskProcess {
  /** With `final`, the restart policy allows no further run. */
  readonly Phase: 'down' | 'starting' | 'ready' | 'unhealthy' | 'final'
  readonly Restarts: number
  /** The last exit that a restart has followed. It has no `Err` if the status was 0. */
  readonly LastExit?: Pick<TaskStatus, 'Timestamp' | 'Err' | 'Cause'>
}

/** A network in a task's attachment. */
export interface AttachedNetwork extends ObjectMeta {
  readonly Spec: {
    readonly Name: string
    readonly Labels: Labels
    readonly DriverConfiguration: Driver
    readonly Internal?: boolean
    readonly Attachable?: boolean
    readonly Ingress?: boolean
    readonly IPAMOptions?: unknown
    readonly Scope: string
  }
  readonly DriverState: Driver
  readonly IPAMOptions?: {
    readonly Driver: Driver
    readonly Configs: readonly { readonly Subnet: string; readonly Gateway: string }[]
  }
}

export interface TaskRun {
  /** The full name of the service whose settings it has. The stack may have no such service. */
  readonly Service: string
  /** Who has asked for it. Missing for the local socket. */
  readonly User?: string
  /** Why the cluster has stopped it. */
  readonly EndReason?: string
  /** Set once it has ended. Never 0 if the cluster has stopped it. */
  readonly ExitCode?: number
}

export interface Task extends ObjectMeta {
  readonly Name?: string
  readonly Labels: Labels
  readonly Spec: TaskSpec
  readonly ServiceID?: string
  readonly Slot?: number
  readonly NodeID?: string
  readonly Status: TaskStatus
  readonly DesiredState: string
  /** Essaim only: a user has stopped its replica. Its desired state is `ready`. */
  readonly Stopped?: boolean
  /** Essaim only: set for a one-off command, which has no `ServiceID`. `GET /tasks` lists these only with `runs=1`. */
  readonly Run?: TaskRun
  readonly NetworksAttachments?: readonly {
    readonly Network: Partial<AttachedNetwork>
    readonly Addresses: readonly string[]
  }[]
  readonly GenericResources?: readonly GenericResource[]
  readonly JobIteration?: ObjectVersion
  readonly Volumes: null
}

export interface SecretSpec {
  readonly Name?: string
  readonly Labels?: Nullable<Labels>
  /** In base64. Only in requests. */
  readonly Data?: Nullable<string>
  readonly Driver?: Nullable<Driver>
  readonly Templating?: Nullable<Driver>
}

export interface Secret extends ObjectMeta {
  readonly Spec: SecretSpec
}

export interface ConfigSpec {
  readonly Name?: string
  readonly Labels?: Nullable<Labels>
  /** In base64. */
  readonly Data?: Nullable<string>
  readonly Templating?: Nullable<Driver>
}

export interface Config extends ObjectMeta {
  readonly Spec: ConfigSpec
}
