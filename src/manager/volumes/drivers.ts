/** Describes the volume drivers whose volumes the leader tracks. The leader does not track volumes of plugins. */
import type { Driver, Volume } from '../../../proto/gen/objects.ts'
import { REPLICATED } from '../../shared/volumes/drivers.ts'
import { isTracked } from '../../shared/volumes/tracked-mounts.ts'

export interface DriverTraits {
  /** If true, the name means one volume in the whole cluster, and all tasks that mount it run on its node. */
  readonly oneForCluster: boolean
  /** Returns the nodes to which the volume can move fastest. */
  preferredNodes?(volume: Volume): readonly string[]
  /** Returns a text for `volume ls` and for the volume's tasks in `service ps`; '' for none. */
  notice?(volume: Volume): string
  /** Returns true if the data would survive the loss of its owner. */
  hasReplica?(volume: Volume): boolean
}

const findCurrentReplicas = ({ replication }: Volume): readonly string[] =>
  replication?.copies.filter(({ current }) => current).map(({ nodeId }) => nodeId) ?? []

const REPLICATED_TRAITS: DriverTraits = {
  oneForCluster: true,
  preferredNodes: findCurrentReplicas,
  hasReplica: (volume) => findCurrentReplicas(volume).length > 0,
  notice({ replication, epoch }) {
    const failover = replication?.takeover?.epoch === epoch ? replication.takeover.message : ''
    return [failover, replication?.epoch === epoch ? replication.notice : ''].filter((text) => text !== '').join('; ')
  },
}

const DRIVERS = new Map<string, DriverTraits>([
  ['local', { oneForCluster: false }],
  [REPLICATED, REPLICATED_TRAITS],
])

/**
 * Returns the driver's traits, or undefined if the cluster does not track volumes with this driver and these options.
 */
export function traitsOf(driver: Driver | undefined): DriverTraits | undefined {
  return driver && isTracked(driver) ? DRIVERS.get(driver.name) : undefined
}
