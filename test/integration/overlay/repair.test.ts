import assert from 'node:assert/strict'
import { it } from 'node:test'
import type { ClusterNetworkState, NetworkDefinition } from '../../../src/overlay/index.ts'
import { eventually } from '../../kit/cluster.ts'
import { kernelOf, Lab, networkRequest, sandboxRequest, sh } from './hosts.ts'
import { withoutTraffic } from '../../kit/rules-text.ts'

const overlay = (
  id: string,
  vni: number,
  subnet: string,
  parts: Partial<NetworkDefinition> = {},
): NetworkDefinition => ({
  ...networkRequest(id, { driver: 'overlay', ...parts }),
  id,
  scope: 'swarm',
  subnets: [{ subnet, gateway: subnet.replace(/\.0\/\d+$/, '.1') }],
  vni,
  createdAtMs: 0,
})

const CLUSTER: ClusterNetworkState = {
  sequence: 1,
  nodeId: 'n1',
  dataPathPort: 4789,
  dataPathAddress: '198.18.0.11',
  networks: [overlay('ingress', 4096, '10.0.0.0/24', { ingress: true }), overlay('shop', 4097, '10.0.1.0/24')],
  peers: [1, 2].map((ordinal) => ({
    nodeId: `n${ordinal}`,
    ordinal,
    vtepAddress: `198.18.0.1${ordinal}`,
    ingressAddress: `10.0.0.${ordinal}/24`,
  })),
  services: [
    {
      serviceId: 'web',
      networkId: 'shop',
      name: 'web',
      aliases: [],
      mode: 'vip',
      virtualAddress: '10.0.1.250',
      ports: [],
    },
    {
      serviceId: 'web',
      networkId: 'ingress',
      name: 'web',
      aliases: [],
      mode: 'vip',
      ports: [{ protocol: 'tcp', publishedPort: 8080, targetPort: 80 }],
    },
  ],
  endpoints: [
    {
      taskId: 't2',
      networkId: 'shop',
      serviceId: 'web',
      nodeId: 'n2',
      address: '10.0.1.9/24',
      name: 'web.2',
      aliases: [],
      serving: true,
    },
  ],
}

/** Each command runs in the container's namespace or on the host. */
const DAMAGE: readonly [string, 'inside' | 'host', string][] = [
  ['the table of a container deleted', 'inside', 'nft delete table ip essaim'],
  ['its DNS redirect flushed', 'inside', 'nft flush chain ip essaim e_out'],
  ['a rule of a stranger in it', 'inside', 'nft add rule ip essaim e_pre drop'],
  ['its address removed', 'inside', 'ip addr flush dev eth0'],
  ['its default route removed', 'inside', 'ip route del default dev eth0'],
  ['its interface down', 'inside', 'ip link set eth0 down'],
  ['the way back to a node removed', 'inside', 'ip route flush table 102'],
  ['the rule that leads to it removed', 'inside', 'ip rule del fwmark 2 lookup 102'],
  ['a way back to a node that is none', 'inside', 'ip rule add fwmark 7 lookup 107 priority 107'],
  ['its host end deleted', 'host', 'ip link del $(bridge link show | grep -o "veth[0-9a-f]*" | head -1)'],
  ['the table of the host deleted', 'host', 'nft delete table ip essaim'],
  ['a chain of the host flushed', 'host', 'nft flush chain ip essaim e_post'],
  ['a bridge down', 'host', 'ip link set ov4097 down'],
  ['the address of a bridge removed', 'host', 'ip addr flush dev ov4097'],
  ['a tunnel deleted', 'host', 'ip link del vx4097'],
  ['a tunnel as a failed creation leaves it', 'host', 'ip link set vx4097 down nomaster alias ""'],
]

it('the network plane reverts external changes at the next audit and at the next start', async () => {
  // Otherwise no other program could change the host's tables.
  const lab = new Lab(1, { ownsRules: false })
  try {
    const host = lab.hosts[0]!
    await host.start()
    await host.call('program', [CLUSTER])
    const endpoints = [
      { networkId: 'shop', address: '10.0.1.5/24', aliases: [], driverOptions: {} },
      { networkId: 'ingress', address: '10.0.0.5/24', aliases: [], driverOptions: {} },
    ]
    const sandbox = await host.plane.createSandbox(sandboxRequest('web', [], { endpoints }))
    // Recreated links differ in their indexes, in addresses that the kernel chose, and in the order of lines.
    const look = (): string[] =>
      kernelOf(host, [sandbox])
        .replace(/^\d+: |@if\d+|link-netns\S* \S+|if\d+|\b(?!02:42)([0-9a-f]{2}:){5}[0-9a-f]{2}/gm, '')
        .split('\n')
        .toSorted()
    const whole = look()
    for (const [index, [what, where, command]] of DAMAGE.entries()) {
      sh(`nsenter --net=${where === 'host' ? host.netns : sandbox.netnsPath} sh -c '${command}'`)
      assert.notDeepEqual(look(), whole, `${what}: nothing happened`)
      if (index % 3 === 2) {
        await host.kill()
        await host.start()
      } else await host.call('audit', [])
      const repaired = look()
      assert.deepEqual(
        {
          missing: whole.filter((line) => !repaired.includes(line)),
          foreign: repaired.filter((line) => !whole.includes(line)),
        },
        { missing: [], foreign: [] },
        what,
      )
    }
    // A route that the container added is kept, because a VPN client may need it.
    sh(
      `nsenter --net=${sandbox.netnsPath} sh -c 'ip link add own0 type bridge && ip link set own0 up && ip route replace default dev own0'`,
    )
    await host.call('audit', [])
    assert.match(sh(`nsenter --net=${sandbox.netnsPath} ip route show default`), /^default dev own0/)
    await host.plane.destroySandbox(sandbox.containerId)
  } finally {
    await lab.close()
  }
})

const publish = { protocol: 'tcp', containerPort: 80, hostAddress: '', hostPort: 8080 } as const

it('the network plane keeps its rules, and the connections that need them, while another program flushes all rules', async () => {
  const lab = new Lab(1)
  try {
    const host = lab.hosts[0]!
    await host.start()
    const web = await host.plane.createSandbox(sandboxRequest('web', ['bridge'], { ports: [publish] }))
    await lab.server(web.netnsPath, 'web')
    const held = await lab.hold(lab.outside, host.address, 8080)
    const speaks = async (): Promise<void> => {
      held.say('?')
      assert.equal(await held.line(), 'web 198.18.0.10')
    }
    const rules = withoutTraffic(host.sh('nft list table ip essaim'))
    host.sh('nft flush ruleset')
    assert.equal(withoutTraffic(host.sh('nft list table ip essaim')), rules)
    await speaks()
    assert.throws(() => host.sh('nft delete table ip essaim'), /not permitted/)
    // The tables survive their owner, and the next process takes them over.
    await host.kill()
    await speaks()
    await host.start()
    host.sh('nft flush ruleset')
    await speaks()
    await host.plane.stop()
    await host.plane.start()
    host.sh('nft flush ruleset')
    await speaks()
  } finally {
    await lab.close()
  }
})

it('the network plane restores flushed rules without rewriting intact ones, if other programs can change its tables', async () => {
  const lab = new Lab(1, { ownsRules: false })
  try {
    const host = lab.hosts[0]!
    await host.start()
    const web = await host.plane.createSandbox(sandboxRequest('web', ['bridge'], { ports: [publish] }))
    await lab.server(web.netnsPath, 'web')
    const held = await lab.hold(lab.outside, host.address, 8080)
    // Rewritten chains get new handles.
    const chains = (): readonly string[] =>
      withoutTraffic(host.sh('nft -a list table ip essaim')).split(/(?=^\tchain)/m)
    const written = chains()
    host.sh('nft add table inet stranger')
    await host.call('audit', [])
    assert.deepEqual(chains(), written, 'another program has rules of its own')
    host.sh('nft flush chain ip essaim e_post; nft insert rule ip essaim e_pre ip daddr { 192.0.2.1, 192.0.2.2 } drop')
    await host.call('audit', [])
    const touched = /^\tchain e_(post|pre) /
    const others = (list: readonly string[]): readonly string[] => list.filter((chain) => !touched.test(chain))
    assert.deepEqual(others(chains()), others(written))
    const unnumbered = (list: readonly string[]): string => list.join('').replaceAll(/ # handle \d+/g, '')
    assert.equal(unnumbered(chains()), unnumbered(written))
    host.sh('nft flush ruleset')
    await host.call('audit', [])
    assert.equal(unnumbered(chains()), unnumbered(written))
    held.say('?')
    assert.equal(await held.line(), 'web 198.18.0.10')
  } finally {
    await lab.close()
  }
})

const withBackend = (sequence: number, address: string): ClusterNetworkState => ({
  ...CLUSTER,
  sequence,
  endpoints: [{ ...CLUSTER.endpoints[0]!, address: `${address}/24` }],
})

it('the network plane reports a state as programmed only when all containers have it, and names those that fail', async () => {
  const lab = new Lab(1)
  try {
    const host = lab.hosts[0]!
    await host.start()
    await host.call('program', [withBackend(1, '10.0.1.9')])
    const endpoints = [{ networkId: 'shop', address: '10.0.1.5/24', aliases: [], driverOptions: {} }]
    const sandbox = await host.plane.createSandbox(sandboxRequest('web', [], { endpoints }))
    const rules = (): string => withoutTraffic(sh(`nsenter --net=${sandbox.netnsPath} nft list table ip essaim`))
    const told = async (): Promise<string> => (await host.plane.notices()).map(({ message }) => message).join()
    const taken = async (): Promise<ReturnType<Lab['companion']>> => {
      sh(`nsenter --net=${sandbox.netnsPath} nft delete table ip essaim`)
      const thief = lab.companion(sandbox.netnsPath, ['nft', '-i'])
      thief.say('add table ip essaim { flags owner; }\n')
      await eventually('another program to have the table', () => Promise.resolve(/flags owner/.test(rules())))
      return thief
    }
    const thief = await taken()
    let programmed = false
    const response = host.call('program', [withBackend(2, '10.0.1.10')]).then(() => (programmed = true))
    await eventually('the failure to be told', async () =>
      /^the network of container web cannot be changed: nftables: EPERM/.test(await told()),
    )
    assert.equal(programmed, false)
    await host.call('retry', [])
    assert.equal(programmed, false)
    await thief.end()
    await host.call('retry', [])
    await response
    assert.match(rules(), /10\.0\.1\.10/)
    assert.equal(await told(), '')
    // An entry that never changes does not block the others.
    const stayer = await taken()
    const last = host.call('program', [withBackend(3, '10.0.1.11')])
    await eventually('the failure to be told', async () => /container web/.test(await told()))
    for (let tries = 1; tries < 5; tries += 1) await host.call('retry', [])
    await last
    assert.match(await told(), /container web/)
    await stayer.end()
    await host.call('program', [withBackend(4, '10.0.1.12')])
    assert.match(rules(), /10\.0\.1\.12/)
    assert.equal(await told(), '')
  } finally {
    await lab.close()
  }
})

it('the network plane releases addresses and ports although the kernel refuses a step of a disconnect or a removal', async (t) => {
  const lab = new Lab(1)
  t.after(() => lab.close())
  const { plane } = lab.hosts[0]!
  await lab.hosts[0]!.start()
  const endpointOn = async (name: string, address: string, gatewayPriority: number) => {
    const { id } = await plane.createNetwork(networkRequest(name, { subnets: [{ subnet: `${address}/24` }] }))
    return { networkId: id, address: address.replace(/0$/, '5'), aliases: [], driverOptions: {}, gatewayPriority }
  }
  const first = await endpointOn('first', '172.30.1.0', 1)
  const second = await endpointOn('second', '172.30.2.0', 0)
  const ports = [{ protocol: 'tcp', containerPort: 80, hostAddress: '', hostPort: 8080 }] as const
  const { containerId, netnsPath } = await plane.createSandbox(
    sandboxRequest('old', [], { endpoints: [first, second], ports }),
  )
  // The default route cannot move to a link that is down.
  sh(`nsenter --net=${netnsPath} ip link set eth1 down`)
  await assert.rejects(plane.disconnect(containerId, first.networkId))
  await plane.createSandbox(sandboxRequest('one', [], { endpoints: [first] }))
  // The namespace's file cannot be deleted if it is a directory.
  sh(`umount --lazy ${netnsPath} && rm ${netnsPath} && mkdir -p ${netnsPath}/full`)
  await assert.rejects(plane.destroySandbox(containerId))
  await plane.createSandbox(sandboxRequest('two', [], { endpoints: [second], ports }))
})
