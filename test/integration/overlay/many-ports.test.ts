/** All ports of a service share one chain. Each must still lead to its own target port, and to every backend. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ClusterNetworkState } from '../../../src/overlay/index.ts'
import { sandboxRequest } from './hosts.ts'
import { NODE, started, stateWith } from './one-node.ts'

type Ports = ClusterNetworkState['services'][number]['ports']

const BACKENDS = { first: '10.255.0.21/24', second: '10.255.0.22/24' }

const SHIFTED: Ports = Array.from({ length: 2_001 }, (_, index) => ({
  protocol: 'udp',
  publishedPort: 10_000 + index,
  targetPort: 20_000 + index,
}))

/** Adds the service `media` beside `web`. */
function stateWithMedia(sequence: number, ports: Ports): ClusterNetworkState {
  const state = stateWith(NODE)
  const media = { serviceId: 'media', networkId: 'ingress', aliases: [] }
  const endpoints = Object.entries(BACKENDS).map(([taskId, address]) => {
    return { ...media, taskId, name: taskId, address, nodeId: 'n1', serving: true }
  })
  return {
    ...state,
    sequence,
    services: [...state.services, { ...media, name: 'media', mode: 'vip', ports }],
    endpoints: [...state.endpoints, ...endpoints],
  }
}

test('each of 2,003 ports of a service leads to its own target port on every backend', async (t) => {
  const { lab, host } = await started(t, NODE)
  const limited = { protocol: 'tcp', publishedPort: 9_000, targetPort: 20_000, hostAddress: NODE } as const
  const tcp = { protocol: 'tcp', publishedPort: 10_000, targetPort: 22_000 } as const
  await host.call('program', [stateWithMedia(2, [...SHIFTED, limited, tcp])])
  for (const [taskId, address] of Object.entries(BACKENDS)) {
    const endpoints = [{ networkId: 'ingress', address, aliases: [], driverOptions: {} }]
    const { netnsPath } = await host.plane.createSandbox(sandboxRequest(taskId, [], { endpoints, taskId }))
    for (const port of [20_000, 22_000]) await lab.server(netnsPath, `${taskId}:${port}`, port)
  }
  const caller = lab.caller(lab.outside)
  const call = async (protocol: string, port: number): Promise<string> =>
    (await caller(`${protocol} ${NODE} ${port}`)).split(' ')[0]!
  const assertLeads = async (protocol: string, port: number, targetPort: number): Promise<void> => {
    const servers = [await call(protocol, port), await call(protocol, port)]
    assert.deepEqual(servers.toSorted(), [`first:${targetPort}`, `second:${targetPort}`])
  }

  await assertLeads('udp', 10_000, 20_000)
  await assertLeads('udp', 12_000, 22_000)
  await assertLeads('tcp', 10_000, 22_000)
  await assertLeads('tcp', 9_000, 20_000)
  assert.equal(await call('tcp', 8_080), 'web')
  assert.equal(host.sh('nft list table ip essaim').match(/dnat to numgen/g)?.length, 1)

  await host.call('program', [stateWithMedia(3, [{ ...tcp, targetPort: 20_000 }])])
  await assertLeads('tcp', 10_000, 20_000)
  assert.equal(await caller(`udp ${NODE} 10000`), 'ERROR ECONNREFUSED')
})
