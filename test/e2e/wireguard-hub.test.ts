/**
 * Follows docs/guides/public-cloud.md: a public manager is the WireGuard hub of two workers, each behind its own NAT
 * router.
 */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import type { Host } from '../../deploy/hosts/index.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import {
  Capture,
  checkLargePackets,
  checkVirtualIp,
  checkVisits,
  deployWeb,
  fetchScript,
  IMAGE,
  SERVER,
} from '../kit/overlay-traffic.ts'

const VPN = '192.168.200'
/** As with Tailscale. */
const VPN_MTU = 1280

const started = new AsyncDisposableStack()
let cluster: TestCluster
let capture: Capture
let hub: TestHost
let w1: TestHost
let w2: TestHost

const shell = async (host: Host, script: string): Promise<string> => (await host.run(['sh', '-ec', script])).trim()

/** Replaces a machine's link with one to a router that forwards no ports. All homes use the same addresses. */
async function moveBehindNat(machine: Host, router: Host): Promise<void> {
  await shell(machine, 'ip link delete eth0')
  await shell(
    router,
    `ip link add lan type veth peer name eth0 netns ${machine.pid}
    ip address add 192.168.1.1/24 dev lan; ip link set lan up; sysctl -w net.ipv4.ip_forward=1
    nft 'table ip home { chain out { type nat hook postrouting priority 100; oifname eth0 masquerade random; }; }'`,
  )
  await shell(
    machine,
    'ip address add 192.168.1.2/24 dev eth0; ip link set eth0 up; ip route add default via 192.168.1.1',
  )
}

/** Creates wg0, and returns its public key. */
async function startVpn(host: Host, address: string): Promise<string> {
  host.spawn(['wireguard-go', '--foreground', 'wg0'])
  const key = await shell(host, 'umask 077; wg genkey | tee /run/key | wg pubkey')
  await eventually('wireguard-go to start', () => shell(host, 'wg set wg0 listen-port 51820 private-key /run/key'))
  await shell(host, `ip address add ${address}/24 dev wg0; ip link set wg0 mtu ${VPN_MTU} up`)
  return key
}

before(async () => {
  cluster = started.use(await TestCluster.start({ name: 'e2home', hosts: ['hub', 'w1', 'w2'] }))
  hub = cluster.host('hub')
  w1 = cluster.host('w1')
  w2 = cluster.host('w2')
  capture = started.use(await Capture.start(cluster))
  const hubKey = await startVpn(hub.host, `${VPN}.1`)
  await hub.docker('swarm', 'init', '--advertise-addr', 'wg0', '--dispatcher-heartbeat', '5s')
  const token = await hub.docker('swarm', 'join-token', '--quiet', 'worker')
  for (const [index, worker] of [w1, w2].entries()) {
    const address = `${VPN}.${2 + index}`
    await moveBehindNat(worker.host, await cluster.network.addHost(`router${index}`, 21 + index))
    await shell(hub.host, `wg set wg0 peer ${await startVpn(worker.host, address)} allowed-ips ${address}/32`)
    await shell(
      worker.host,
      `wg set wg0 peer ${hubKey} endpoint ${hub.address}:51820 allowed-ips ${VPN}.0/24 persistent-keepalive 25`,
    )
    await worker.docker('swarm', 'join', '--advertise-addr', 'wg0', '--token', token, `${VPN}.1:2377`)
  }
  await deployWeb(cluster, hub)
})
after(() => started.disposeAsync())

test('tasks behind two NAT routers reach each other through a virtual IP', () => checkVirtualIp(cluster.hosts))

test('visitors of the hub reach tasks behind NAT', () => checkVisits(cluster, hub, cluster.hosts))

test("overlays take the VPN's MTU, and carry large packets", () => checkLargePackets(w1, w2, VPN_MTU - 50))

test('an overlay with IPv6 works, although the VPN leaves less than the 1280 bytes that IPv6 needs', async () => {
  await hub.docker('network', 'create', '--driver', 'overlay', '--attachable', '--ipv6', 'six')
  await w1.docker(
    'run',
    '--detach',
    '--name',
    'server',
    '--network',
    'six',
    '--env',
    'NODE=w1',
    IMAGE,
    'sh',
    '-c',
    SERVER,
  )
  await w2.docker('run', '--detach', '--name', 'client', '--network', 'six', IMAGE)
  const format = '{{with .NetworkSettings.Networks.six}}[{{.GlobalIPv6Address}}] {{.IPAddress}}{{end}}'
  for (const address of (await w1.docker('inspect', '--format', format, 'server')).split(' ')) {
    const fetch = () => w2.docker('exec', 'client', 'sh', '-c', fetchScript(`http://${address}/`))
    await eventually(`a large response from ${address}`, async () => (await fetch()) === 'w1')
  }
})

test('an MTU that is too small for IPv6 is named as the cause', async () => {
  const create = ['network', 'create', '--ipv6', '--opt', 'com.docker.network.driver.mtu=1230']
  for (const driver of ['bridge', 'overlay'])
    await assert.rejects(hub.docker(...create, '--driver', driver, 'small'), /driver\.mtu.* at least 1280 .*IPv6/)
})

test('the internet sees only packets of the VPN', async () => {
  assert.ok((await capture.list('udp port 51820')).length > 100)
  assert.deepEqual(await capture.list('(tcp or udp) and not udp port 51820 and not port 53'), [])
  assert.equal(capture.hasPlaintext(), false)
})
