/** A cluster on a VPN that the user has set up. wireguard-go needs no kernel module. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TestCluster, eventually, type TestHost } from '../kit/cluster.ts'

const IMAGE = 'vpn:1'
const shell = async ({ host }: TestHost, script: string): Promise<string> =>
  (await host.run(['sh', '-ec', script])).trim()

async function connect(hosts: readonly TestHost[]): Promise<void> {
  const keys = await Promise.all(hosts.map((host) => shell(host, 'umask 077; wg genkey | tee /run/key | wg pubkey')))
  for (const [own, host] of hosts.entries()) {
    const other = 1 - own
    host.host.spawn(['wireguard-go', '--foreground', 'wg0'])
    const peer = `peer ${keys[other]!} endpoint ${hosts[other]!.address}:51820 allowed-ips 198.19.200.${other + 1}/32`
    await eventually('wireguard-go to start', () =>
      shell(host, `wg set wg0 listen-port 51820 private-key /run/key ${peer}`),
    )
    await shell(host, `ip address add 198.19.200.${own + 1}/24 dev wg0; ip link set wg0 mtu 1420 up`)
  }
}

test("overlays on a user's WireGuard device take its MTU, carry large responses, and never leave outside it", async () => {
  await using cluster = await TestCluster.start({ name: 'e2vpn', prefix: '198.18.143', hosts: ['m1', 'w1'] })
  const [m1, w1] = cluster.hosts as [TestHost, TestHost]
  await connect(cluster.hosts)
  await m1.docker('swarm', 'init', '--advertise-addr', 'wg0')
  const token = await m1.docker('swarm', 'join-token', '-q', 'worker')
  await w1.docker('swarm', 'join', '--advertise-addr', 'wg0', '--token', token, '198.19.200.1:2377')
  await cluster.importDemoImage(IMAGE)
  await m1.docker('network', 'create', '--driver', 'overlay', '--attachable', 'back')
  await m1.docker('run', '--detach', '--name', 'server', '--network', 'back', IMAGE, 'httpd', '-f', '-h', '/bin')
  await w1.docker('run', '--detach', '--name', 'client', '--network', 'back', IMAGE)
  assert.equal(await w1.docker('exec', 'client', 'cat', '/sys/class/net/eth0/mtu'), '1370')
  const fetch = 'timeout 10 wget -q -O - http://server/busybox | cmp - /bin/busybox'
  await eventually('a large response', () => w1.docker('exec', 'client', 'sh', '-c', fetch))

  const server = await m1.docker('inspect', '--format', '{{.NetworkSettings.Networks.back.IPAddress}}', 'server')
  await w1.killDaemon('SIGTERM')
  await shell(
    w1,
    `ip link delete wg0; ip route replace default via ${m1.address}
    nft add table ip leak; nft add chain ip leak out '{ type filter hook postrouting priority 0; }'
    nft add rule ip leak out udp dport 4789 counter`,
  )
  await w1.startDaemon()
  // A new container makes the node program its networks.
  await w1.docker('run', '--rm', IMAGE, 'true')
  const ping = await w1.tryDocker('exec', 'client', 'busybox', 'ping', '-c', '3', '-W', '1', server)
  assert.match(ping.stdout, /3 packets transmitted, 0 packets received/)
  assert.match(await shell(w1, 'nft list table ip leak'), /counter packets 0 /)
})
