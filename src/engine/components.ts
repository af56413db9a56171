/** The engine's options with their defaults, and the interface through which it reaches the cluster's networks. */
import type { Clock } from '../shared/base/clock.ts'
import type { Faults } from '../shared/base/faults.ts'
import type { Logger } from '../shared/base/logger.ts'
import type { NetworkPlane } from '../overlay/contract.ts'
import type { DeviceCatalog } from '../runtime/cdi/index.ts'
import type { ImageService } from '../runtime/image/contract.ts'
import type { SnapshotService } from '../runtime/layers/contract.ts'
import type { UlimitRequest } from '../runtime/spec/index.ts'
import type { IdRanges } from '../runtime/userns/index.ts'
import type { VolumeService } from '../runtime/volume/contract.ts'
import type { TaskLog } from './contract.ts'

/** The cluster's attachable networks, for containers that users start. */
export interface ClusterNetworks {
  /**
   * Obtains an address for the container. Resolves when the data plane has the network.
   * @throws not-found `network-not-found` if neither the node nor its cluster has the network; permission-denied
   * `network-not-attachable`
   */
  attach(request: AttachmentRequest): Promise<Attachment>
  /** Releases the address, or does so later if no manager responds. Never rejects. */
  detach(attachment: Attachment): Promise<void>
  /** Gives the address another name in DNS, or does so later if no manager responds. Never rejects. */
  rename(taskId: string, containerName: string): Promise<void>
}

export interface AttachmentRequest {
  /** Name or id. */
  readonly network: string
  readonly containerId: string
  readonly containerName: string
  readonly hostname: string
  /** Name of the container's Compose project, or ''. */
  readonly stack: string
  /** IPv4 address chosen by the user, without a prefix length. */
  readonly address?: string
  /** IPv6 address chosen by the user, without a prefix length. */
  readonly address6?: string
  readonly aliases: readonly string[]
}

/** An address on one network, which a container holds during a run. */
export interface Attachment {
  /** The task that represents the container in the cluster. */
  readonly taskId: string
  readonly networkId: string
  /** CIDR. */
  readonly address: string
}

export interface EngineOptions {
  /** The containers' records and logs are in `<dataRoot>/containers/<id>`. */
  readonly dataRoot: string
  /** Bundles, sockets and exit files. They are lost at a reboot. */
  readonly execRoot: string
  readonly images: ImageService
  readonly snapshots: SnapshotService
  readonly volumes: VolumeService
  readonly plane: NetworkPlane
  readonly devices: DeviceCatalog
  /** Called when a container has its network and its volumes, before its program runs. A rejection fails the start. */
  beforeStart?(containerId: string): Promise<void>
  /**
   * Returns true if the node itself cannot write or start a process now, or with `doubtsRuntime`, a container. Must not
   * reject.
   */
  isNodeImpaired?(options: { readonly doubtsRuntime: boolean }): Promise<boolean>
  /** Called before a file of a task's log is deleted, by rotation or with its container. It may move the file away. */
  keepLog?(log: TaskLog, file: string): Promise<void>
  /** If absent, the node is never in a cluster. */
  readonly clusterNetworks?: ClusterNetworks
  /** Set by `--userns-remap`. They are for all containers without the namespace of a stack. */
  readonly remappedIds?: IdRanges | undefined
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
  /** Returns true if the task may start its container again. Pruning then leaves that container alone. */
  readonly mayTaskRunAgain?: (taskId: string) => boolean
  /** Paths of the OCI runtimes, by name. Default: crun and runc. */
  readonly runtimes?: Readonly<Record<string, string>>
  /** A name in `runtimes`. Default: crun. */
  readonly defaultRuntime?: string
  readonly conmon?: string
  readonly defaultUlimits?: readonly UlimitRequest[]
  /** Default: json-file. */
  readonly logDriver?: string
  readonly logOptions?: Readonly<Record<string, string>>
  /** Default: `/essaim`. */
  readonly cgroupParent?: string
  readonly defaultNetwork?: string
  /** IPC mode of containers that set none: `private` (default) or `shareable`. */
  readonly defaultIpcMode?: string
  /** Cgroup namespace of containers that set none. Default: private with cgroup version 2, otherwise host. */
  readonly defaultCgroupNamespace?: 'private' | 'host'
  readonly shmBytes?: number
  /** Memory of the machine that containers may not use; none by default. */
  readonly reservedMemoryBytes?: number
  /** Uses `--init` for every container that does not set it. */
  readonly init?: boolean
  /** The program for `--init`. Default: the first installed one of docker-init and tini. */
  readonly initPath?: string
  /** Returns the files and directories whose code the node runs as root. A granted mount must not write to them. */
  readonly listCodePaths?: () => readonly string[]
  readonly noNewPrivileges?: boolean
  /** Text of the default seccomp profile, or `unconfined` for none. Default: the built-in profile. */
  readonly seccompProfile?: string
  /** Whether AppArmor's default profile is loaded. Default: false. */
  readonly apparmor?: boolean
  /** Addresses for `host-gateway`. Default: the gateways of the default bridge. */
  readonly hostGateways?: readonly string[]
  readonly dns?: {
    readonly nameservers: readonly string[]
    readonly search: readonly string[]
    readonly options: readonly string[]
  }
  /** Called after each successful action of users, tasks and restart policies. */
  readonly onAction?: (action: EngineAction, seconds: number) => void
  /** Number of containers that the OCI runtime creates at the same time. */
  readonly launchLimit?: number
}

export type EngineAction = 'create' | 'start' | 'delete' | 'changes'

export const DEFAULT_RUNTIMES: Readonly<Record<string, string>> = { crun: '/usr/bin/crun', runc: '/usr/sbin/runc' }
export const DEFAULT_LOG_DRIVER = 'json-file'
export const DEFAULT_CONMON = '/usr/bin/conmon'
export const DEFAULT_CGROUP_PARENT = '/essaim'
export const DEFAULT_SHM_BYTES = 64 * 1024 * 1024
/** This many keep two CPUs busy with crun. More would only wait in the kernel. */
export const DEFAULT_LAUNCH_LIMIT = 4
