/** The source addresses that a task sees on its published port. It drops those of its own overlays as forged. */
import assert from 'node:assert/strict'
import { it, type TestContext } from 'node:test'
import type { ClusterNetworkState, NetworkDefinition } from '../../../src/overlay/index.ts'
import { Lab, sandboxRequest, sh, type Host, type LineProcess } from './hosts.ts'

const NODE = '198.18.0.11'
const CLIENT = '10.0.1.12'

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

const stateWith = (dataPathAddress: string): ClusterNetworkState => ({
  sequence: 1,
  nodeId: 'n1',
  dataPathPort: 4789,
  dataPathAddress,
  networks: [overlay('ingress', 4096, '10.255.0'), overlay('shop', 4097, '10.0.1')],
  peers: [{ nodeId: 'n1', vtepAddress: dataPathAddress, ordinal: 1, ingressAddress: '10.255.0.1/24' }],
  services: [{ serviceId: 'web', name: 'web', aliases: [], mode: 'vip', networkId: 'ingress', ports: PORTS }],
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
async function started(t: TestContext, dataPathAddress: string): Promise<Started> {
  const lab = new Lab(1)
  t.after(() => lab.close())
  const host = lab.hosts[0]!
  await host.start()
  await host.call('program', [stateWith(dataPathAddress)])
  const task = async (taskId: string): Promise<string> => {
    const endpoints = ENDPOINTS.filter((each) => each.taskId === taskId).map((each) => ({ ...each, driverOptions: {} }))
    return (await host.plane.createSandbox(sandboxRequest(taskId, [], { endpoints, taskId }))).netnsPath
  }
  const [web, client] = [await task('web'), await task('client')]
  return { lab, host, web, client, server: await lab.server(web, 'web') }
}

for (const [advertised, seen] of [
  [NODE, NODE],
  ['203.0.113.5', '203.0.113.5'],
  ['127.0.0.1', '192.0.0.8'],
  ['fd00:198::11', '192.0.0.8'],
] as const) {
  it(`a task reaches a published port of its own node, which advertises ${advertised}`, async (t) => {
    const { lab, client } = await started(t, advertised)
    for (const transport of ['tcp', 'udp'] as const)
      assert.deepEqual(await lab.ask(client, transport, NODE, 8080), [`web ${seen}`])
  })
}

it("a connection that has the task's own address, as with earlier versions, continues after an upgrade", async (t) => {
  const { lab, host, web, client } = await started(t, NODE)
  await host.kill()
  host.sh('nft flush chain ip essaim e_post')
  const rules = (): string => sh(`nsenter --net=${web} nft -a list table ip essaim`)
  const [, chain, handle] = /chain (\w+) \{[^}]*ip saddr 10\.0\.1\.0\/24 .*drop # handle (\d+)/.exec(rules()) ?? []
  sh(`nsenter --net=${web} nft delete rule ip essaim ${chain!} handle ${handle!}`)
  const held = await lab.hold(client, NODE, 8080)
  await host.start()
  await host.call('program', [{ ...stateWith(NODE), sequence: 2 }])
  assert.match(rules(), /ip saddr 10\.0\.1\.0\/24 .*drop/)
  held.say('?')
  assert.equal(await held.line(), `web ${CLIENT}`)
})

it("a machine on the LAN can use the address of another machine, or of another node's bridge network", async (t) => {
  const { lab, host, server } = await started(t, NODE)
  // Like most nodes, this one has a route to every address.
  host.sh('ip route add default via 198.18.0.10')
  for (const source of ['198.18.0.99', '172.30.0.2']) {
    sh(`nsenter --net=${lab.outside} sh -c 'echo | socat -u - UDP4:${NODE}:8080,bind=${source},ip-transparent'`)
    assert.equal(await server.line(), source)
  }
})
