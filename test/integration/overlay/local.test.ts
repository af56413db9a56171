import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { encode } from 'dns-packet'
import type { HostPortBinding, SandboxState } from '../../../src/overlay/index.ts'
import {
  addressOf,
  Host,
  kernelHasSctp,
  Lab,
  networkRequest,
  sandboxRequest,
  sh,
  tried,
  type LineProcess,
} from './hosts.ts'

const publish = (hostPort: number, hostAddress = '', containerPort = 80): HostPortBinding => ({
  protocol: 'tcp',
  containerPort,
  hostAddress,
  hostPort,
})

/** Returns the reason to skip the test if this kernel has ipvlan, and false otherwise. */
function ipvlanThere(): string | false {
  const said = tried('ip link add ovtipv0 link lo type ipvlan 2>&1; ip link del ovtipv0 2>&1')
  return said.includes('Unknown device type') ? false : 'this kernel has ipvlan'
}

describe('local networks of one host', () => {
  let lab: Lab
  let host: Host
  let untouched: string
  let web: SandboxState
  let client: SandboxState

  before(async () => {
    lab = new Lab(1)
    host = lab.hosts[0]!
    untouched = host.leftovers()
    await host.start()
    web = await host.plane.createSandbox(
      sandboxRequest('web', ['bridge'], {
        ports: [
          publish(8080),
          { ...publish(8080), protocol: 'udp' },
          publish(8081, '127.0.0.1'),
          publish(8083, '0.0.0.0'),
        ],
      }),
    )
    client = await host.plane.createSandbox(sandboxRequest('client', ['bridge']))
    await lab.server(web.netnsPath, 'web')
  })

  after(() => lab.close())

  it("the default bridge network gives docker0 and its containers Docker's default addresses", () => {
    assert.match(host.sh('ip -4 -br addr show docker0'), /172\.17\.0\.1\/16/)
    assert.deepEqual([addressOf(web), addressOf(client)], ['172.17.0.2', '172.17.0.3'])
    assert.equal(web.resolvConf, 'nameserver 198.18.0.10\nsearch example.test\n')
  })

  it('the default bridge network responds from outside, and the container sees the client', async () => {
    assert.deepEqual(await lab.ask(lab.outside, 'tcp', host.address, 8080), ['web 198.18.0.10'])
    assert.deepEqual(await lab.ask(lab.outside, 'udp', host.address, 8080), ['web 198.18.0.10'])
  })

  it('the default bridge network responds on the loopback, at the bridge, to a neighbour and to itself', async () => {
    assert.deepEqual(await lab.ask(host.netns, 'tcp', '127.0.0.1', 8080), ['web 172.17.0.1'])
    assert.match((await lab.ask(host.netns, 'tcp', '172.17.0.1', 8080))[0]!, /^web /)
    assert.match((await lab.ask(client.netnsPath, 'tcp', host.address, 8080))[0]!, /^web /)
    assert.match((await lab.ask(client.netnsPath, 'tcp', '172.17.0.1', 8080))[0]!, /^web /)
    assert.match((await lab.ask(web.netnsPath, 'tcp', host.address, 8080))[0]!, /^web /)
    assert.deepEqual(await lab.ask(client.netnsPath, 'tcp', addressOf(web), 80), ['web 172.17.0.3'])
  })

  it('the default bridge network serves IPv6 clients although the container has no IPv6', async () => {
    const loopback = await Promise.all(
      (['tcp', 'udp'] as const).map((protocol) => lab.ask(host.netns, protocol, '::1', 8080)),
    )
    assert.deepEqual(loopback, [['web 172.17.0.1'], ['web 172.17.0.1']])
    sh(
      `ip -n ${lab.prefix}-out -6 addr add fd00:198::10/64 dev eth0 nodad; ip -n ${host.name} -6 addr add fd00:198::11/64 dev eth0 nodad`,
    )
    for (const protocol of ['tcp', 'udp'] as const)
      assert.deepEqual(await lab.ask(lab.outside, protocol, 'fd00:198::11', 8080), ['web 172.17.0.1'])
    lab.sendFromPortZero(lab.outside, 'fd00:198::11', 8080, '!')
    assert.deepEqual(await lab.ask(lab.outside, 'udp', 'fd00:198::11', 8080), ['web 172.17.0.1'])
    // A port that is published for IPv4 only does not respond over IPv6.
    for (const port of [8081, 8083])
      assert.deepEqual(await lab.ask(host.netns, 'tcp', '::1', port), ['ERROR ECONNREFUSED'])
  })

  it('the default bridge network makes a port on 127.0.0.1 reachable only from the host', async () => {
    assert.match((await lab.ask(host.netns, 'tcp', '127.0.0.1', 8081))[0]!, /^web /)
    assert.deepEqual(await lab.ask(lab.outside, 'tcp', host.address, 8081), ['ERROR ECONNREFUSED'])
  })

  it('the default bridge network does not respond to another machine that sends packets for 127.0.0.1 to this host', async () => {
    const outside = `${lab.prefix}-out`
    sh(`nsenter --net=${lab.outside} sysctl -qw net.ipv4.conf.eth0.route_localnet=1`)
    sh(`ip -n ${outside} addr del 127.0.0.1/8 dev lo`)
    sh(`ip -n ${outside} route add 127.0.0.1 via ${host.address} src 198.18.0.10`)
    try {
      for (const port of [8080, 8081])
        assert.match((await lab.ask(lab.outside, 'tcp', '127.0.0.1', port))[0]!, /^ERROR/, `port ${port}`)
    } finally {
      sh(`ip -n ${outside} route del 127.0.0.1`)
      sh(`ip -n ${outside} addr add 127.0.0.1/8 dev lo`)
    }
  })

  it('the default bridge network prevents containers from using loopback source addresses', async () => {
    const listener = await lab.server(host.netns, 'listener', 7003)
    sh(`nsenter --net=${client.netnsPath} sysctl -qw net.ipv4.conf.eth0.route_localnet=1`)
    sh(`nsenter --net=${client.netnsPath} ip addr add 127.0.0.5/32 dev lo`)
    await lab.ask(client.netnsPath, 'udp', '172.17.0.1', 7003, 1, '127.0.0.5')
    assert.deepEqual(await lab.ask(client.netnsPath, 'udp', '172.17.0.1', 7003), ['listener 172.17.0.3'])
    assert.equal(await listener.line(), '172.17.0.3', 'the forged datagram never came')
    sh(`nsenter --net=${client.netnsPath} ip addr del 127.0.0.5/32 dev lo`)
    await listener.end()
  })

  it('the default bridge network prevents containers from spoofing other containers, the gateway or external hosts', async () => {
    const listener = await lab.server(host.netns, 'listener', 7004)
    const neighbour = await lab.server(web.netnsPath, 'neighbour', 81)
    const third = await host.plane.createSandbox(sandboxRequest('third', ['bridge']))
    const router = await host.plane.createSandbox(sandboxRequest('router', ['bridge'], { routes: true }))
    const attackers = [client, router]
    // A container that may configure its network can be a router, or hold a virtual address.
    const foreign = ['203.0.113.9', '172.17.0.200']
    const send = (target: string, port: number, sources: readonly string[]): Promise<unknown> =>
      Promise.all(
        attackers.map(async ({ netnsPath }) => {
          const at = `nsenter --net=${netnsPath} ip addr`
          for (const source of sources) sh(`${at} add ${source}/32 dev eth0`)
          // ARP requests use the datagram's source address. A forged source would block the allowed datagrams too.
          for (const some of [foreign, sources.filter((source) => !foreign.includes(source))]) {
            sh(`nsenter --net=${netnsPath} ip neigh flush dev eth0`)
            await Promise.all(some.map((source) => lab.ask(netnsPath, 'udp', target, port, 1, source)))
          }
          for (const source of sources) sh(`${at} del ${source}/32 dev eth0`)
          await lab.ask(netnsPath, 'udp', target, port)
        }),
      )
    const heard = async (companion: LineProcess): Promise<readonly string[]> => {
      const lines: string[] = []
      while (!attackers.every((state) => lines.includes(addressOf(state)))) lines.push(await companion.line())
      return lines.toSorted()
    }
    const expected = [...attackers.map((state) => addressOf(state)), ...foreign].toSorted()
    await send(addressOf(web), 81, [...foreign, addressOf(third), '172.17.0.1'])
    assert.deepEqual(await heard(neighbour), expected)
    await send('172.17.0.1', 7004, [...foreign, addressOf(third)])
    assert.deepEqual(await heard(listener), expected)
    for (const netns of [web.netnsPath, host.netns])
      for (const address of [addressOf(third), '172.17.0.1']) {
        const known = sh(`nsenter --net=${netns} ip neigh show ${address}`)
        for (const state of attackers) assert.ok(!known.includes(state.endpoints[0]!.macAddress), known)
      }
    for (const state of [third, router]) await host.plane.destroySandbox(state.containerId)
    for (const companion of [listener, neighbour]) await companion.end()
  })

  it('the default bridge network lets a container call unpublished ports of its neighbours, the host, and what the host routes to', async () => {
    for (const [netns, address] of [
      [web.netnsPath, addressOf(web)],
      [host.netns, host.address],
      [lab.outside, '198.18.0.10'],
    ] as const) {
      const server = await lab.server(netns, 'reached', 7010)
      assert.match((await lab.ask(client.netnsPath, 'tcp', address, 7010))[0]!, /^reached /, address)
      await server.end()
    }
  })

  it('the default bridge network masquerades outgoing traffic', async () => {
    await lab.server(lab.outside, 'outside', 7000)
    assert.deepEqual(await lab.ask(client.netnsPath, 'tcp', '198.18.0.10', 7000), [`outside ${host.address}`])
  })

  it('the default bridge network accepts incoming traffic only on published ports', async () => {
    sh(`ip -n ${lab.prefix}-out route add 172.17.0.0/16 via ${host.address}`)
    const direct = lab.ask(lab.outside, 'tcp', addressOf(web), 80)
    assert.match((await direct)[0]!, /^ERROR/)
  })

  it('the default bridge network says that a port is allocated, or taken by another program', async () => {
    await assert.rejects(host.plane.createSandbox(sandboxRequest('second', ['bridge'], { ports: [publish(8080)] })), {
      code: 'port-allocated',
      message:
        /^failed to set up container networking: driver failed programming external connectivity on endpoint second \([0-9a-f]{64}\): Bind for 0\.0\.0\.0:8080 failed: port is already allocated$/,
    })
    const squatter = await lab.server(host.netns, 'squatter', 8090)
    await assert.rejects(host.plane.createSandbox(sandboxRequest('second', ['bridge'], { ports: [publish(8090)] })), {
      code: 'port-taken',
      message: /address already in use$/,
    })
    await squatter.end()
    const state = await host.plane.createSandbox(
      sandboxRequest('second', ['bridge'], {
        ports: [publish(8090), publish(0), { ...publish(8080), hostPortEnd: 8082 }],
      }),
    )
    assert.equal(state.ports[0]?.hostPort, 8090)
    assert.ok(state.ports[1]!.hostPort >= 32_768 && state.ports[1]!.hostPort <= 60_999)
    assert.equal(state.ports[2]?.hostPort, 8082)
    await host.plane.destroySandbox(state.containerId)
  })

  it('the default bridge network publishes an SCTP port, or reports that the kernel lacks SCTP', async () => {
    const request = sandboxRequest('second', ['bridge'], { ports: [{ ...publish(8095), protocol: 'sctp' }] })
    if (kernelHasSctp()) {
      const state = await host.plane.createSandbox(request)
      assert.match(host.sh('nft list map ip essaim e_fwd'), /sctp \. 8095 : /)
      await host.plane.destroySandbox(state.containerId)
    } else {
      await assert.rejects(host.plane.createSandbox(request), {
        code: 'protocol-missing',
        message: /failed to bind host port for 0\.0\.0\.0:8095\/sctp: this kernel has no SCTP$/,
      })
      assert.equal(await host.plane.sandbox(request.containerId), undefined)
    }
  })

  it('the default bridge network is the same after a second identical call', async () => {
    const again = await host.plane.createSandbox(sandboxRequest('client', ['bridge']))
    assert.deepEqual(again, client)
  })

  it('the default bridge network removes the whole sandbox when a part of it fails', async () => {
    const names = (): string[] => [...host.sh('ip -o link').matchAll(/^\d+: ([^:@]+)/gm)].map((match) => match[1]!)
    const links = names()
    const request = sandboxRequest('broken', ['bridge'], {
      ports: [publish(8099)],
      sysctls: { 'net.ipv4.no_such_key': '1' },
    })
    await assert.rejects(host.plane.createSandbox(request), { code: 'sysctl-refused' })
    // Links of earlier sandboxes may still be disappearing.
    assert.deepEqual(
      names().filter((name) => !links.includes(name)),
      [],
    )
    assert.equal(sh(`ls ${host.directory}/exec/netns | wc -l`).trim(), '2')
    const state = await host.plane.createSandbox({
      ...request,
      sysctls: { 'net.ipv4.ip_unprivileged_port_start': '0' },
    })
    assert.equal(sh(`nsenter --net=${state.netnsPath} sysctl -n net.ipv4.ip_unprivileged_port_start`).trim(), '0')
    await host.plane.destroySandbox(state.containerId)
  })

  it("network none has only loopback, and network host uses the host's namespace", async () => {
    const none = await host.plane.createSandbox(sandboxRequest('lonely', ['none']))
    assert.match(sh(`nsenter --net=${none.netnsPath} ip -br link`), /^lo +UNKNOWN[^\n]*\n$/)
    const shared = await host.plane.createSandbox(sandboxRequest('shared', ['host']))
    assert.equal(shared.netnsPath, '')
    for (const state of [none, shared]) await host.plane.destroySandbox(state.containerId)
  })

  it('the default bridge network leaves nothing but the default bridge, and its table, when all containers are gone', async () => {
    for (const state of await host.plane.sandboxes()) await host.plane.destroySandbox(state.containerId)
    await host.plane.stop()
    assert.equal(
      host.leftovers(),
      [...untouched.trimEnd().split('\n'), 'docker0'].toSorted().join('\n') + '\ntable ip essaim\n',
    )
  })
})

describe('user-defined networks', () => {
  let lab: Lab
  let host: Host
  let upstream: LineProcess

  before(async () => {
    lab = new Lab(1)
    host = lab.hosts[0]!
    upstream = await lab.upstream()
    await host.start()
  })

  after(() => lab.close())

  it('user-defined networks have subnets from the pools, names in DNS, and do not reach each other', async () => {
    const front = await host.plane.createNetwork(networkRequest('front'))
    const back = await host.plane.createNetwork(networkRequest('back', { subnets: [{ subnet: '192.168.23.0/24' }] }))
    assert.deepEqual(front.subnets, [{ subnet: '172.18.0.0/16', gateway: '172.18.0.1' }])
    assert.deepEqual(back.subnets, [{ subnet: '192.168.23.0/24', gateway: '192.168.23.1' }])
    const one = await host.plane.createSandbox(
      sandboxRequest('one', ['front'], { endpoints: [{ networkId: 'front', aliases: ['shop'], driverOptions: {} }] }),
    )
    const two = await host.plane.createSandbox(
      sandboxRequest('two', [], {
        endpoints: [{ networkId: front.id, aliases: ['shop'], driverOptions: {}, address: '172.18.7.7' }],
      }),
    )
    const far = await host.plane.createSandbox(sandboxRequest('far', ['back']))
    assert.equal(one.resolvConf, 'nameserver 127.0.0.11\nsearch example.test\noptions ndots:0\n')
    assert.equal(lab.resolve(one.netnsPath, 'two'), '172.18.7.7')
    assert.equal(lab.resolve(one.netnsPath, 'TWO.front'), '172.18.7.7')
    assert.equal(lab.resolve(one.netnsPath, two.containerId.slice(0, 12)), '172.18.7.7')
    assert.equal(lab.resolve(one.netnsPath, 'shop'), `${addressOf(one)} 172.18.7.7`)
    assert.equal(lab.resolve(one.netnsPath, '7.7.18.172.in-addr.arpa', 'ptr'), 'two.front')
    assert.equal(lab.resolve(one.netnsPath, 'far'), 'NXDOMAIN')
    await lab.server(far.netnsPath, 'far')
    await lab.server(two.netnsPath, 'two')
    assert.match((await lab.ask(one.netnsPath, 'tcp', addressOf(far), 80))[0]!, /^ERROR/)
    assert.deepEqual(await lab.ask(one.netnsPath, 'tcp', '172.18.7.7', 80), [`two ${addressOf(one)}`])

    await host.plane.connect(one.containerId, { networkId: 'back', aliases: ['middle'], driverOptions: {} })
    assert.equal(lab.resolve(far.netnsPath, 'middle'), '192.168.23.3')
    assert.deepEqual(await lab.ask(one.netnsPath, 'tcp', addressOf(far), 80), ['far 192.168.23.3'])
    // The default route is that of the network whose name comes first.
    assert.match(sh(`nsenter --net=${one.netnsPath} ip route show default`), /via 192\.168\.23\.1 dev eth1/)
    await assert.rejects(host.plane.connect(one.containerId, { networkId: 'back', aliases: [], driverOptions: {} }), {
      code: 'endpoint-exists',
    })
    await host.plane.renameSandbox(one.containerId, 'uno')
    assert.equal(lab.resolve(far.netnsPath, 'uno'), '192.168.23.3')
    await assert.rejects(host.plane.removeNetwork('back'), { code: 'network-in-use' })
    await host.plane.disconnect(one.containerId, back.id)
    assert.equal(lab.resolve(far.netnsPath, 'middle'), 'NXDOMAIN')
    assert.equal(await upstream.line(), 'udp middle', 'the first name that nobody here has, and the first to leave')
    assert.equal(lab.resolve(far.netnsPath, 'www.example.com'), '203.0.113.5')
    assert.equal(await upstream.line(), 'udp www.example.com')
    assert.match(sh(`nsenter --net=${one.netnsPath} ip route show default`), /via 172\.18\.0\.1 dev eth0/)
    for (const state of [one, two, far]) await host.plane.destroySandbox(state.containerId)
    await host.plane.removeNetwork('front')
    await host.plane.removeNetwork(back.id)
    assert.doesNotMatch(host.sh('ip -o link'), /br-/)
  })

  it('user-defined networks still serve DNS after a query from port 0, which cannot receive a response', async () => {
    await host.plane.createNetwork(networkRequest('front'))
    const one = await host.plane.createSandbox(sandboxRequest('one', ['front']))
    const query = encode({ type: 'query', id: 7, flags: 256, questions: [{ type: 'A', name: 'one' }] })
    lab.sendFromPortZero(one.netnsPath, '127.0.0.11', 53, query)
    assert.equal(lab.resolve(one.netnsPath, 'one'), addressOf(one))
    await host.plane.destroySandbox(one.containerId)
    await host.plane.removeNetwork('front')
  })

  const refusals: readonly [string, Parameters<typeof networkRequest>[1] & { name?: string }, string][] = [
    ['a predefined name', { name: 'host' }, 'network-predefined'],
    ['a name that is taken', { name: 'twice' }, 'network-name-taken'],
    ['a subnet that overlaps', { subnets: [{ subnet: '172.17.5.0/24' }] }, 'subnet-overlaps'],
    ['a subnet that is none', { subnets: [{ subnet: '10.0.0.0/33' }] }, 'subnet-invalid'],
    ['a gateway elsewhere', { subnets: [{ subnet: '10.9.0.0/24', gateway: '10.8.0.1' }] }, 'address-outside'],
    ['a range elsewhere', { subnets: [{ subnet: '10.9.0.0/24', range: '10.8.0.0/25' }] }, 'range-invalid'],
    ['a macvlan without its parent', { driver: 'macvlan', options: { parent: 'absent0.50' } }, 'parent-missing'],
    ['an overlay outside of a cluster', { driver: 'overlay' }, 'not-in-a-swarm'],
  ]
  it('user-defined networks are refused with a reason', async () => {
    await host.plane.createNetwork(networkRequest('twice'))
    for (const [what, parts, code] of refusals) {
      await assert.rejects(host.plane.createNetwork(networkRequest(parts.name ?? 'refused', parts)), { code }, what)
    }
    await host.plane.removeNetwork('twice')
  })

  it('user-defined networks take their settings from a config-only network', async () => {
    const subnets = [{ subnet: '10.44.0.0/24', gateway: '10.44.0.9' }]
    await host.plane.createNetwork(
      networkRequest('kept', {
        driver: 'none',
        configOnly: true,
        subnets,
        labels: { tier: 'one' },
        options: { 'com.docker.network.driver.mtu': '1400' },
      }),
    )
    const made = await host.plane.createNetwork(networkRequest('front', { configFrom: 'kept', labels: { own: 'yes' } }))
    assert.deepEqual([made.subnets, made.labels], [subnets, { tier: 'one', own: 'yes' }])
    const one = await host.plane.createSandbox(sandboxRequest('one', ['front']))
    assert.match(sh(`nsenter --net=${one.netnsPath} ip -o link show eth0`), /mtu 1400/)
    assert.match(sh(`nsenter --net=${one.netnsPath} ip route show default`), /via 10\.44\.0\.9/)
    const refused: readonly [Parameters<typeof networkRequest>[1], string][] = [
      [{ configFrom: 'front' }, 'config-from-network'],
      [{ configFrom: 'nosuch' }, 'network-not-found'],
      [{ configFrom: 'kept', subnets }, 'config-from-mixed'],
      [{ configFrom: 'kept', configOnly: true }, 'config-from-config'],
      [{ configOnly: true, internal: true }, 'config-only-flags'],
    ]
    for (const [parts, code] of refused)
      await assert.rejects(host.plane.createNetwork(networkRequest('refused', parts)), { code })
    await assert.rejects(host.plane.createSandbox(sandboxRequest('two', ['kept'])), { code: 'config-only-network' })
    await assert.rejects(host.plane.removeNetwork('kept'), { code: 'network-in-use' })
    await host.plane.destroySandbox(one.containerId)
    await host.plane.removeNetwork('front')
    await host.plane.removeNetwork('kept')
  })

  it("user-defined networks resolve a link's alias only for the linking container", async () => {
    await host.plane.createNetwork(networkRequest('front'))
    const one = await host.plane.createSandbox(sandboxRequest('one', ['front']))
    const links = [{ name: 'one', alias: 'Database' }]
    const two = await host.plane.createSandbox(
      sandboxRequest('two', [], { endpoints: [{ networkId: 'front', aliases: [], driverOptions: {}, links }] }),
    )
    const three = await host.plane.createSandbox(sandboxRequest('three', ['front']))
    assert.equal(lab.resolve(two.netnsPath, 'database'), addressOf(one))
    assert.equal(lab.resolve(three.netnsPath, 'database'), 'NXDOMAIN')
    for (const state of [one, two, three]) await host.plane.destroySandbox(state.containerId)
    await host.plane.removeNetwork('front')
  })

  it("user-defined networks ask the host's name servers by TCP where a response is too long for a datagram", async () => {
    await host.plane.createNetwork(networkRequest('front'))
    const one = await host.plane.createSandbox(sandboxRequest('one', ['front']))
    const many = sh(
      `nsenter --net=${one.netnsPath} ${process.execPath} -e 'const { Resolver } = require("node:dns"); const r = new Resolver(); r.setServers(["127.0.0.11"]); r.resolve4("big.example.com", (e, a) => console.log(e ? e.code : a.length))'`,
    )
    assert.equal(many.trim(), '60')
    const heard: string[] = []
    while (heard.at(-1) !== 'tcp big.example.com') heard.push(await upstream.line())
    await host.plane.destroySandbox(one.containerId)
    await host.plane.removeNetwork('front')
  })

  it("user-defined networks avoid the host's addresses and routes", async () => {
    host.sh(
      'ip addr add 192.0.2.9/24 dev eth0; ip route add 203.0.113.0/24 via 198.18.0.10; ip addr add 2001:db8:9::9/64 dev eth0',
    )
    assert.deepEqual(
      (await host.plane.localSubnets()).filter(
        (subnet) => !subnet.startsWith('172.') && !subnet.startsWith('192.168.'),
      ),
      ['192.0.2.0/24', '198.18.0.0/24', '203.0.113.0/24', '2001:db8:9::/64'],
    )
    await host.plane.createNetwork(networkRequest('own', { subnets: [{ subnet: '10.45.0.0/24' }] }))
    assert.ok(!(await host.plane.localSubnets()).includes('10.44.0.0/24'))
    await host.plane.removeNetwork('own')
    host.sh('ip addr del 192.0.2.9/24 dev eth0; ip addr del 2001:db8:9::9/64 dev eth0; ip route del 203.0.113.0/24')
  })

  it(
    'user-defined networks refuse ipvlan where the kernel has none, and name the module',
    { skip: ipvlanThere() },
    async () => {
      const subnets = [{ subnet: '198.18.0.0/24', gateway: '198.18.0.1', range: '198.18.0.192/28' }]
      await host.plane.createNetwork(
        networkRequest('wire2', { driver: 'ipvlan', subnets, options: { parent: 'eth0' } }),
      )
      await assert.rejects(host.plane.createSandbox(sandboxRequest('one', ['wire2'])), {
        code: 'kernel-feature-missing',
        message: /ipvlan/,
      })
      assert.deepEqual(await host.plane.sandboxes(), [])
      await host.plane.removeNetwork('wire2')
    },
  )

  it('user-defined networks have no external access when they are internal', async () => {
    await host.plane.createNetwork(networkRequest('inside', { internal: true }))
    const one = await host.plane.createSandbox(sandboxRequest('one', ['inside']))
    const two = await host.plane.createSandbox(sandboxRequest('two', ['inside']))
    await lab.server(two.netnsPath, 'two')
    assert.deepEqual(await lab.ask(one.netnsPath, 'tcp', addressOf(two), 80), [`two ${addressOf(one)}`])
    assert.equal(sh(`nsenter --net=${one.netnsPath} ip route show default`), '')
    sh(`nsenter --net=${one.netnsPath} ip route add default via 172.18.0.1`)
    await lab.server(lab.outside, 'outside', 7001)
    assert.match((await lab.ask(one.netnsPath, 'tcp', '198.18.0.10', 7001))[0]!, /^ERROR/)
    for (const state of [one, two]) await host.plane.destroySandbox(state.containerId)
    await host.plane.removeNetwork('inside')
  })

  it('CVE-2024-29018: user-defined networks send no names to outside servers when they are internal', async () => {
    await host.plane.createNetwork(networkRequest('mute', { internal: true }))
    await host.plane.createNetwork(networkRequest('open'))
    const mute = await host.plane.createSandbox(sandboxRequest('mute', ['mute']))
    const open = await host.plane.createSandbox(sandboxRequest('open', ['open']))
    lab.resolve(mute.netnsPath, 'leaked.example.com')
    lab.resolve(open.netnsPath, 'allowed.example.com')
    for (let heard = ''; heard !== 'udp allowed.example.com'; heard = await upstream.line())
      assert.doesNotMatch(heard, /leaked|ended/)
    for (const state of [mute, open]) await host.plane.destroySandbox(state.containerId)
    for (const name of ['mute', 'open']) await host.plane.removeNetwork(name)
  })

  it('user-defined networks reach no published port when they are internal, and of the host only their gateway', async () => {
    await host.plane.createNetwork(networkRequest('inside', { internal: true, ipv6: true }))
    const one = await host.plane.createSandbox(sandboxRequest('one', ['inside']))
    const web = await host.plane.createSandbox(sandboxRequest('web', ['bridge'], { ports: [publish(8080)] }))
    const [gateway = '', gateway6 = ''] = (await host.plane.network('inside'))!.subnets.map((subnet) => subnet.gateway!)
    sh(`nsenter --net=${one.netnsPath} ip route add default via ${gateway}`)
    sh(`nsenter --net=${one.netnsPath} ip -6 route add default via ${gateway6}`)
    host.sh('ip -6 addr add fd00:198::11/64 dev eth0 nodad')
    await lab.server(web.netnsPath, 'web')
    await lab.server(host.netns, 'host', 7002)
    assert.deepEqual(await lab.ask(lab.outside, 'tcp', host.address, 8080), ['web 198.18.0.10'])
    const closed = [
      [gateway, 8080],
      [gateway6, 8080],
      [host.address, 8080],
      ['fd00:198::11', 8080],
      ['172.17.0.1', 8080],
      ['172.17.0.1', 7002],
      [host.address, 7002],
      ['fd00:198::11', 7002],
    ] as const
    const responses = await Promise.all(
      closed.map(async ([address, port]) => [
        `${address} ${port}`,
        (await lab.ask(one.netnsPath, 'tcp', address, port))[0]!.split(' ')[0],
      ]),
    )
    assert.deepEqual(
      responses,
      closed.map(([address, port]) => [`${address} ${port}`, 'ERROR']),
    )
    for (const address of [gateway, gateway6])
      assert.match((await lab.ask(one.netnsPath, 'tcp', address, 7002))[0]!, /^host /)
    host.sh('ip -6 addr del fd00:198::11/64 dev eth0')
    for (const state of [one, web]) await host.plane.destroySandbox(state.containerId)
    await host.plane.removeNetwork('inside')
  })

  it('user-defined networks isolate their containers on request, with and without br_netfilter', async () => {
    const options = { 'com.docker.network.bridge.enable_icc': 'false' }
    await host.plane.createNetwork(networkRequest('apart', { options, ipv6: true }))
    const one = await host.plane.createSandbox(sandboxRequest('one', ['apart']))
    const two = await host.plane.createSandbox(sandboxRequest('two', ['apart'], { ports: [publish(8080)] }))
    await lab.server(two.netnsPath, 'two')
    const before = host.sh('sysctl -n net.bridge.bridge-nf-call-iptables').trim()
    for (const shown of ['0', '1']) {
      host.sh(`sysctl -qw net.bridge.bridge-nf-call-iptables=${shown}`)
      const [direct, direct6, published, gateway6] = await Promise.all([
        lab.ask(one.netnsPath, 'tcp', addressOf(two), 80),
        lab.ask(one.netnsPath, 'tcp', two.endpoints[0]!.ipv6!.address, 80),
        lab.ask(one.netnsPath, 'tcp', host.address, 8080),
        lab.ask(one.netnsPath, 'tcp', two.endpoints[0]!.ipv6!.gateway, 8080),
      ])
      assert.match(direct[0]!, /^ERROR/)
      assert.match(direct6[0]!, /^ERROR/)
      assert.match(published[0]!, /^two /)
      assert.match(gateway6[0]!, /^two /)
    }
    host.sh(`sysctl -qw net.bridge.bridge-nf-call-iptables=${before}`)
    for (const state of [one, two]) await host.plane.destroySandbox(state.containerId)
    await host.plane.removeNetwork('apart')
  })

  it('user-defined networks reach the physical network through macvlan', async () => {
    const subnets = [{ subnet: '198.18.0.0/24', gateway: '198.18.0.1', range: '198.18.0.128/25' }]
    await host.plane.createNetwork(networkRequest('wire', { driver: 'macvlan', subnets, options: { parent: 'eth0' } }))
    const one = await host.plane.createSandbox(sandboxRequest('one', ['wire']))
    await lab.server(one.netnsPath, 'one')
    assert.deepEqual(await lab.ask(lab.outside, 'tcp', '198.18.0.128', 80), ['one 198.18.0.10'])
    await host.plane.destroySandbox(one.containerId)
    await host.plane.removeNetwork('wire')
  })
})

describe('a plane that was killed', () => {
  it('a network plane that was killed finds its sandboxes, connections, ports and names again, and removes incomplete ones', async () => {
    const lab = new Lab(1)
    try {
      const host = lab.hosts[0]!
      await host.start()
      await host.plane.createNetwork(networkRequest('front'))
      const web = await host.plane.createSandbox(sandboxRequest('web', ['front'], { ports: [publish(8080)] }))
      const other = await host.plane.createSandbox(sandboxRequest('other', ['front']))
      await lab.server(web.netnsPath, 'web')
      const held = await lab.hold(lab.outside, host.address, 8080)
      await host.kill()
      held.say('?')
      assert.equal(await held.line(), 'web 198.18.0.10', 'a connection lives on while nobody is there')
      assert.deepEqual(
        await lab.ask(lab.outside, 'tcp', host.address, 8080),
        ['web 198.18.0.10'],
        'and new ones are made',
      )
      // Create leftovers: an incomplete sandbox, a sandbox without its host end, and an unknown namespace.
      sh(`nsenter --net=${host.netns} ip link add veth0000000 type veth peer name veth0000001`)
      host.sh(
        `ip link set veth0000000 alias "$(ip -o link show docker0 | sed "s/.*alias essaim \\([0-9a-f]*\\) .*/essaim \\1 leftover/")"`,
      )
      sh(
        `touch ${host.directory}/exec/netns/stray && mount --bind /proc/self/ns/net ${host.directory}/exec/netns/stray`,
      )
      const lost = host
        .sh('ip -o link')
        .split('\n')
        .filter((line) => line.includes('veth') && !line.includes('veth000'))
        .map((line) => /veth[0-9a-f]+/.exec(line)?.[0])
      assert.equal(lost.length, 2)
      await host.start()
      assert.deepEqual(await host.plane.sandbox(web.containerId), web)
      assert.doesNotMatch(host.sh('ip -o link'), /veth000/)
      assert.equal(sh(`ls ${host.directory}/exec/netns | wc -l`).trim(), '2')
      held.say('?')
      assert.equal(await held.line(), 'web 198.18.0.10')
      assert.equal(lab.resolve(other.netnsPath, 'web'), addressOf(web))
      await assert.rejects(host.plane.createSandbox(sandboxRequest('third', ['front'], { ports: [publish(8080)] })), {
        code: 'port-allocated',
      })
      const third = await host.plane.createSandbox(sandboxRequest('third', ['front']))
      assert.ok(![addressOf(web), addressOf(other)].includes(addressOf(third)))

      await host.kill()
      for (const name of lost) host.sh(`ip link delete ${name}`)
      await host.start()
      assert.deepEqual(
        await lab.ask(lab.outside, 'tcp', host.address, 8080),
        ['web 198.18.0.10'],
        'lost links are made anew',
      )

      for (const state of await host.plane.sandboxes()) await host.plane.destroySandbox(state.containerId)
      await host.plane.removeNetwork('front')
      await host.plane.stop()
      assert.doesNotMatch(host.leftovers(), /veth|br-|netns/)
    } finally {
      await lab.close()
    }
  })
})

describe('the daemon beside others', () => {
  it('the daemon names the bridge of another daemon in the same network namespace', async () => {
    const lab = new Lab(1)
    const [first] = lab.hosts
    try {
      await first!.start()
      for (const [name, options] of [
        ['second', {}],
        ['third', { bridge: { name: 'other0' } }],
      ] as const) {
        const host = new Host(`${lab.prefix}-h1`, first!.address, `${lab.directory}/${name}`, options)
        lab.hosts.push(host)
        await assert.rejects(host.start(), {
          code: 'bridge-contested',
          message: 'bridge docker0 belongs to another essaimd in this network namespace',
        })
      }
      assert.doesNotMatch(first!.sh('ip -o link'), /other0/)
    } finally {
      await lab.close()
    }
  })

  it('the daemon refuses a --bridge that does not exist, without --bip', async () => {
    const lab = new Lab(1, { bridge: { name: 'missing0' } })
    try {
      await assert.rejects(lab.hosts[0]!.start(), { code: 'bridge-missing' })
    } finally {
      await lab.close()
    }
  })

  it('the daemon gives its default bridge the name and the address that --bridge and --bip say', async () => {
    const lab = new Lab(1, { bridge: { name: 'other0', ipv4: { address: '10.99.0.5/24' } } })
    try {
      const host = lab.hosts[0]!
      await host.start()
      assert.match(host.sh('ip -4 -o addr show other0'), /inet 10\.99\.0\.5\/24/)
      const state = await host.plane.createSandbox(sandboxRequest('one', ['bridge']))
      assert.match(addressOf(state), /^10\.99\.0\.\d+$/)
      assert.match(sh(`nsenter --net=${state.netnsPath} ip route show default`), /via 10\.99\.0\.5/)
      await host.plane.destroySandbox(state.containerId)
    } finally {
      await lab.close()
    }
  })

  for (const program of ['iptables-nft', 'iptables-legacy']) {
    it(`the daemon forwards through a ${program} firewall with a drop policy, and respects the administrator's rules`, async () => {
      const lab = new Lab(1)
      try {
        const host = lab.hosts[0]!
        host.sh(
          `${program} -P FORWARD DROP; ${program} -N GUARD; ${program} -A GUARD -s 198.18.0.10 -p tcp --dport 81 -j REJECT --reject-with tcp-reset; ${program} -A FORWARD -j GUARD`,
        )
        await host.start()
        const own = await host.plane.createNetwork(networkRequest('own'))
        const web = await host.plane.createSandbox(
          sandboxRequest('web', [own.id], { ports: [publish(8080), publish(8081, '', 81)] }),
        )
        await lab.server(web.netnsPath, 'web')
        await lab.server(web.netnsPath, 'web', 81)
        await lab.server(lab.outside, 'outside', 7000)
        const passes = async (): Promise<void> => {
          assert.deepEqual(await lab.ask(lab.outside, 'tcp', host.address, 8080), ['web 198.18.0.10'])
          assert.deepEqual(await lab.ask(web.netnsPath, 'tcp', '198.18.0.10', 7000), [`outside ${host.address}`])
        }
        await passes()
        assert.deepEqual(await lab.ask(lab.outside, 'tcp', host.address, 8081), ['ERROR ECONNREFUSED'])
        assert.deepEqual(await host.plane.notices(), [])
        // Simulate a reload of the firewall.
        host.sh(`${program} -F; ${program} -X`)
        await host.call('audit', [])
        await passes()
      } finally {
        await lab.close()
      }
    })
  }

  it('the daemon warns while a host firewall drops forwarded packets', async () => {
    const lab = new Lab(1)
    try {
      const host = lab.hosts[0]!
      await host.start()
      assert.deepEqual(await host.plane.notices(), [])
      host.sh(
        'nft "add table inet guard; add chain inet guard gate { type filter hook forward priority 0; policy drop; }"',
      )
      await host.call('audit', [])
      assert.deepEqual(
        (await host.plane.notices()).map((notice) => [notice.code, notice.message]),
        [
          [
            'firewall-drops',
            "the host's firewall (table inet guard) drops forwarded packets: containers may be unreachable",
          ],
        ],
      )
      host.sh('nft delete table inet guard')
      await host.call('audit', [])
      assert.deepEqual(await host.plane.notices(), [])
    } finally {
      await lab.close()
    }
  })
})
