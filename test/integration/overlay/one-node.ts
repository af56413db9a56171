/**
 * A cluster of one node. The task `web` has a published port and a VIP, and shares an overlay with the task `client`.
 */
import type { TestContext } from 'node:test'
import type { ClusterNetworkState, NetworkDefinition } from '../../../src/overlay/index.ts'
import { Lab, sandboxRequest, type Host, type LineProcess } from './hosts.ts'

export const NODE = '198.18.0.11'
export const CLIENT = '10.0.1.12'
export const VIP = '10.0.1.2'

const overlay = (id: string, vni: number, prefix: string): NetworkDefinition => ({
  id,
  name: id,
  driver: 'overlay',
  scope: 'swarm',
  subnets: [{ subnet: `${prefix}.0/24`, gateway: `${prefix}.1` }],
  internal: false,
  attachable: false,
  ingress: id === 'ingress',
  ipv6: false,
  labels: {},
  options: {},
  vni,
  createdAtMs: 0,
})

const ENDPOINTS = [
  { taskId: 'web', networkId: 'shop', address: '10.0.1.11/24', aliases: [] },
  { taskId: 'web', networkId: 'ingress', address: '10.255.0.11/24', aliases: [] },
  { taskId: 'client', networkId: 'shop', address: `${CLIENT}/24`, aliases: [] },
]
const PORTS = (['tcp', 'udp'] as const).map((protocol) => ({ protocol, publishedPort: 8080, targetPort: 80 }))

export const stateWith = (dataPathAddress: string): ClusterNetworkState => ({
  sequence: 1,
  nodeId: 'n1',
  dataPathPort: 4789,
  dataPathAddress,
  networks: [overlay('ingress', 4096, '10.255.0'), overlay('shop', 4097, '10.0.1')],
  peers: [{ nodeId: 'n1', vtepAddress: dataPathAddress, ordinal: 1, ingressAddress: '10.255.0.1/24' }],
  services: [
    { serviceId: 'web', name: 'web', aliases: [], mode: 'vip', networkId: 'ingress', ports: PORTS },
    { serviceId: 'web', name: 'web', aliases: [], mode: 'vip', networkId: 'shop', virtualAddress: VIP, ports: [] },
  ],
  endpoints: ENDPOINTS.map((each) => ({
    ...each,
    serviceId: each.taskId,
    nodeId: 'n1',
    name: each.taskId,
    serving: true,
  })),
})

interface Started {
  readonly lab: Lab
  readonly host: Host
  /** Namespaces of the tasks. */
  readonly web: string
  readonly client: string
  readonly server: LineProcess
}

/** Starts a cluster of one node with both tasks. */
export async function started(t: TestContext, dataPathAddress: string): Promise<Started> {
  const lab = new Lab(1)
  t.after(() => lab.close())
  const host = lab.hosts[0]!
  await host.start()
  await host.call('program', [stateWith(dataPathAddress)])
  const task = async (taskId: string): Promise<string> => {
    const endpoints = ENDPOINTS.filter((each) => each.taskId === taskId).map((each) => ({ ...each, driverOptions: {} }))
    return (await host.plane.createSandbox(sandboxRequest(taskId, [], { endpoints, taskId }))).netnsPath
  }
  const web = await task('web')
  const client = await task('client')
  return { lab, host, web, client, server: await lab.server(web, 'web') }
}
