/** Networks with IPv6: on one host, and between two. */
import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import type { ClusterNetworkState, NetworkDefinition, SandboxState } from '../../../src/overlay/index.ts'
import { Lab, networkRequest, sandboxRequest, sh, type Host } from './hosts.ts'

const OUTSIDE = 'fd00:198::10'

/** The hosts' own IPv6 addresses: fd00:198::11 and up. */
function giveHostsIpv6(lab: Lab): void {
  for (const [index, name] of [`${lab.prefix}-out`, ...lab.hosts.map((host) => host.name)].entries())
    sh(`ip -n ${name} -6 addr add fd00:198::1${index}/64 dev eth0 nodad`)
}

const six = (state: SandboxState): string => state.endpoints[0]?.ipv6?.address ?? ''

describe('a bridge network with IPv6', () => {
  let lab: Lab
  let host: Host
  let web: SandboxState
  let client: SandboxState

  before(async () => {
    lab = new Lab(1)
    host = lab.hosts[0]!
    giveHostsIpv6(lab)
    await host.start()
    const network = await host.plane.createNetwork(
      networkRequest('dual', { ipv6: true, subnets: [{ subnet: 'fd00:18::/64' }] }),
    )
    assert.deepEqual(network.subnets, [
      { subnet: '172.18.0.0/16', gateway: '172.18.0.1' },
      { subnet: 'fd00:18::/64', gateway: 'fd00:18::1' },
    ])
    web = await host.plane.createSandbox(
      sandboxRequest('web', ['dual'], {
        ports: [{ protocol: 'tcp', containerPort: 80, hostAddress: '', hostPort: 8080 }],
      }),
    )
    client = await host.plane.createSandbox(
      sandboxRequest('client', [], {
        endpoints: [{ networkId: 'dual', address6: 'fd00:18::beef:1', aliases: [], driverOptions: {} }],
      }),
    )
    await lab.server(web.netnsPath, 'web')
  })

  after(() => lab.close())

  it('a bridge network with IPv6 assigns paired addresses, or the requested one', async () => {
    assert.deepEqual(
      [web.endpoints[0]?.address, six(web), six(client)],
      ['172.18.0.2', 'fd00:18::2', 'fd00:18::beef:1'],
    )
    assert.deepEqual(
      web.ports.map(({ hostAddress, hostPort }) => [hostAddress, hostPort]),
      [
        ['', 8080],
        ['::', 8080],
      ],
    )
    const taken = sandboxRequest('third', [], {
      endpoints: [{ networkId: 'dual', address6: 'fd00:18::2', aliases: [], driverOptions: {} }],
    })
    await assert.rejects(host.plane.createSandbox(taken), { code: 'address-in-use' })
  })

  it('a bridge network with IPv6 responds in DNS, to neighbours, from outside, on the loopback and to itself', async () => {
    assert.equal(lab.resolve(client.netnsPath, 'web', 'aaaa'), 'fd00:18::2')
    assert.deepEqual(await lab.ask(client.netnsPath, 'tcp', 'fd00:18::2', 80), ['web fd00:18::beef:1'])
    assert.deepEqual(await lab.ask(lab.outside, 'tcp', 'fd00:198::11', 8080), [`web ${OUTSIDE}`])
    assert.match((await lab.ask(host.netns, 'tcp', '::1', 8080))[0]!, /^web 172\.18\.0\.1$/)
    assert.match((await lab.ask(web.netnsPath, 'tcp', 'fd00:198::11', 8080))[0]!, /^web /)
  })

  it('a bridge network with IPv6 masquerades outgoing traffic, and accepts incoming traffic only on published ports', async () => {
    await lab.server(lab.outside, 'outside', 7000)
    assert.deepEqual(await lab.ask(client.netnsPath, 'tcp', OUTSIDE, 7000), ['outside fd00:198::11'])
    sh(`ip -n ${lab.prefix}-out route add fd00:18::/64 via fd00:198::11`)
    assert.match((await lab.ask(lab.outside, 'tcp', 'fd00:18::2', 80))[0]!, /^ERROR/)
  })

  for (const routes of [false, true]) {
    it(`a bridge network with IPv6 lets no container respond for the address of another, ${routes ? 'though it may change its network' : 'or offer itself as router'}`, async () => {
      const third = await host.plane.createSandbox(sandboxRequest('third', ['dual'], { routes }))
      const macOf = (state: SandboxState): string => state.endpoints[0]!.macAddress
      const entry = (address: string): string => sh(`nsenter --net=${client.netnsPath} ip -6 neigh show ${address}`)
      assert.deepEqual(await lab.ask(client.netnsPath, 'tcp', six(web), 80), ['web fd00:18::beef:1'])
      assert.match(entry(six(web)), new RegExp(macOf(web)))
      // Setting the link's MAC address makes the kernel announce its IPv6 addresses.
      const attacker = `nsenter --net=${third.netnsPath}`
      sh(`${attacker} sysctl -qw net.ipv6.conf.eth0.ndisc_notify=1`)
      // The attacker announces the victim's address, with its own allowed address as the source.
      sh(`${attacker} nft 'add table ip6 forger; add chain ip6 forger out { type filter hook output priority 0; }'`)
      sh(
        `${attacker} nft add rule ip6 forger out icmpv6 type nd-neighbor-advert ip6 saddr ${six(web)} ip6 saddr set ${six(third)}`,
      )
      sh(`${attacker} ip -6 addr add ${six(web)}/128 dev eth0 nodad`)
      sh(`${attacker} ip link set eth0 address ${macOf(third)}`)
      assert.deepEqual(await lab.ask(third.netnsPath, 'tcp', six(client), 80, 1, six(third)), ['ERROR ECONNREFUSED'])
      assert.doesNotMatch(entry(six(web)), new RegExp(macOf(third)))
      assert.deepEqual(await lab.ask(client.netnsPath, 'tcp', six(web), 80), ['web fd00:18::beef:1'])
      await host.plane.destroySandbox(third.containerId)
    })
  }

  it('CVE-2020-13401: a bridge network lets no container offer itself to the host as router', async () => {
    const router = await host.plane.createSandbox(sandboxRequest('router', ['dual'], { routes: true }))
    // Even a host that accepts advertisements on its bridges must get none.
    host.sh('for each in /proc/sys/net/ipv6/conf/*/accept_ra; do echo 2 > $each; done')
    // The type 134, with a router lifetime of 600 s, to all nodes. Receivers require the hop limit 255 (RFC 4861,
    // 6.1.2).
    const advertise = `socket(S, 10, 3, 58) or die $!; setsockopt(S, 41, 18, 255) or die $!;
      $to = pack("S n N H32 L", 10, 0, 0, "ff02" . "0" x 27 . "1", qx(ip -o link show eth0) + 0);
      send(S, pack("C C n C C n N N", 134, 0, 0, 64, 0, 600, 0, 0), 0, $to) or die $!`
    const inside = `nsenter --net=${router.netnsPath}`
    sh(`${inside} ip -6 addr flush dev eth0 scope link && ${inside} ip -6 addr add fe80::66/64 dev eth0 nodad`)
    sh(`${inside} perl -e '${advertise}'`)
    await lab.ask(router.netnsPath, 'tcp', six(web), 80)
    assert.doesNotMatch(host.sh('ip -6 route show default'), /proto ra/)
    await host.plane.destroySandbox(router.containerId)
  })

  it('a bridge network with IPv6 lets a container that may change its network use a free address', async () => {
    const owner = await host.plane.createSandbox(sandboxRequest('owner', ['dual'], { routes: true }))
    sh(`nsenter --net=${owner.netnsPath} ip -6 addr add fd00:18::cafe/64 dev eth0 nodad`)
    const server = await lab.server(owner.netnsPath, 'owner')
    assert.deepEqual(await lab.ask(client.netnsPath, 'tcp', 'fd00:18::cafe', 80), ['owner fd00:18::beef:1'])
    await server.end()
    await host.plane.destroySandbox(owner.containerId)
  })

  it('a bridge network with IPv6 relays a port on an IPv6 address to a container that has none', async () => {
    const ports = [{ protocol: 'tcp', containerPort: 80, hostAddress: 'fd00:198::11', hostPort: 8081 }] as const
    const old = await host.plane.createSandbox(sandboxRequest('old', ['bridge'], { ports }))
    const server = await lab.server(old.netnsPath, 'old')
    assert.deepEqual(await lab.ask(lab.outside, 'tcp', 'fd00:198::11', 8081), ['old 172.17.0.1'])
    await server.end()
    await host.plane.destroySandbox(old.containerId)
  })

  it('a bridge network with IPv6 is found again by the next process, and repaired', async () => {
    await host.kill()
    sh(`nsenter --net=${web.netnsPath} ip -6 addr flush dev eth0 scope global`)
    await host.start()
    assert.deepEqual(await lab.ask(lab.outside, 'tcp', 'fd00:198::11', 8080), [`web ${OUTSIDE}`])
    for (const state of [web, client]) await host.plane.destroySandbox(state.containerId)
    await host.plane.removeNetwork('dual')
    assert.equal(host.sh('nft list tables ip6'), '')
  })
})

const MESH: NetworkDefinition = {
  id: 'mesh',
  name: 'mesh',
  driver: 'overlay',
  scope: 'swarm',
  subnets: [
    { subnet: '10.78.0.0/24', gateway: '10.78.0.1' },
    { subnet: 'fd00:78::/64', gateway: 'fd00:78::1' },
  ],
  internal: false,
  attachable: true,
  ingress: false,
  ipv6: true,
  labels: {},
  options: {},
  vni: 4178,
  createdAtMs: 0,
}

describe('an overlay network with IPv6', () => {
  let lab: Lab

  before(async () => {
    lab = new Lab(2)
    await Promise.all(lab.hosts.map((host) => host.start()))
  })

  after(() => lab.close())

  it('an overlay network with IPv6 joins containers of two hosts, by address, name and VIP', async () => {
    const addresses = ['10.78.0.11/24', '10.78.0.12/24']
    const state: Omit<ClusterNetworkState, 'nodeId' | 'dataPathAddress'> = {
      sequence: 1,
      dataPathPort: 4789,
      networks: [MESH],
      peers: lab.hosts.map((host, index) => ({ nodeId: `n${index}`, vtepAddress: host.address, ordinal: index + 1 })),
      services: [
        {
          serviceId: 'api',
          networkId: 'mesh',
          name: 'api',
          aliases: [],
          virtualAddress: '10.78.0.200',
          mode: 'vip',
          ports: [],
        },
      ],
      endpoints: addresses.map((address, index) => ({
        taskId: `t${index}`,
        networkId: 'mesh',
        serviceId: ['', 'api'][index]!,
        nodeId: `n${index}`,
        address,
        name: `t${index}`,
        aliases: [],
        serving: true,
      })),
    }
    await Promise.all(
      lab.hosts.map((host, index) =>
        host.call('program', [{ ...state, nodeId: `n${index}`, dataPathAddress: host.address }]),
      ),
    )
    const [one, two] = await Promise.all(
      lab.hosts.map((host, index) =>
        host.plane.createSandbox(
          sandboxRequest(`t${index}`, [], {
            endpoints: [{ networkId: 'mesh', address: addresses[index]!, aliases: [], driverOptions: {} }],
            taskId: `t${index}`,
          }),
        ),
      ),
    )
    assert.ok(one && two)
    await lab.server(two.netnsPath, 'second')
    assert.equal(lab.resolve(one.netnsPath, 'api', 'aaaa'), 'fd00:78::c8')
    assert.deepEqual(await lab.ask(one.netnsPath, 'tcp', 'fd00:78::c', 80), ['second fd00:78::b'])
    assert.deepEqual(await lab.ask(one.netnsPath, 'tcp', 'fd00:78::c8', 80), ['second fd00:78::b'])
    assert.deepEqual(await lab.ask(one.netnsPath, 'tcp', '10.78.0.200', 80), ['second 10.78.0.11'])
    // A container cannot send with another container's address.
    sh(`nsenter --net=${one.netnsPath} ip -6 addr add fd00:78::99/64 dev eth0 nodad`)
    assert.match((await lab.ask(one.netnsPath, 'tcp', 'fd00:78::c', 80, 1, 'fd00:78::99'))[0]!, /^ERROR/)
  })
})
