/**
 * Upgrades and reboots the cluster's machines. src/manager/machines decides. Here the leader's essaimd carries its
 * orders to the nodes, and each node carries them out. See docs/design/machines.md.
 */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { connect, isIPv6 } from 'node:net'
import { MachineReport } from '../../proto/gen/maintenance.ts'
import type { Maintenance } from '../../proto/gen/objects.ts'
import type { Order } from '../shared/api-types/maintenance.ts'
import { sleep, type Clock } from '../shared/base/clock.ts'
import { toPlainText } from '../shared/base/safe-text.ts'
import type { ControlClient } from '../shared/peer/control-client.ts'
import type { Peers } from '../shared/peer/index.ts'

export { ThisMachine } from './this-machine.ts'

interface CoordinatorComponents {
  readonly clock: Clock
  readonly control: ControlClient
  readonly peers: Pick<Peers, 'call'>
}

const ROUND_MS = 1_000
const PROBE_TIMEOUT_MS = 5_000
/** Some may be lost. */
const DATAGRAMS = 3

/**
 * Works until the maintenance has ended. In a trial, it asks the nodes once. It keeps no state, so it can stop at any
 * time.
 */
export async function coordinate(components: CoordinatorComponents, signal: AbortSignal): Promise<void> {
  const { clock, control, peers } = components
  let reports: readonly MachineReport[] = []
  for (let round = 0; ; round += 1) {
    const { id, orders } = await control.advanceMaintenance({ reports }, signal)
    const { maintenance } = await control.getCluster({ reference: '' }, signal)
    if (maintenance?.id !== id || (maintenance.state === 'trial' && round > 0)) return
    reports = await Promise.all(
      Object.entries(orders).map(([nodeId, order]) => tell(peers, maintenance, nodeId, order as Order, signal)),
    )
    await sleep(clock, ROUND_MS, signal)
  }
}

async function tell(
  peers: CoordinatorComponents['peers'],
  { id, timeoutMs, members, upgrade }: Maintenance,
  nodeId: string,
  order: Order,
  signal: AbortSignal,
): Promise<MachineReport> {
  const bootId = members.find((member) => member.nodeId === nodeId)?.bootId ?? ''
  const request = { id, order, timeoutMs, bootId, upgrade: order === 'prepare' ? upgrade : undefined }
  // eslint-disable-next-line essaim/no-discarded-errors -- `silent` means unknown, and the order is repeated
  return peers.call(nodeId, 'machine.order', request, { signal }).then(
    (report) => MachineReport.fromPartial({ ...report, nodeId, id, error: toPlainText(report.error) }),
    () => MachineReport.fromPartial({ nodeId, id, state: 'silent' }),
  )
}

/**
 * Returns false if a TCP port accepts no connection. A UDP port only gets datagrams, which the machine has to confirm.
 */
export async function tryPort(host: string, port: number, protocol: string): Promise<boolean> {
  if (protocol === 'udp') {
    const socket = createSocket(isIPv6(host) ? 'udp6' : 'udp4').on('error', () => undefined)
    for (let sent = 0; sent < DATAGRAMS; sent += 1) await new Promise((done) => socket.send('essaim', port, host, done))
    socket.close()
    return true
  }
  const socket = connect({ host, port }).on('error', () => undefined)
  // eslint-disable-next-line essaim/no-discarded-errors -- every error fails the probe
  return once(socket, 'connect', { signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) })
    .then(
      () => true,
      () => false,
    )
    .finally(() => socket.destroy())
}
