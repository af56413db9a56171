/**
 * A container tries to fill tables of the kernel. The plane is told that they are small, so the real ones stay empty.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { after, before, it } from 'node:test'
import type { SandboxState } from '../../../src/overlay/index.ts'
import { eventually } from '../../kit/cluster.ts'
import { addressOf, Lab, networkRequest, sandboxRequest, sh } from './hosts.ts'

const NEIGHBOURS = 256
const CONNECTIONS = 1_000
const OUTSIDE = '198.18.0.10'
const lab = new Lab(1, { neighbourTableSize: NEIGHBOURS, connectionTableSize: CONNECTIONS })
const host = lab.hosts[0]!

before(async () => {
  await host.start()
  const subnets = [{ subnet: '10.9.0.0/16' }, { subnet: 'fd09::/64' }]
  await host.plane.createNetwork(networkRequest('both', { ipv6: true, subnets }))
  await lab.server(lab.outside, 'outside')
})
after(() => lab.close())

const container = (name: string, network = 'bridge'): Promise<SandboxState> =>
  host.plane.createSandbox(sandboxRequest(name, [network]))

/** Sends a datagram to each `address/port` of a pattern of bash. */
function spray({ netnsPath }: SandboxState, targets: string): void {
  const script = `for target in ${targets}; do echo >/dev/udp/$target; done; true`
  execFileSync('nsenter', [`--net=${netnsPath}`, 'bash', '-c', script], { stdio: 'ignore' })
}

function assertFewNeighbours(netns: string, prefix: string): void {
  const count = sh(`nsenter --net=${netns} ip neigh show nud all`).split(prefix).length - 1
  assert.ok(count > 0 && count < NEIGHBOURS / 4, `${count} neighbours`)
}

const flowsOf = (sandbox: SandboxState): number => Number(host.sh(`conntrack -L -s ${addressOf(sandbox)} | wc -l`))

for (const [network, prefix, range, gateway] of [
  ['bridge', '172.17.9.', '172.17.9.0/24', '172.17.0.1'],
  ['both', 'fd09::9:', 'fd09::9:0/112', 'fd09::1'],
] as const) {
  it(`a scan uses a small part of the neighbour table (${range})`, async () => {
    const scanner = await container(`scanner-${network}`, network)
    spray(scanner, `${prefix}{1..200}/9`)
    assertFewNeighbours(scanner.netnsPath, prefix)
  })

  it(`a scan through the gateway does so too, and others still find new neighbours (${range})`, async () => {
    const scanner = await container(`routed-${network}`, network)
    // A container needs no route for this: it can write the frames itself.
    sh(`nsenter --net=${scanner.netnsPath} sh -c 'ip route add ${range} via ${gateway}; busybox ping -c1 ${gateway}'`)
    spray(scanner, `${prefix}{1..200}/9`)
    assertFewNeighbours(host.netns, prefix)
    const other = await container(`other-${network}`, network)
    assert.deepEqual(await lab.ask(other.netnsPath, 'tcp', OUTSIDE, 80), [`outside ${host.address}`])
  })
}

it('the container that fills the connection table loses entries and is throttled, and no other', async () => {
  const greedy = await container('greedy')
  const modest = await container('modest')
  host.sh('conntrack -F; echo 600 >/proc/sys/net/netfilter/nf_conntrack_udp_timeout')
  await lab.hold(greedy.netnsPath, OUTSIDE, 80)
  spray(modest, `${OUTSIDE}/{1001..1200}`)
  spray(greedy, `${OUTSIDE}/{2001..2600}`)
  await host.call('audit', [])
  assert.equal(flowsOf(greedy), 601, 'nothing happens while the table has room')

  spray(greedy, `${OUTSIDE}/{3001..3200}`)
  await host.call('audit', [])
  const notice = await eventually('the warning', async () => (await host.plane.notices())[0] ?? false, 60_000)
  assert.match(notice.message, /^container greedy /)
  assert.deepEqual([flowsOf(greedy), flowsOf(modest)], [550, 200])
  assert.match(host.sh('conntrack -L -p tcp'), /ESTABLISHED/)

  for (const sandbox of [greedy, modest]) spray(sandbox, `${OUTSIDE}/9`)
  const metered = host.sh('nft list set ip essaim e_flow_rates').match(/[\d.]+(?= limit rate over)/g)
  assert.deepEqual(metered, [addressOf(greedy)])

  await host.plane.destroySandbox(greedy.containerId)
  await host.call('audit', [])
  await eventually('the end of the warning', async () => (await host.plane.notices()).length === 0, 60_000)
  assert.doesNotMatch(host.sh('nft list table ip essaim'), /e_throttle/)
})
