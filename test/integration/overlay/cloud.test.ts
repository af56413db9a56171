/**
 * The host, and containers that are not on an overlay, reach and respond to every address as they would without that
 * overlay.
 */
import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { OVERLAY_SOURCE, PROXY_USER } from '../../../src/shared/networks/overlay-source.ts'
import { Cloud, EVERY_MACHINE, familyOf, MACHINES, NODES, PLAIN_PORT } from './cloud.ts'
import { here, sandboxRequest, sh } from './hosts.ts'

const [NODE] = NODES
const HIDDEN = { 4: '192.0.0.8', 6: '100:0:0:1::8' }

/** Like ufw, it drops what no rule accepts. Like firewalld, it checks the way back to each IPv6 source. */
const FIREWALL = `
  for program in iptables-nft ip6tables-nft; do
    $program -P FORWARD DROP; $program -P INPUT DROP
    $program -A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
    $program -A INPUT -i lo -j ACCEPT
    $program -A INPUT -p udp -m multiport --dports 80,4789,4790 -j ACCEPT
    $program -A INPUT -p tcp --dport 80 -j ACCEPT
  done
  ip6tables-nft -A INPUT -p ipv6-icmp -j ACCEPT
  nft 'table ip6 rpfilter {
    chain check {
      type filter hook prerouting priority 10
      icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept
      fib saddr . mark . iif oif missing drop
    }
  }'`
const bridgeFilter = (value: number): string =>
  `for each in /proc/sys/net/bridge/bridge-nf-call-ip*tables; do [ ! -e $each ] || echo ${value} >$each; done`

const SETTINGS = {
  'with br_netfilter': bridgeFilter(1),
  'with a firewall and strict reverse path filtering': `${bridgeFilter(0)}; sysctl -qw net.ipv4.conf.all.rp_filter=1 ${FIREWALL}`,
}

/** Returns the calls to or from these addresses. The echo server of a container has no UDP over IPv6. */
const callsFor = (addresses: readonly string[], hasUdp6 = true): readonly (readonly [string, string])[] =>
  addresses.flatMap((address) =>
    ['tcp', ...(hasUdp6 || familyOf(address) === 4 ? ['udp'] : [])].map((transport) => [transport, address] as const),
  )
const only4 = (addresses: readonly string[]): readonly string[] => addresses.filter((each) => familyOf(each) === 4)
const except = (network: keyof typeof MACHINES): readonly string[] =>
  EVERY_MACHINE.filter((address) => !MACHINES[network].includes(address))

for (const [settings, script] of Object.entries(SETTINGS)) {
  describe(`a node whose networks overlap with the overlays, ${settings}`, () => {
    let cloud: Cloud
    before(async () => void (cloud = await Cloud.start(script)))
    after(() => cloud[Symbol.asyncDispose]())

    async function assertReaches(
      netns: string,
      machines: readonly string[],
      node: (typeof NODES)[number] = NODE,
    ): Promise<void> {
      const call = cloud.lab.caller(netns)
      for (const [transport, address] of callsFor(machines))
        assert.equal(
          await call(`${transport} ${address} 80`),
          `machine ${node[familyOf(address)]}`,
          `${transport} to ${address}`,
        )
    }

    /** `hidden` are the visitors whose address the server must not see. */
    async function assertResponses(
      server: string,
      port: number,
      visitors: readonly string[],
      hidden: readonly string[] = [],
    ): Promise<void> {
      const call = cloud.lab.caller(cloud.lab.outside)
      for (const [transport, visitor] of callsFor(visitors, server === 'node')) {
        const family = familyOf(visitor)
        const expected = `${server} ${hidden.includes(visitor) ? HIDDEN[family] : visitor}`
        assert.equal(
          await call(`${transport} ${NODE[family]} ${port} ${visitor}`),
          expected,
          `${server}: ${transport} from ${visitor}`,
        )
      }
    }

    it('reaches and responds to every machine', async () => {
      await assertReaches(cloud.first.netns, EVERY_MACHINE)
      await assertResponses('node', 80, EVERY_MACHINE)
    })

    it('lets a container on a bridge network reach and respond to every machine', async () => {
      await assertReaches(cloud.namespace('plain'), EVERY_MACHINE)
      await assertResponses('plain', PLAIN_PORT, EVERY_MACHINE)
    })

    it("lets tasks reach every machine outside their own overlays, also in the ingress network's subnet", async () => {
      await assertReaches(cloud.namespace('db'), except('secret'))
      await assertReaches(cloud.namespace('twin'), except('shop'))
      const others = except('shop').filter((address) => address !== '10.1.0.11' && address !== '10.1.255.255')
      await assertReaches(cloud.namespace('web'), others, NODES[1])
      await assertReaches(
        cloud.namespace('alone'),
        only4(EVERY_MACHINE).filter((address) => address !== '10.1.0.2' && address !== '10.1.255.255'),
      )
    })

    it('responds to every visitor of a published port, and hides those that a task would take for its neighbours', async () => {
      const used = ['10.1.0.2', '10.1.0.3', '10.1.0.11']
      const visitors = only4(EVERY_MACHINE).filter((address) => address !== '10.1.255.255')
      await assertResponses('web', 8080, visitors, [...used, ...MACHINES.shop])
      await assertResponses('api', 8081, visitors, [...used, ...MACHINES.closed])
      await assertResponses('alone', 8082, visitors, used)
      await assertResponses('twin', 8083, EVERY_MACHINE, MACHINES.shop)
      await assertResponses('db', 8084, EVERY_MACHINE, MACHINES.secret)
    })

    it('keeps the overlays working, between the nodes and towards the host', async () => {
      const twin = cloud.lab.caller(cloud.namespace('twin'))
      const db = cloud.lab.caller(cloud.namespace('db'))
      assert.equal(await twin('tcp 10.0.1.20 80'), `web ${NODE[4]}`)
      assert.equal(await twin('tcp fd00:1::14 80'), `web ${NODE[6]}`)
      assert.equal(await db('tcp 10.0.3.6 80'), 'backup 10.0.3.5')
      assert.equal(await db('tcp fd00:3::6 80'), 'backup fd00:3::5')
      for (const host of ['10.0.3.1', NODE[4]]) assert.equal(await db(`tcp ${host} 80`), 'node 10.0.3.5')
      for (const host of ['fd00:3::1', NODE[6]]) assert.equal(await db(`tcp ${host} 80`), 'node fd00:3::5')
      assert.equal(await db(`udp ${NODE[4]} 80`), 'node 10.0.3.5')
      assert.equal(await twin('tcp 10.0.1.1 80'), `node ${NODE[4]}`)
      assert.equal(await cloud.first.plane.reaches('10.1.0.3/16'), true)
    })

    it('serves its published ports to itself, to its containers and to other nodes', async () => {
      const ports = { web: 8080, api: 8081, alone: 8082, db: 8084, plain: PLAIN_PORT }
      for (const [netns, addresses] of [
        [cloud.first.netns, ['127.0.0.1', '::1', NODE[4], NODE[6]]],
        [cloud.lab.hosts[1]!.netns, [NODE[4]]],
        [cloud.namespace('plain'), [NODE[4]]],
        [cloud.namespace('db'), [NODE[4], '10.0.3.1']],
      ] as const) {
        const call = cloud.lab.caller(netns)
        for (const [transport, address] of callsFor(addresses, false))
          for (const [name, port] of Object.entries(ports))
            assert.match(
              await call(`${transport} ${address} ${port}`),
              new RegExp(`^${name} `),
              `${transport} from ${netns} to ${address} for ${name}`,
            )
      }
      assert.equal(await cloud.lab.caller(cloud.namespace('db'))('tcp fd00:3::1 8084'), 'db fd00:3::1')
    })

    it("reaches containers from the proxy's source address", async () => {
      const call = cloud.lab.caller(cloud.first.netns)
      assert.equal(await call(`tcp 10.1.0.11 80 ${OVERLAY_SOURCE}`), 'web 10.1.0.2')
      assert.equal(await call(`udp 10.0.3.5 80 ${OVERLAY_SOURCE}`), 'db 10.0.3.1')
      assert.equal(await call(`tcp ${NODE[4]} 80 ${OVERLAY_SOURCE}`), 'twin 10.0.1.1')
    })

    it('lets only root and the proxy call containers directly', async () => {
      const callAs = (user: number, address: string, port: string, source = ''): Promise<string> =>
        cloud.lab
          .companion(cloud.first.netns, [
            'env',
            `SEND_AS=${user}`,
            process.execPath,
            here('./echo-client.ts'),
            'udp',
            address,
            port,
            '1',
            source,
          ])
          .line()
      assert.equal(await callAs(PROXY_USER, '10.0.3.5', '80', OVERLAY_SOURCE), 'db 10.0.3.1')
      assert.equal(await callAs(1_000, '10.0.3.5', '80', OVERLAY_SOURCE), 'ERROR EPERM')
      assert.match(await callAs(1_000, '127.0.0.1', '8084'), /^db /)
    })

    it('lets no task speak for the machine that has its address, nor that machine for the task', async () => {
      const server = await cloud.lab.server(cloud.first.netns, 'node', 4791, [NODE[4]])
      cloud.first.sh('iptables-nft -I INPUT -p udp --dport 4791 -j ACCEPT')
      const send = (netns: string, port: number): string =>
        sh(`echo | nsenter --net=${netns} socat -t 0.5 - UDP4:${NODE[4]}:4791,bind=10.0.3.5:${port}`).trim()
      const sides = [cloud.lab.outside, cloud.namespace('db')]
      for (const [port, [first, second]] of [
        [5001, sides],
        [5002, sides.toReversed()],
      ] as const) {
        assert.equal(send(first!, port), 'node 10.0.3.5')
        assert.equal(send(second!, port), '')
      }
      await server.end()
      assert.deepEqual(
        [await server.line(), await server.line(), await server.line()],
        ['10.0.3.5', '10.0.3.5', '(ended)'],
      )
    })

    it('restores routes and rules that another program has changed', async () => {
      const routing = (): string => cloud.first.sh('ip rule; ip -6 rule; ip route show table all | grep -v fe80 | sort')
      const expected = routing()
      cloud.first.sh(`ip rule delete priority 32768; ip rule delete priority 0 from ${OVERLAY_SOURCE}
        ip route flush table 4789; ip -6 route flush table 4789; ip route add local 10.0.3.1 dev ov4098 table local`)
      await cloud.first.call('audit', [])
      assert.equal(routing(), expected)
    })

    it('keeps its connections to a machine when the task with the same address ends', async () => {
      const held = await cloud.lab.hold(cloud.first.netns, '10.0.3.5', 80)
      const ofTask = await cloud.lab.hold(cloud.first.netns, '127.0.0.1', 8084)
      await cloud.program('db')
      assert.match(await ofTask.line(), /^ERROR/)
      held.say('?')
      assert.equal(await held.line(), `machine ${NODE[4]}`)
      await assertReaches(cloud.namespace('plain'), MACHINES.secret)
    })
  })
}

describe('a node with routing of its own', () => {
  let cloud: Cloud
  before(async () => {
    cloud = await Cloud.start('sysctl -qw net.ipv4.conf.all.rp_filter=2; ip route add blackhole 10.0.2.0/23')
  })
  after(() => cloud[Symbol.asyncDispose]())

  it('serves an overlay whose addresses it refuses to route', async () => {
    const db = cloud.lab.caller(cloud.namespace('db'))
    assert.equal(await db('tcp 198.18.5.5 80'), `machine ${NODE[4]}`)
    assert.equal(await db(`tcp ${NODE[4]} 80`), 'node 10.0.3.5')
  })

  it("asks the container on the overlay, and not the machine with its address, if it is a task's DNS server", async () => {
    const server = cloud.lab.companion(cloud.namespace('db'), [process.execPath, here('./dns-upstream.ts')])
    assert.equal(await server.line(), 'ready')
    const { netnsPath } = await cloud.first.plane.createSandbox(
      sandboxRequest('asker', [], {
        endpoints: [{ networkId: 'secret', address: '10.0.3.7/24', aliases: [], driverOptions: {} }],
        dns: { nameservers: ['10.0.3.5'], search: [], options: [] },
      }),
    )
    assert.equal(cloud.lab.resolve(netnsPath, 'www.example.com'), '203.0.113.5')
  })

  it('responds to published ports through a second interface that has source routing', async () => {
    sh(`ip link add eth1 netns ${cloud.first.name} type veth peer name eth1 netns ${cloud.lab.outside}`)
    // As in a cloud, each link passes only the addresses that belong to it.
    cloud.outside(`ip link set eth1 up; ip address add 198.18.9.1/24 dev eth1; ip address add fd00:9::1/64 dev eth1 nodad
      nft "table inet cloud { chain sources { type filter hook prerouting priority 0; iifname eth0 ip saddr 198.18.9.2 drop; iifname eth0 ip6 saddr fd00:9::2 drop; }; }"`)
    cloud.first.sh(`set -e; ip link set eth1 up
      ip address add 198.18.9.2/24 dev eth1; ip route add default via 198.18.9.1 table 9; ip rule add from 198.18.9.2 table 9
      ip address add fd00:9::2/64 dev eth1 nodad; ip -6 route add default via fd00:9::1 table 9; ip -6 rule add from fd00:9::2 table 9`)
    const call = cloud.lab.caller(cloud.lab.outside)
    for (const [name, port] of Object.entries({ web: 8080, alone: 8082, db: 8084, plain: PLAIN_PORT })) {
      for (const [transport, visitor] of callsFor(port < 8083 ? ['198.18.5.5'] : MACHINES.none, false)) {
        for (const node of familyOf(visitor) === 4 ? ['198.18.9.2', NODE[4]] : ['fd00:9::2', NODE[6]])
          assert.equal(
            await call(`${transport} ${node} ${port} ${visitor}`),
            `${name} ${visitor}`,
            `${transport} to ${node}:${port}`,
          )
      }
    }
  })

  it('has only its own routing rules after it has left the cluster', async () => {
    const host = cloud.lab.hosts[1]!
    for (const name of ['web', 'backup']) await host.plane.destroySandbox(sandboxRequest(name, []).containerId)
    await host.plane.applyCluster(undefined)
    await host.plane.stop()
    assert.equal(host.sh('ip rule; ip -6 rule'), cloud.outside('ip rule; ip -6 rule'))
  })
})
