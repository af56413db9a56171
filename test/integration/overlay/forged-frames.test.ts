/** A container sends frames that take unusual ways through a bridge, and a machine on the LAN poses as a container. */
import assert from 'node:assert/strict'
import { after, before, it } from 'node:test'
import type { SandboxState } from '../../../src/overlay/index.ts'
import { macOfAddress } from '../../../src/overlay/model/names.ts'
import { sendFrames, type Datagram } from './frames.ts'
import { addressOf, Lab, networkRequest, sandboxRequest, sh } from './hosts.ts'

const lab = new Lab(1)
const host = lab.hosts[0]!
const GATEWAY = '172.17.0.1'
/** Bridges do not forward frames for these addresses (IEEE 802.1D, 7.12.6). */
const LINK_LOCAL = Array.from({ length: 16 }, (_, last) => `01:80:c2:00:00:0${last.toString(16)}`)
let victim: SandboxState
let attackers: readonly SandboxState[]

before(async () => {
  await host.start()
  victim = await host.plane.createSandbox(sandboxRequest('victim', ['bridge']))
  attackers = [
    await host.plane.createSandbox(sandboxRequest('plain', ['bridge'])),
    await host.plane.createSandbox(sandboxRequest('router', ['bridge'], { routes: true })),
  ]
})
after(() => lab.close())

const macOf = (sandbox: SandboxState): string => sandbox.endpoints[0]!.macAddress

/** Sends forged datagrams to the host, and then an honest one, which must be the first to arrive. */
async function assertDropped(port: number, forgeries: readonly Partial<Datagram>[]): Promise<void> {
  const listener = await lab.server(host.netns, 'host', port)
  for (const attacker of attackers) {
    const honest = {
      sourceMac: macOf(attacker),
      destinationMac: macOfAddress(GATEWAY),
      source: addressOf(attacker),
      destination: GATEWAY,
      port,
    }
    sendFrames(attacker.netnsPath, [...forgeries.map((forgery) => ({ ...honest, ...forgery })), honest])
    assert.equal(await listener.line(), addressOf(attacker))
  }
}

it('a link-local frame does not reach the host as a packet of another machine', () =>
  assertDropped(
    7001,
    LINK_LOCAL.map((destinationMac) => ({ destinationMac, source: '198.18.0.10', destination: host.address })),
  ))

it('a link-local frame does not lead the packets of another container to its sender', async () => {
  await assertDropped(
    7002,
    LINK_LOCAL.map((destinationMac) => ({ destinationMac, sourceMac: macOf(victim), port: 9 })),
  )
  // The victim has sent nothing, so the bridge can have learned its address only from an attacker.
  assert.doesNotMatch(host.sh('bridge fdb show br docker0'), new RegExp(macOf(victim)))
})

it('a frame without an IP address does not lead the packets of another container to its sender', async () => {
  await assertDropped(
    7004,
    [0x0800, 0x0806].map((emptyAs) => ({ emptyAs, sourceMac: macOf(victim) })),
  )
  assert.doesNotMatch(host.sh('bridge fdb show br docker0'), new RegExp(macOf(victim)))
})

it('broadcast and multicast datagrams of an isolated network do not reach the host', async () => {
  const options = { 'com.docker.network.bridge.gateway_mode_ipv4': 'isolated' }
  const { id } = await host.plane.createNetwork(networkRequest('isolated', { internal: true, options }))
  const inside = await host.plane.createSandbox(sandboxRequest('inside', [id]))
  host.sh('sysctl -qw net.ipv4.conf.all.rp_filter=0')
  const listener = await lab.server(host.netns, 'host', 7005)
  const from = { sourceMac: macOf(inside), destinationMac: 'ff:ff:ff:ff:ff:ff', source: addressOf(inside), port: 7005 }
  sendFrames(
    inside.netnsPath,
    ['255.255.255.255', '224.0.0.1', '198.18.0.255'].map((destination) => ({ ...from, destination })),
  )
  await lab.ask(lab.outside, 'udp', host.address, 7005)
  assert.equal(await listener.line(), '198.18.0.10')
})

it('a VLAN tag does not hide a forged address', () =>
  assertDropped(
    7003,
    [[0x8100], [0x88a8], [0x8100, 0x8100], [0x88a8, 0x8100]].map((tags) => ({ tags, source: addressOf(victim) })),
  ))

const PRINT_SENDERS = `const socket = require('node:dgram').createSocket('udp6')
  socket.on('message', (_, { address }) => console.log(address.replace('::ffff:', '')))
  socket.bind(53, () => console.log('ready'))`

it('a machine on the LAN cannot send to a published port with the address of a container or a gateway', async () => {
  const subnets = [{ subnet: '172.30.0.0/16' }, { subnet: 'fd00:30::/64' }]
  const { id } = await host.plane.createNetwork(networkRequest('dual', { ipv6: true, subnets }))
  const ports = [{ protocol: 'udp', containerPort: 53, hostAddress: '', hostPort: 5353 }] as const
  const server = await host.plane.createSandbox(sandboxRequest('server', [id], { ports }))
  const listener = lab.companion(server.netnsPath, [process.execPath, '-e', PRINT_SENDERS])
  assert.equal(await listener.line(), 'ready')
  const outside = (command: string): string => sh(`nsenter --net=${lab.outside} ${command}`)
  outside('ip addr add fd00:198::10/64 dev eth0 nodad')
  // A part of each subnet is really on that machine.
  host.sh(`sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.eth0.rp_filter=0
    ip addr add fd00:198::11/64 dev eth0 nodad
    ip route add 172.30.9.0/24 via 198.18.0.10; ip route add fd00:30::900/120 via fd00:198::10`)
  const macAddress = host.sh("ip -brief link show eth0 | awk '{ print $3 }'").trim()
  for (const [target, routed, ...forged] of [
    [host.address, '172.30.9.9', '172.30.0.77', '172.30.0.1', addressOf(victim)],
    ['fd00:198::11', 'fd00:30::909', 'fd00:30::77', 'fd00:30::1'],
  ] as const) {
    outside(`ip neigh replace ${target} lladdr ${macAddress} dev eth0`)
    for (const source of [...forged, routed]) {
      const [own, to] = source.includes(':') ? [`[${source}]`, `UDP6:[${target}]`] : [source, `UDP4:${target}`]
      outside(`ip addr add ${source} dev eth0 ${source.includes(':') ? 'nodad' : ''}`)
      outside(`sh -c 'echo | socat -u - ${to}:5353,bind=${own}'`)
    }
    assert.equal(await listener.line(), routed)
  }
})
