/** The components that the driver `replicated` needs from the rest of the node. */
import type { RenewRequest, RenewResponse } from '../../../proto/gen/replication.ts'
import type { Clock } from '../../shared/base/clock.ts'
import type { Faults } from '../../shared/base/faults.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { NetworkPlane } from '../../overlay/contract.ts'
import type { WriteProbe } from '../../shared/base/write-probe.ts'
import type { Peers } from '../../shared/peer/index.ts'
import type { ClusterDisk } from '../../runtime/volume/index.ts'

export interface ContainerExposure {
  readonly isRunning: boolean
  /** True if the container has no network namespace of its own, or is allowed to change its firewall rules. */
  readonly escapesFence: boolean
}

export interface ReplicationComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
  readonly disk: Pick<ClusterDisk, 'find' | 'live'>
  readonly dataRootProbe: Pick<WriteProbe, 'unwritableMs'>
  readonly plane: Pick<NetworkPlane, 'changeFences' | 'sandbox'>
  readonly peers: Pick<Peers, 'call' | 'stream' | 'onCall' | 'onStream'>
  /** Returns true if the node is in no cluster. */
  hasLeftCluster(): boolean
  /** Sends a lease renewal to the leader. */
  renew(request: RenewRequest, signal: AbortSignal): Promise<RenewResponse>
  /** Returns whether a container is running and can be fenced, or undefined if it does not exist. */
  describeContainer(id: string): Promise<ContainerExposure | undefined>
  /** Runs `work` while the containers cannot write. */
  whileFrozen(containerIds: readonly string[], work: () => Promise<void>): Promise<void>
  /** Publishes an event of the type `volume`. */
  emit(action: 'pause' | 'unpause', volumeName: string): void
}
