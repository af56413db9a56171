/**
 * Encrypted overlays between two hosts: `npm run test:vm -- test/integration/overlay/encrypted.test.ts` where this
 * machine's kernel has no WireGuard.
 */
import assert from 'node:assert/strict'
import { after, before, it } from 'node:test'
import type { ClusterNetworkState, NetworkDefinition, SandboxState } from '../../../src/overlay/index.ts'
import { here, kernelHasWireguard, Lab, sandboxRequest, type Host } from './hosts.ts'

const VNI = 70_001
const NOBODY = 65_534
const ADDRESSES = ['10.77.0.11', '10.77.0.12']
const VAULT: NetworkDefinition = {
  id: 'vault',
  name: 'vault',
  driver: 'overlay',
  scope: 'swarm',
  subnets: [{ subnet: '10.77.0.0/24', gateway: '10.77.0.1' }],
  internal: false,
  attachable: true,
  ingress: false,
  ipv6: false,
  labels: {},
  options: { encrypted: '' },
  vni: VNI,
  createdAtMs: 0,
}
const INGRESS: NetworkDefinition = {
  ...VAULT,
  id: 'ingress',
  name: 'ingress',
  subnets: [{ subnet: '10.255.0.0/16', gateway: '10.255.0.1' }],
  ingress: true,
  vni: VNI + 1,
}
/** The second task's place on the ingress network. */
const BACKEND = { networkId: 'ingress', address: '10.255.2.1/16', aliases: [] }
const PORTS = (['tcp', 'udp'] as const).map((protocol) => ({ protocol, publishedPort: 8080, targetPort: 80 }))

let lab: Lab
let sequence = 0

before(async () => {
  lab = new Lab(2)
  await Promise.all(lab.hosts.map((host) => host.start()))
})

after(() => lab.close())

/** Gives every host a state with one task on each host. With `mesh`, the second task serves a published port. */
async function program(mesh = false, advertised = (host: Host): string => host.address): Promise<void> {
  sequence += 1
  const keys = await Promise.all(lab.hosts.map((host) => host.plane.tunnelKey()))
  const state: Omit<ClusterNetworkState, 'nodeId' | 'dataPathAddress'> = {
    sequence,
    dataPathPort: 4789,
    networks: mesh ? [VAULT, INGRESS] : [VAULT],
    peers: lab.hosts.map((host, index) => ({
      nodeId: `n${index}`,
      vtepAddress: advertised(host),
      ordinal: index + 1,
      tunnelKey: keys[index]!,
      ...(mesh ? { ingressAddress: `10.255.0.${index + 1}/16` } : {}),
    })),
    services: mesh
      ? [{ serviceId: 'web', name: 'web', aliases: [], mode: 'vip', networkId: 'ingress', ports: PORTS }]
      : [],
    endpoints: [
      ...ADDRESSES.map((address, index) => ({
        taskId: `t${index}`,
        networkId: 'vault',
        serviceId: '',
        nodeId: `n${index}`,
        address: `${address}/24`,
        name: `t${index}`,
        aliases: [],
        serving: true,
      })),
      ...(mesh ? [{ ...BACKEND, taskId: 't1', serviceId: 'web', nodeId: 'n1', name: 't1', serving: true }] : []),
    ],
  }
  await Promise.all(
    lab.hosts.map((host, index) =>
      host.call('program', [{ ...state, nodeId: `n${index}`, dataPathAddress: advertised(host) }]),
    ),
  )
}

const task = (host: Host, index: number, more: readonly (typeof BACKEND)[] = []): Promise<SandboxState> =>
  host.plane.createSandbox(
    sandboxRequest(`t${index}`, [], {
      endpoints: [{ networkId: 'vault', address: `${ADDRESSES[index]!}/24`, aliases: [] }, ...more].map((endpoint) => ({
        ...endpoint,
        driverOptions: {},
      })),
      taskId: `t${index}`,
    }),
  )

/** Returns the number of packets for a UDP port that the second host has received since counting began. */
const counted = (port: number): number =>
  Number(new RegExp(`udp dport ${port} counter packets (\\d+)`).exec(lab.hosts[1]!.sh('nft list table ip count'))?.[1])

it('the overlay carries an encrypted network through WireGuard only, or refuses it where the kernel has none', async () => {
  await program()
  const [one, two] = lab.hosts as [Host, Host]
  if (!kernelHasWireguard()) {
    await assert.rejects(task(one, 0), {
      code: 'kernel-feature-missing',
      message: 'network vault is encrypted, and this kernel has no wireguard (module wireguard)',
    })
    assert.deepEqual(
      (await one.plane.notices()).map(({ code }) => code),
      ['encryption-missing'],
    )
    assert.doesNotMatch(one.sh('ip -o link'), /vx\d|ov\d/)
    return
  }
  two.sh(
    'nft "table ip count { chain c { type filter hook prerouting priority -400; iifname eth0 udp dport 4789 counter; iifname eth0 udp dport 4790 counter; }; }"',
  )
  const states = [await task(one, 0), await task(two, 1)] as const
  await lab.server(states[1].netnsPath, 'second')
  assert.deepEqual(await lab.ask(states[0].netnsPath, 'tcp', ADDRESSES[1]!, 80), [`second ${ADDRESSES[0]!}`])
  assert.equal(lab.resolve(states[0].netnsPath, 't1'), ADDRESSES[1])
  assert.equal(counted(4789), 0)
  assert.ok(counted(4790) > 4)

  // The next process adopts the tunnel and its key, so connections continue.
  const line = await lab.hold(states[0].netnsPath, ADDRESSES[1]!, 80)
  await one.kill()
  await one.start()
  await program()
  line.say('x')
  assert.equal(await line.line(), `second ${ADDRESSES[0]!}`)

  // A failure right after the creation of the device leaves it without keys, an address and the alias.
  one.sh('ip link del essaim-wg && ip link add essaim-wg type wireguard')
  await one.call('audit', [])
  assert.deepEqual(await lab.ask(states[0].netnsPath, 'tcp', ADDRESSES[1]!, 80), [`second ${ADDRESSES[0]!}`])

  // Another program deletes the tunnel. Nothing is sent unencrypted, and the audit restores the tunnel.
  one.sh('ip link del essaim-wg')
  assert.match((await lab.ask(states[0].netnsPath, 'tcp', ADDRESSES[1]!, 80))[0]!, /^ERROR/)
  assert.equal(counted(4789), 0)
  await one.call('audit', [])
  assert.deepEqual(await lab.ask(states[0].netnsPath, 'tcp', ADDRESSES[1]!, 80), [`second ${ADDRESSES[0]!}`])

  await Promise.all(lab.hosts.map((host, index) => host.plane.destroySandbox(states[index]!.containerId)))
  assert.doesNotMatch(one.sh('ip -o link'), /essaim-wg/)
})

it('an encrypted overlay works between nodes whose advertised address is on no interface', async (t) => {
  if (!kernelHasWireguard()) {
    t.skip('this kernel has no WireGuard')
    return
  }
  const [one, two] = lab.hosts as [Host, Host]
  const publicAddress = (host: Host): string => (host === one ? '203.0.113.1' : '203.0.113.2')
  // Translates on eth0 as the providers' routers would.
  for (const [host, other] of [
    [one, two],
    [two, one],
  ] as const) {
    const inside = other.address
    const outside = publicAddress(other)
    host.sh(`ip route add ${outside} via ${inside}; nft 'table ip router {
      chain out { type filter hook postrouting priority 400; oifname eth0 ip daddr ${outside} ip daddr set ${inside}; }
      chain in { type filter hook prerouting priority -500; iifname eth0 ip saddr ${inside} ip saddr set ${outside}; }
    }'`)
    t.after(() => host.sh(`ip route delete ${outside}; nft delete table ip router`))
  }
  await program(false, publicAddress)
  const states = [await task(one, 0), await task(two, 1)] as const
  await lab.server(states[1].netnsPath, 'second')
  assert.deepEqual(await lab.ask(states[0].netnsPath, 'tcp', ADDRESSES[1]!, 80), [`second ${ADDRESSES[0]!}`])
  await Promise.all(lab.hosts.map((host, index) => host.plane.destroySandbox(states[index]!.containerId)))
})

it('CVE-2026-92542: the overlay lets no user of a node send VXLAN packets through the tunnel, although users reach tasks', async (t) => {
  if (!kernelHasWireguard()) {
    t.skip('this kernel has no WireGuard')
    return
  }
  await program(true)
  const [one, two] = lab.hosts as [Host, Host]
  const first = await task(one, 0)
  const second = await task(two, 1, [BACKEND])
  const server = await lab.server(second.netnsPath, 'second')
  const run = (user: number, netns: string, script: string, ...args: readonly string[]): Promise<string> =>
    lab
      .companion(netns, ['env', `SEND_AS=${user}`, 'SEND_THROUGH=essaim-wg', process.execPath, here(script), ...args])
      .line()
  const forge = (user: number, source: string): Promise<string> =>
    run(user, one.netns, './vxlan-forger.ts', two.address, '4789', String(VNI), source, ADDRESSES[1]!, '80')
  const ask = (netns: string, transport: string, address: string, port: number): Promise<string> =>
    run(NOBODY, netns, './echo-client.ts', transport, address, String(port), '1', '')

  assert.match(await forge(NOBODY, '10.77.0.101'), /sendto.*Operation not permitted/)
  // Root's packet shows that the attack would work.
  assert.equal(await forge(0, '10.77.0.102'), 'sent')
  assert.equal(await server.line(), '10.77.0.102')

  for (const transport of ['tcp', 'udp']) {
    assert.equal(await ask(one.netns, transport, '127.0.0.1', 8080), 'second 10.255.0.1')
    assert.equal(await ask(first.netnsPath, transport, ADDRESSES[1]!, 80), `second ${ADDRESSES[0]!}`)
    assert.equal(await ask(first.netnsPath, transport, one.address, 8080), `second ${one.address}`)
  }
  assert.equal(counted(4789), 0)
})
