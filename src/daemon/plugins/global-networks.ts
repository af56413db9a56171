/**
 * Announces the cluster's networks to their plugins with the scope `global`, while this node's manager leads. Plugins
 * run beside essaimd, so the manager cannot call them. It holds back a network's tasks until it has the plugin's
 * response.
 */
import type { WatchEvent } from '../../../proto/gen/control.ts'
import { StoreActionKind, type Network } from '../../../proto/gen/objects.ts'
import type { ControlClient } from '../../api/control-client.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { hasCode, ignoreFailedRequest, messageOf, unavailable } from '../../shared/base/errors.ts'
import { untilAborted } from '../../shared/base/lifecycle.ts'
import type { Faults } from '../../shared/base/faults.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { ReconcileLoop } from '../../shared/base/reconcile-loop.ts'
import type { GlobalDrivers, GlobalNetwork } from '../../engine/plugins/index.ts'

export interface GlobalNetworksComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
  readonly control: Pick<ControlClient, 'listNetworks' | 'reportNetworkDriver'>
  readonly drivers: GlobalDrivers
  /** Returns undefined while this node has no running manager. */
  isLeader(): boolean | undefined
}

/** Changes of networks and of the leader start a round immediately. */
const PERIOD_MS = 60_000

export function globalNetworks(components: GlobalNetworksComponents): ReconcileLoop {
  /** The networks that this node's plugins know, by id. */
  const announced = new Map<string, GlobalNetwork>()
  return new ReconcileLoop(components, {
    part: 'networks of plugins',
    failed: 'a network plugin has not taken a change of the networks; retrying',
    periodMs: PERIOD_MS,
    round: (signal) => untilAborted(round(components, announced, signal), signal),
  })
}

/** Returns whether an event needs a round. The loop's own report of an error does not, so that it backs off. */
export function concernsPlugins({ established, action }: WatchEvent): boolean {
  const target = action?.target
  if (target?.$case !== 'network') return established
  return action?.kind === StoreActionKind.REMOVE || target.value.allocationError === ''
}

async function round(
  components: GlobalNetworksComponents,
  announced: Map<string, GlobalNetwork>,
  signal: AbortSignal,
): Promise<void> {
  const { control, drivers, isLeader } = components
  const leads = isLeader()
  if (leads === undefined || (!leads && announced.size === 0)) return
  // This fails while there is no leader. The next leader starts another round.
  const { networks } = (await control.listNetworks({ filters: {} }, signal).catch(ignoreFailedRequest)) ?? {}
  if (networks === undefined) return
  const failures: string[] = []
  const failed = (error: unknown): void => void failures.push(messageOf(error))
  for (const [id, network] of announced)
    if (!networks.some((each) => each.id === id)) await drivers.free(network).then(() => announced.delete(id), failed)
  const missing = networks.filter(({ id, spec, ipam }) => leads && spec?.globalPlugin && ipam && !announced.has(id))
  // After a change of leader, the plugin must learn the existing allocations before it chooses for a new network.
  for (const network of missing.toSorted((left, right) => Number(!left.driverState) - Number(!right.driverState)))
    await announce(components, network, announced, signal).catch(failed)
  if (failures.length > 0) throw unavailable('global-networks', failures.join('; '))
}

async function announce(
  { control, drivers }: GlobalNetworksComponents,
  { id, spec, ipam, driverState }: Network,
  announced: Map<string, GlobalNetwork>,
  signal: AbortSignal,
): Promise<void> {
  const network = {
    id,
    plugin: spec?.driver?.name ?? '',
    global: true,
    subnets: ipam?.configs ?? [],
    ipv6: spec?.ipv6 ?? false,
    options: { ...spec?.driver?.options, ...driverState?.options },
  }
  let options: Readonly<Record<string, string>> = {}
  try {
    options = await drivers.allocate(network)
  } catch (error) {
    if (driverState === undefined) await control.reportNetworkDriver({ id, options, error: messageOf(error) }, signal)
    // A plugin may refuse a network that it already knows.
    if (driverState === undefined || !hasCode(error, 'plugin-refused')) throw error
  }
  try {
    if (driverState === undefined) await control.reportNetworkDriver({ id, options, error: '' }, signal)
  } catch (error) {
    // The next round starts again, from the state that the cluster has stored.
    await drivers.free(network)
    throw error
  }
  announced.set(id, network)
}
