import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import type { ClusterNetworkState, NetworkDefinition, SandboxState } from '../../../src/overlay/index.ts'
import { eventually } from '../../kit/cluster.ts'
import { Flows } from '../../kit/flows.ts'
import {
  here,
  kernelHasSctp,
  Lab,
  networkRequest,
  sandboxRequest,
  sh,
  tried,
  type LineProcess,
  type Host,
} from './hosts.ts'
import { withoutTraffic } from '../../kit/rules-text.ts'

type Endpoint = ClusterNetworkState['endpoints'][number]
type Service = ClusterNetworkState['services'][number]

/** With three backends, the chance that one of them gets no flow is 1 in 16,000. */
const FLOWS = 24

/** The chance that this many calls miss one of three backends is 1 in 10^13. */
const MANY = 80

const overlay = (
  id: string,
  vni: number,
  subnet: string,
  parts: Partial<NetworkDefinition> = {},
): NetworkDefinition => ({
  id,
  name: id,
  driver: 'overlay',
  scope: 'swarm',
  subnets: [{ subnet, gateway: subnet.replace(/\.0\/\d+$/, '.1') }],
  internal: false,
  attachable: true,
  ingress: false,
  ipv6: false,
  labels: {},
  options: {},
  vni,
  createdAtMs: 0,
  ...parts,
})

const NETWORKS = [
  overlay('ingress', 4096, '10.255.0.0/16', { ingress: true }),
  overlay('shop', 4097, '10.0.1.0/24'),
  overlay('vault', 4098, '10.0.2.0/24', { internal: true }),
  overlay('back', 4099, '10.0.3.0/24'),
]

interface Task {
  readonly id: string
  readonly host: number
  readonly service: string
  readonly addresses: Readonly<Record<string, string>>
  serving: boolean
}

/** Replaces the manager: holds the cluster's state, and gives each host its part. */
class Cluster {
  readonly lab: Lab
  readonly tasks = new Map<string, Task>()
  readonly services: Service[] = []
  readonly sandboxes = new Map<string, SandboxState>()
  readonly servers = new Map<string, LineProcess>()
  #sequence = 0

  constructor(lab: Lab) {
    this.lab = lab
  }

  host(index: number): Host {
    return this.lab.hosts[index - 1]!
  }

  state(index: number): ClusterNetworkState {
    const endpoints = [...this.tasks.values()].flatMap((task) =>
      Object.entries(task.addresses).map(([networkId, address]): Endpoint => ({
        taskId: task.id,
        networkId,
        serviceId: task.service,
        nodeId: `n${task.host}`,
        address: `${address}/${networkId === 'ingress' ? 16 : 24}`,
        name: `${task.service}.${task.id}`,
        aliases: [],
        serving: task.serving,
      })),
    )
    return {
      sequence: this.#sequence,
      nodeId: `n${index}`,
      dataPathPort: 4789,
      dataPathAddress: this.host(index).address,
      networks: NETWORKS,
      peers: this.lab.hosts.map((host, position) => ({
        nodeId: `n${position + 1}`,
        vtepAddress: host.address,
        ordinal: position + 1,
        ingressAddress: `10.255.0.${position + 1}/16`,
      })),
      services: this.services,
      endpoints,
    }
  }

  /** Resolves when every host has the state. */
  async program(): Promise<void> {
    this.#sequence += 1
    await Promise.all(this.lab.hosts.map((host, index) => host.call('program', [this.state(index + 1)])))
  }

  /** A task with an echo server on port 80. */
  async run(
    id: string,
    host: number,
    service: string,
    addresses: Readonly<Record<string, string>>,
  ): Promise<SandboxState> {
    this.tasks.set(id, { id, host, service, addresses, serving: false })
    await this.program()
    const endpoints = Object.entries(addresses).map(([networkId, address]) => ({
      networkId,
      address: `${address}/${networkId === 'ingress' ? 16 : 24}`,
      aliases: [],
      driverOptions: {},
    }))
    const state = await this.host(host).plane.createSandbox(sandboxRequest(id, [], { endpoints, taskId: id }))
    this.sandboxes.set(id, state)
    this.servers.set(id, await this.lab.server(state.netnsPath, id))
    return state
  }

  async serve(...ids: readonly string[]): Promise<void> {
    for (const id of ids) this.tasks.get(id)!.serving = true
    await this.program()
  }

  /** Removes a task without withdrawing it. */
  async die(id: string): Promise<void> {
    const task = this.tasks.get(id)!
    this.tasks.delete(id)
    await this.servers.get(id)?.end()
    await this.host(task.host).plane.destroySandbox(this.sandboxes.get(id)!.containerId)
    this.sandboxes.delete(id)
    await this.program()
  }

  netns(id: string): string {
    return this.sandboxes.get(id)!.netnsPath
  }
}

const VIP = '10.0.1.200'
const names = (responses: readonly string[]): string[] =>
  [...new Set(responses.map((response) => response.split(' ')[0] ?? ''))].toSorted()
const clients = (responses: readonly string[]): string[] =>
  [...new Set(responses.map((response) => response.split(' ')[1] ?? ''))].toSorted()

describe('a cluster of three hosts', () => {
  let lab: Lab
  let cluster: Cluster
  let untouched: string[]

  before(async () => {
    lab = new Lab(3)
    cluster = new Cluster(lab)
    untouched = lab.hosts.map((host) => host.leftovers())
    await Promise.all(lab.hosts.map((host) => host.start()))
    const web = { serviceId: 'web', name: 'web', aliases: ['shopfront'], mode: 'vip' as const }
    cluster.services.push({ ...web, networkId: 'shop', virtualAddress: VIP, ports: [] })
    const ports = [
      { protocol: 'tcp' as const, publishedPort: 8080, targetPort: 80 },
      { protocol: 'udp' as const, publishedPort: 8080, targetPort: 80 },
    ]
    cluster.services.push({ ...web, networkId: 'ingress', ports })
    cluster.services.push({ serviceId: 'db', name: 'db', aliases: [], mode: 'dnsrr', networkId: 'shop', ports: [] })
    await cluster.program()
    await cluster.run('w1', 1, 'web', { shop: '10.0.1.11', ingress: '10.255.1.1' })
    await cluster.run('w2', 2, 'web', { shop: '10.0.1.21', ingress: '10.255.2.1' })
    await cluster.run('w3', 3, 'web', { shop: '10.0.1.31', ingress: '10.255.3.1' })
    await cluster.run('d1', 1, 'db', { shop: '10.0.1.12' })
    await cluster.run('d2', 2, 'db', { shop: '10.0.1.22' })
  })

  after(() => lab.close())

  it("the cluster's network reaches tasks on other hosts by address, with their own address, before they serve", async () => {
    assert.deepEqual(await lab.ask(cluster.netns('d1'), 'tcp', '10.0.1.22', 80), ['d2 10.0.1.12'])
    assert.deepEqual(await lab.ask(cluster.netns('d1'), 'udp', '10.0.1.31', 80), ['w3 10.0.1.12'])
  })

  it("the cluster's network refuses a VIP and a published port without backends immediately", async () => {
    assert.deepEqual(await lab.ask(cluster.netns('d1'), 'tcp', VIP, 80), ['ERROR ECONNREFUSED'])
    assert.match((await lab.ask(cluster.netns('d1'), 'udp', VIP, 80))[0]!, /^ERROR E/)
    assert.deepEqual(await lab.ask(lab.outside, 'tcp', '198.18.0.12', 8080), ['ERROR ECONNREFUSED'])
    assert.equal(lab.resolve(cluster.netns('d1'), 'db'), 'NXDOMAIN')
  })

  it("the cluster's network balances a VIP over the tasks that serve, each seeing its client", async () => {
    await cluster.serve('w1', 'w2', 'w3', 'd1', 'd2')
    const responses = await lab.ask(cluster.netns('d1'), 'tcp', VIP, 80, MANY)
    assert.deepEqual(names(responses), ['w1', 'w2', 'w3'])
    assert.deepEqual(clients(responses), ['10.0.1.12'])
    assert.deepEqual(names(await lab.ask(cluster.netns('d1'), 'udp', VIP, 80, MANY)), ['w1', 'w2', 'w3'])
    const own = await lab.ask(cluster.netns('w1'), 'tcp', VIP, 80, MANY)
    assert.deepEqual(names(own), ['w1', 'w2', 'w3'], 'a task reaches itself by its VIP too')
  })

  it('a VIP and the mesh take turns, and do not always begin with the same task', async () => {
    const firsts = { vip: new Set<string>(), mesh: new Set<string>() }
    const targets = [
      [firsts.vip, cluster.netns('d1'), VIP, 80],
      [firsts.mesh, lab.outside, '198.18.0.11', 8080],
    ] as const
    // By chance, 15 rounds would begin with the same task once in five million runs.
    for (let round = 0; round < 15; round += 1) {
      cluster.tasks.get('w3')!.serving = false
      await cluster.program()
      await cluster.serve('w1', 'w2', 'w3')
      for (const [seen, client, address, port] of targets) {
        const responses = await lab.ask(client, 'tcp', address, port, 3)
        assert.deepEqual(names(responses), ['w1', 'w2', 'w3'])
        seen.add(names(responses.slice(0, 1)).join())
      }
    }
    assert.ok(firsts.vip.size > 1 && firsts.mesh.size > 1)
  })

  it("the cluster's network resolves names of services, tasks and addresses", () => {
    const at = cluster.netns('d2')
    assert.equal(lab.resolve(at, 'web'), VIP)
    assert.equal(lab.resolve(at, 'shopfront'), VIP)
    assert.equal(lab.resolve(at, 'web.shop'), VIP)
    assert.equal(lab.resolve(at, 'tasks.web'), '10.0.1.11 10.0.1.21 10.0.1.31')
    assert.equal(lab.resolve(at, 'db'), '10.0.1.12 10.0.1.22')
    assert.equal(lab.resolve(at, 'web.w3'), '10.0.1.31')
    assert.equal(lab.resolve(at, '31.1.0.10.in-addr.arpa', 'ptr'), 'web.w3.shop')
    assert.equal(lab.resolve(at, cluster.sandboxes.get('d2')!.containerId.slice(0, 12)), '10.0.1.22')
  })

  it("the cluster's network serves a published port on every host, and preserves the client's address", async () => {
    for (const host of ['198.18.0.11', '198.18.0.12', '198.18.0.13']) {
      const responses = await lab.ask(lab.outside, 'tcp', host, 8080, MANY)
      assert.deepEqual(names(responses), ['w1', 'w2', 'w3'], host)
      assert.deepEqual(clients(responses), ['198.18.0.10'], host)
      const datagrams = await lab.ask(lab.outside, 'udp', host, 8080, MANY)
      assert.deepEqual(names(datagrams), ['w1', 'w2', 'w3'], host)
      assert.deepEqual(clients(datagrams), ['198.18.0.10'], host)
    }
  })

  it("the cluster's network serves a published port on loopback and to the task itself", async () => {
    assert.deepEqual(names(await lab.ask(lab.hosts[0]!.netns, 'tcp', '127.0.0.1', 8080, MANY)), ['w1', 'w2', 'w3'])
    assert.deepEqual(names(await lab.ask(lab.hosts[0]!.netns, 'tcp', '198.18.0.11', 8080, MANY)), ['w1', 'w2', 'w3'])
    assert.deepEqual(names(await lab.ask(cluster.netns('w1'), 'tcp', '198.18.0.11', 8080, MANY)), ['w1', 'w2', 'w3'])
    assert.deepEqual(names(await lab.ask(cluster.netns('d2'), 'tcp', '198.18.0.11', 8080, MANY)), ['w1', 'w2', 'w3'])
  })

  it("the cluster's network separates connections from one client port to one task through different hosts", async () => {
    for (const id of ['w1', 'w2']) cluster.tasks.get(id)!.serving = false
    await cluster.program()
    try {
      // These ports are below the ephemeral range, in which some ports are still in TIME_WAIT.
      for (let port = 20_001; port <= 20_004; port += 1) {
        const held = await Promise.all(lab.hosts.map((host) => lab.hold(lab.outside, host.address, 8080, port)))
        for (const round of [1, 2]) {
          for (const [index, connection] of held.entries()) {
            connection.say('?')
            assert.equal(await connection.line(), 'w3 198.18.0.10', `port ${port}, host ${index + 1}, request ${round}`)
          }
        }
        await Promise.all(held.map((connection) => connection.end()))
      }
    } finally {
      // The tests that follow are about three tasks.
      await cluster.serve('w1', 'w2')
    }
  })

  it("the cluster's network works when bridged packets bypass the host firewall", async () => {
    for (const host of lab.hosts) host.sh('sysctl -qw net.bridge.bridge-nf-call-iptables=0')
    assert.deepEqual(clients(await lab.ask(lab.outside, 'tcp', '198.18.0.12', 8080, 12)), ['198.18.0.10'])
    assert.deepEqual(names(await lab.ask(cluster.netns('d1'), 'tcp', VIP, 80, MANY)), ['w1', 'w2', 'w3'])
    assert.deepEqual(names(await lab.ask(cluster.netns('w1'), 'tcp', '198.18.0.11', 8080, MANY)), ['w1', 'w2', 'w3'])
    for (const host of lab.hosts) host.sh('sysctl -qw net.bridge.bridge-nf-call-iptables=1')
  })

  it("the cluster's network allows outgoing connections and blocks incoming ones", async () => {
    await lab.server(lab.outside, 'outside', 7000)
    assert.deepEqual(await lab.ask(cluster.netns('d1'), 'tcp', '198.18.0.10', 7000), ['outside 198.18.0.11'])
    assert.deepEqual(await lab.ask(cluster.netns('w2'), 'tcp', '198.18.0.10', 7000), ['outside 198.18.0.12'])
  })

  it("the cluster's network allows outgoing connections of a task that is only on the ingress network", async () => {
    await cluster.run('p1', 1, 'plain', { ingress: '10.255.1.9' })
    for (const transport of ['tcp', 'udp'] as const)
      assert.deepEqual(await lab.ask(cluster.netns('p1'), transport, '198.18.0.10', 7000), ['outside 198.18.0.11'])
    await cluster.die('p1')
  })

  it("the cluster's network isolates an internal network even if it has a published port", async () => {
    const ports = [{ protocol: 'tcp' as const, publishedPort: 8443, targetPort: 80 }]
    const vault = { serviceId: 'vault', name: 'vault', aliases: [], mode: 'vip' as const }
    cluster.services.push(
      { ...vault, networkId: 'vault', virtualAddress: '10.0.2.200', ports: [] },
      { ...vault, networkId: 'ingress', ports },
    )
    await cluster.run('v1', 2, 'vault', { vault: '10.0.2.21', ingress: '10.255.2.9' })
    await cluster.serve('v1')
    assert.deepEqual(await lab.ask(lab.outside, 'tcp', '198.18.0.13', 8443), ['v1 198.18.0.10'])
    const outside = await lab.server(lab.outside, 'stranger', 7005)
    const host = await lab.server(lab.hosts[1]!.netns, 'host', 7006)
    sh(
      `nsenter --net=${cluster.netns('w2')} ip route add 10.255.2.9 via 10.255.0.2 dev ${cluster.sandboxes.get('w2')!.endpoints.at(-1)!.interfaceName} onlink`,
    )
    sh(
      `nsenter --net=${cluster.netns('w3')} ip route add 10.255.2.9 dev ${cluster.sandboxes.get('w3')!.endpoints.at(-1)!.interfaceName}`,
    )
    const closed: readonly (readonly [from: string, transport: 'tcp' | 'udp', address: string, port: number])[] = [
      ['v1', 'tcp', '198.18.0.10', 7005],
      ['v1', 'udp', '198.18.0.10', 7005],
      ['v1', 'udp', '10.255.0.2', 7006],
      ['v1', 'tcp', '198.18.0.12', 7006],
      ['v1', 'tcp', '10.255.0.2', 8080],
      ['v1', 'tcp', '10.255.0.1', 8080],
      // Tenants cannot reach each other through the ingress network, not even through its gateway.
      ['w3', 'tcp', '10.255.2.9', 80],
      ['w1', 'tcp', '10.255.2.9', 80],
      ['w2', 'tcp', '10.255.2.9', 80],
    ]
    const responses = await Promise.all(
      closed.map(
        async ([from, ...to]) => `${from} ${to.join(' ')}: ${(await lab.ask(cluster.netns(from), ...to))[0]!}`,
      ),
    )
    assert.deepEqual(
      responses.filter((response) => !response.includes(': ERROR')),
      [],
    )
    // No datagram arrived in one direction either.
    await lab.ask(lab.hosts[1]!.netns, 'udp', '198.18.0.10', 7005)
    assert.equal(await outside.line(), '198.18.0.12')
    await lab.ask(lab.outside, 'udp', '198.18.0.12', 7006)
    assert.equal(await host.line(), '198.18.0.10')
    for (const id of ['w2', 'w3']) sh(`nsenter --net=${cluster.netns(id)} ip route del 10.255.2.9`)
    for (const companion of [outside, host]) await companion.end()
    await cluster.die('v1')
  })

  it("the cluster's network prevents tasks from spoofing addresses", async () => {
    const at = cluster.netns('d1')
    const neighbour = await lab.server(cluster.netns('w1'), 'neighbour', 81)
    sh(`nsenter --net=${at} ip addr add 10.0.1.77/24 dev eth0`)
    await lab.ask(at, 'udp', '10.0.1.11', 81, 1, '10.0.1.77')
    assert.deepEqual(await lab.ask(at, 'udp', '10.0.1.11', 81), ['neighbour 10.0.1.12'])
    assert.equal(await neighbour.line(), '10.0.1.12', 'the forged datagram never came')
    sh(`nsenter --net=${at} ip addr del 10.0.1.77/24 dev eth0`)
    await neighbour.end()
  })

  it("the cluster's network lets no machine on the LAN use a task's address, even through a node that lacks the task's network", async () => {
    const ports = [{ protocol: 'udp' as const, publishedPort: 8053, targetPort: 53 }]
    cluster.services.push({ serviceId: 'till', name: 'till', aliases: [], mode: 'vip', networkId: 'ingress', ports })
    await cluster.run('t1', 1, 'till', { back: '10.0.3.11', vault: '10.0.2.11', ingress: '10.255.1.8' })
    await cluster.run('t2', 2, 'clerk', { back: '10.0.3.21' })
    await cluster.serve('t1')
    const till = await lab.server(cluster.netns('t1'), 'till', 53)
    const endpoints = [
      { networkId: 'back', address: '10.0.3.12/24', aliases: [], driverOptions: {} },
      { networkId: 'vault', address: '10.0.2.12/24', aliases: [], driverOptions: {} },
    ]
    const published = [{ protocol: 'udp' as const, containerPort: 53, hostAddress: '', hostPort: 8054 }]
    const direct = await cluster.host(1).plane.createSandbox(sandboxRequest('t3', [], { endpoints, ports: published }))
    const beside = await lab.server(direct.netnsPath, 'beside', 53)
    for (const host of lab.hosts) host.sh('sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.eth0.rp_filter=0')
    for (const [listener, node, port] of [
      [till, '198.18.0.13', 8053],
      [till, '198.18.0.11', 8053],
      [beside, '198.18.0.11', 8054],
    ] as const) {
      for (const source of ['10.0.3.21', '10.0.2.21', '198.18.0.10'])
        sh(`nsenter --net=${lab.outside} sh -c 'echo | socat -u - UDP4:${node}:${port},bind=${source},ip-transparent'`)
      // This node has no route for the internal network, so a machine may have that address. The container sees
      // another.
      if (listener === beside) assert.equal(await listener.line(), '192.0.0.8')
      assert.equal(await listener.line(), '198.18.0.10', `${node}:${port}`)
    }
    // Real tasks, and programs on their node, come with the node's address.
    assert.deepEqual(await lab.ask(cluster.netns('t2'), 'udp', '198.18.0.12', 8053), ['till 198.18.0.12'])
    assert.deepEqual(await lab.ask(cluster.host(2).netns, 'udp', '198.18.0.12', 8053), ['till 198.18.0.12'])
    await Promise.all([till.end(), beside.end(), cluster.host(1).plane.destroySandbox(direct.containerId)])
    cluster.services.pop()
    for (const id of ['t1', 't2']) await cluster.die(id)
  })

  it('CVE-2026-92542: the overlay lets no user of a node send VXLAN packets, although users reach tasks', async () => {
    const neighbour = await lab.server(cluster.netns('w1'), 'neighbour', 81)
    const asUser = (script: string, ...args: readonly string[]): Promise<string> =>
      lab.companion(cluster.host(2).netns, ['env', 'SEND_AS=65534', process.execPath, here(script), ...args]).line()
    await asUser('./vxlan-forger.ts', cluster.host(1).address, '4789', '4097', '10.0.1.101', '10.0.1.11', '81')
    await lab.ask(cluster.netns('d2'), 'udp', '10.0.1.11', 81)
    assert.equal(await neighbour.line(), '10.0.1.22', 'no forged datagram came')
    for (const id of ['w2', 'w3']) cluster.tasks.get(id)!.serving = false
    await cluster.serve('w1')
    const responses = [
      await asUser('./echo-client.ts', 'tcp', '127.0.0.1', '8080', '1', ''),
      await asUser('./echo-client.ts', 'udp', '127.0.0.1', '8080', '1', ''),
    ]
    await cluster.serve('w2', 'w3')
    assert.deepEqual(responses, ['w1 10.255.0.2', 'w1 10.255.0.2'])
    await neighbour.end()
  })

  it("the cluster's network takes VXLAN packets from other nodes only", async () => {
    const neighbour = await lab.server(cluster.netns('w1'), 'neighbour', 81)
    const [first, second] = lab.hosts as [Host, Host, Host]
    const [near, far] = await Promise.all(
      [first, second].map((host) => host.plane.createSandbox(sandboxRequest('forger', ['bridge']))),
    )
    const forgers: readonly (readonly [netns: string, node: string])[] = [
      [lab.outside, first.address],
      [near!.netnsPath, first.address],
      [near!.netnsPath, '172.17.0.1'],
      [far!.netnsPath, first.address],
      [cluster.netns('d2'), first.address],
    ]
    for (const [index, [netns, node]] of forgers.entries()) {
      const args = [node, '4789', '4097', `10.0.1.${101 + index}`, '10.0.1.11', '81']
      await lab.companion(netns, [process.execPath, here('./vxlan-forger.ts'), ...args]).line()
    }
    assert.deepEqual(await lab.ask(cluster.netns('d2'), 'udp', '10.0.1.11', 81), ['neighbour 10.0.1.22'])
    const heard: string[] = []
    while (heard.at(-1) !== '10.0.1.22') heard.push(await neighbour.line())
    assert.deepEqual(heard, ['10.0.1.22'], 'no forged datagram came')
    await first.plane.destroySandbox(near!.containerId)
    await second.plane.destroySandbox(far!.containerId)
    await neighbour.end()
  })

  it("the cluster's network lets root of a node send packets into an overlay in which the node has no task", async () => {
    await cluster.run('b1', 1, 'books', { back: '10.0.3.13' })
    const args = [cluster.host(1).address, '4789', '4099', '10.0.3.101', '10.0.3.13', '80']
    await lab.companion(cluster.host(3).netns, [process.execPath, here('./vxlan-forger.ts'), ...args]).line()
    assert.equal(await cluster.servers.get('b1')!.line(), '10.0.3.101')
    await cluster.die('b1')
  })

  it("the cluster's network blocks access from a local internal network to the ports of the mesh", async () => {
    const host = lab.hosts[0]!
    await host.plane.createNetwork(networkRequest('inside', { internal: true }))
    const one = await host.plane.createSandbox(sandboxRequest('inner', ['inside']))
    const gateway = (await host.plane.network('inside'))!.subnets[0]!.gateway!
    sh(`nsenter --net=${one.netnsPath} ip route add default via ${gateway}`)
    const closed = [gateway, host.address, '10.255.0.1']
    const responses = await Promise.all(closed.map((address) => lab.ask(one.netnsPath, 'tcp', address, 8080)))
    for (const [index, [response]] of responses.entries()) assert.match(response!, /^ERROR/, closed[index])
    await host.plane.destroySandbox(one.containerId)
    await host.plane.removeNetwork('inside')
  })

  it("the cluster's network fails an address that does not exist quickly", async () => {
    assert.deepEqual(await lab.ask(cluster.netns('d1'), 'tcp', '10.0.1.250', 80), ['ERROR EHOSTUNREACH'])
  })

  it("the cluster's network keeps connections of a backend that leaves, and sends new ones elsewhere", async () => {
    cluster.tasks.get('w2')!.serving = false
    const held = await holdOn(cluster, 'w2')
    await cluster.program()
    held.say('?')
    assert.match(await held.line(), /^w2 /)
    assert.deepEqual(names(await lab.ask(cluster.netns('d1'), 'tcp', VIP, 80, MANY)), ['w1', 'w3'])
    assert.deepEqual(names(await lab.ask(lab.outside, 'tcp', '198.18.0.12', 8080, MANY)), ['w1', 'w3'])
    await cluster.serve('w2')
  })

  it("the cluster's network ends the connections to a dead backend immediately, also of a client that only waits", async () => {
    const held = await holdOn(cluster, 'w3')
    // Disconnect the task's host, so that it cannot close any connection.
    lab.hosts[2]!.sh('ip link set eth0 down')
    cluster.tasks.delete('w3')
    await cluster.program()
    assert.match(await held.line(), /^ERROR ECONN/)
    assert.deepEqual(names(await lab.ask(cluster.netns('d1'), 'tcp', VIP, 80, MANY)), ['w1', 'w2'])
    assert.deepEqual(names(await lab.ask(cluster.netns('d1'), 'udp', VIP, 80, MANY)), ['w1', 'w2'])
    lab.hosts[2]!.sh('ip link set eth0 up')
    cluster.tasks.set('w3', {
      id: 'w3',
      host: 3,
      service: 'web',
      addresses: { shop: '10.0.1.31', ingress: '10.255.3.1' },
      serving: true,
    })
    await cluster.program()
    assert.deepEqual(names(await lab.ask(cluster.netns('d1'), 'tcp', VIP, 80, MANY)), ['w1', 'w2', 'w3'])
  })

  it("the cluster's network moves UDP flows when their task drains or dies, and keeps connections until their task is gone", async () => {
    using inside = new Flows(cluster.netns('d1'), VIP, 80, FLOWS)
    using outside = new Flows(lab.outside, '198.18.0.12', 8080, FLOWS)
    using waiting = new Flows(lab.outside, '198.18.0.11', 8080, FLOWS, 'quiet')
    const all = [inside, outside, waiting]
    const none = (flows: Flows, transport: 'tcp' | 'udp', id: string): true => {
      const there = flows.at(transport, new Set([id]))
      if (there.length > 0 || (transport === 'udp' && flows.servers('udp').size < FLOWS))
        throw new Error(`${transport} at ${id}: ${there.join(' ')}`)
      return true
    }
    await eventually('every flow to get a response, and every task to have some', () =>
      Promise.resolve(
        all.every((flows) =>
          (['tcp', 'udp'] as const).every(
            (transport) =>
              flows.servers(transport).size === FLOWS && new Set(flows.servers(transport).values()).size === 3,
          ),
        ),
      ),
    )
    const connected = all.map((flows) => flows.at('tcp', new Set(['w2'])))
    cluster.tasks.get('w2')!.serving = false
    await cluster.program()
    for (const flows of all)
      await eventually('datagrams to leave the task that drains', () => Promise.resolve(none(flows, 'udp', 'w2')))
    assert.deepEqual(
      all.map((flows) => flows.at('tcp', new Set(['w2']))),
      connected,
      'connections stay',
    )
    await cluster.die('w2')
    for (const [index, flows] of all.entries()) {
      await eventually('connections to the removed task to end', () => Promise.resolve(none(flows, 'tcp', 'w2')))
      assert.deepEqual(
        flows.ends.map(({ flow }) => flow).toSorted((a, b) => a - b),
        connected[index],
      )
    }
    lab.hosts[2]!.sh('ip link set eth0 down')
    cluster.tasks.delete('w3')
    await cluster.program()
    for (const flows of all)
      await eventually('datagrams to leave the dead task', () => Promise.resolve(none(flows, 'udp', 'w3')))
    // This includes the idle client, which only its own host can notify.
    for (const flows of all)
      await eventually('connections to the dead task to end', () => Promise.resolve(none(flows, 'tcp', 'w3')))
    for (const { ended } of all.flatMap((flows) => flows.ends))
      assert.match(ended ?? '', /^(ECONNABORTED|ECONNRESET|EPIPE|end)$/)
    assert.match(
      (await lab.ask(cluster.netns('d1'), 'udp', '10.0.1.31', 80))[0] ?? '',
      /^ERROR (EPERM|ECONNREFUSED)$/,
      'a datagram to the dead address itself',
    )
    lab.hosts[2]!.sh('ip link set eth0 up')
    cluster.tasks.set('w3', {
      id: 'w3',
      host: 3,
      service: 'web',
      addresses: { shop: '10.0.1.31', ingress: '10.255.3.1' },
      serving: true,
    })
    await cluster.run('w2', 2, 'web', { shop: '10.0.1.21', ingress: '10.255.2.1' })
    await cluster.serve('w2')
  })

  it("the cluster's network skips and reports a mesh port that is in use on the host", async () => {
    const squatter = await lab.server(lab.hosts[0]!.netns, 'squatter', 9090)
    cluster.services.push({
      serviceId: 'web',
      networkId: 'ingress',
      name: 'web2',
      aliases: [],
      mode: 'vip',
      ports: [{ protocol: 'tcp', publishedPort: 9090, targetPort: 80 }],
    })
    await cluster.program()
    assert.deepEqual(names(await lab.ask(lab.outside, 'tcp', '198.18.0.11', 9090)), ['squatter'])
    assert.deepEqual(names(await lab.ask(lab.outside, 'tcp', '198.18.0.12', 9090, MANY)), ['w1', 'w2', 'w3'])
    assert.deepEqual(
      (await lab.hosts[0]!.plane.notices()).map((notice) => notice.code),
      ['mesh-port-taken'],
    )
    await squatter.end()
    cluster.services.pop()
    await cluster.program()
    assert.deepEqual(await lab.hosts[0]!.plane.notices(), [])
  })

  it("the cluster's network serves SCTP in the mesh, or reports that the kernel lacks it", async () => {
    cluster.services.push({
      serviceId: 'web',
      networkId: 'ingress',
      name: 'web3',
      aliases: [],
      mode: 'vip',
      ports: [{ protocol: 'sctp', publishedPort: 9091, targetPort: 80 }],
    })
    await cluster.program()
    const notices = await lab.hosts[0]!.plane.notices()
    assert.deepEqual(
      notices.map(({ code }) => code),
      kernelHasSctp() ? [] : ['mesh-protocol-missing'],
    )
    if (!kernelHasSctp())
      assert.match(notices[0]!.message, /^port 9091\/sctp of the mesh is not served here: .*this kernel has no SCTP$/)
    assert.equal(/sctp \. 9091 : goto/.test(lab.hosts[0]!.sh('nft list map ip essaim e_pub')), kernelHasSctp())
    cluster.services.pop()
    await cluster.program()
    assert.deepEqual(await lab.hosts[0]!.plane.notices(), [])
  })

  it("the cluster's network publishes a port of a task on its own host only", async () => {
    const endpoints = [{ networkId: 'shop', address: '10.0.1.15/24', aliases: [], driverOptions: {} }]
    const state = await lab.hosts[0]!.plane.createSandbox(
      sandboxRequest('hostmode', [], {
        endpoints,
        ports: [{ protocol: 'tcp', containerPort: 80, hostAddress: '', hostPort: 7777 }],
      }),
    )
    const server = await lab.server(state.netnsPath, 'hostmode')
    assert.deepEqual(await lab.ask(lab.outside, 'tcp', '198.18.0.11', 7777), ['hostmode 198.18.0.10'])
    assert.match((await lab.ask(lab.hosts[0]!.netns, 'tcp', '127.0.0.1', 7777))[0]!, /^hostmode/)
    assert.deepEqual(await lab.ask(lab.outside, 'tcp', '198.18.0.12', 7777), ['ERROR ECONNREFUSED'])
    await server.end()
    await lab.hosts[0]!.plane.destroySandbox(state.containerId)
  })

  it("the cluster's network continues while a host has no daemon, and repairs what happened meanwhile", async () => {
    const host = lab.hosts[1]!
    const held = await holdOn(cluster, 'w2')
    await host.kill()
    assert.deepEqual(clients(await lab.ask(lab.outside, 'tcp', '198.18.0.12', 8080, 12)), ['198.18.0.10'])
    held.say('?')
    assert.match(await held.line(), /^w2 /)
    host.sh(
      'ip link del vx4097; ip link del vx4096; nft delete table ip essaim; bridge fdb add 02:42:0a:00:01:63 dev veth0 master static 2>/dev/null || true',
    )
    await host.start()
    assert.deepEqual(
      clients(await lab.ask(lab.outside, 'tcp', '198.18.0.12', 8080, 12)),
      ['198.18.0.10'],
      'before any manager responded',
    )
    assert.deepEqual(names(await lab.ask(cluster.netns('d2'), 'tcp', VIP, 80, MANY)), ['w1', 'w2', 'w3'])
    held.say('?')
    assert.match(await held.line(), /^w2 /)
    await cluster.program()
  })

  it("the cluster's network changes nothing in the kernel for a state that is the same", async () => {
    const host = lab.hosts[0]!
    const look = (): string =>
      withoutTraffic(
        tried(
          `nsenter --net=${host.netns} sh -c 'nft -a list ruleset; bridge fdb; ip neigh show nud permanent; ip -o link'`,
        ),
      )
    const earlier = look()
    await cluster.program()
    assert.equal(look(), earlier)
  })

  it("the cluster's network leaves nothing of a network when its last task has gone, and nothing at all after the cluster", async () => {
    for (const id of ['d1', 'd2', 'w1', 'w2', 'w3']) await cluster.die(id)
    for (const host of lab.hosts) assert.doesNotMatch(host.sh('ip -o link'), /(ov|vx)4097/)
    assert.match(lab.hosts[0]!.sh('ip -o link'), /ov4096/, 'the mesh still holds its ports')
    for (const [index, host] of lab.hosts.entries()) {
      await host.plane.applyCluster(undefined)
      await host.plane.stop()
      await host.kill()
      await host.start()
      await host.plane.stop()
      assert.equal(
        host.leftovers(),
        [...untouched[index]!.trimEnd().split('\n'), 'docker0'].toSorted().join('\n') + '\ntable ip essaim\n',
      )
    }
  })
})

/** Opens connections through the VIP until one reaches this task. */
async function holdOn(cluster: Cluster, id: string): Promise<LineProcess> {
  for (let attempt = 0; attempt < 60; attempt += 1) {
    const held = await cluster.lab.hold(cluster.netns('d1'), VIP, 80)
    held.say('?')
    if ((await held.line()).startsWith(`${id} `)) return held
    await held.end()
  }
  throw new Error(`no connection reached ${id}`)
}

it("without anti-spoofing, the cluster's network works with neither `fib` nor a table of the family `bridge`", async (t) => {
  const lab = new Lab(2, { antiSpoofing: false })
  t.after(() => lab.close())
  const cluster = new Cluster(lab)
  await Promise.all(lab.hosts.map((host) => host.start()))
  const web = { serviceId: 'web', name: 'web', aliases: [], mode: 'vip' as const }
  const ports = [{ protocol: 'tcp' as const, publishedPort: 8080, targetPort: 80 }]
  cluster.services.push({ ...web, networkId: 'shop', virtualAddress: VIP, ports: [] })
  cluster.services.push({ ...web, networkId: 'ingress', ports })
  await cluster.run('w1', 1, 'web', { shop: '10.0.1.11', ingress: '10.255.1.1' })
  await cluster.run('w2', 2, 'web', { shop: '10.0.1.21', ingress: '10.255.2.1' })
  await cluster.serve('w1', 'w2')
  await lab.server(lab.outside, 'outside')
  const { netns } = cluster.host(1)

  assert.deepEqual(names(await lab.ask(cluster.netns('w1'), 'tcp', VIP, 80, MANY)), ['w1', 'w2'])
  assert.deepEqual(names(await lab.ask(lab.outside, 'tcp', '198.18.0.11', 8080, MANY)), ['w1', 'w2'])
  assert.deepEqual(names(await lab.ask(netns, 'tcp', '127.0.0.1', 8080, MANY)), ['w1', 'w2'])
  assert.deepEqual(await lab.ask(cluster.netns('w1'), 'tcp', '198.18.0.10', 80), ['outside 198.18.0.11'])
  // The port is published only on the host's own addresses.
  assert.deepEqual(await lab.ask(netns, 'tcp', '198.18.0.10', 8080), ['ERROR ECONNREFUSED'])
  const instructions = sh(`nsenter --net=${netns} nft --debug=netlink list ruleset 2>&1`)
  assert.match(instructions, /\[ match name addrtype /)
  assert.doesNotMatch(instructions, /\[ fib |table bridge/)
})

it('a new tunnel passes no packet before its rules exist, also if the plane is killed in between', async (t) => {
  const lab = new Lab(2)
  t.after(() => lab.close())
  const cluster = new Cluster(lab)
  const host = cluster.host(1)
  const program = (): Promise<unknown> => host.call('program', [cluster.state(1)])
  await host.start({ dieBefore: 'forward.tunnel' })
  await assert.rejects(program(), { code: 'ended' })
  assert.match(host.sh('ip link show type vxlan'), /vx4096/)
  assert.doesNotMatch(host.sh('ip link show up type vxlan'), /vx4096/)

  await host.start()
  await program()
  assert.match(host.sh('ip link show up type vxlan'), /vx4096/)
})
