/** Gives the hosts of a test cluster what networks outside a LAN have: NAT, delay, and a small MTU. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { ROOT, type TestCluster, type TestHost } from './cluster.ts'

/** Ends a fault. */
export type Undo = () => Promise<unknown>

const numberOf = (host: TestHost): string => host.address.split('.')[3] ?? ''
/** The other end of the host's eth0. */
const portOf = ({ network }: TestCluster, host: TestHost): string => `${network.options.name}-${numberOf(host)}`
const outside = ({ network }: TestCluster, script: string): Promise<string> => network.runOutside(['sh', '-ec', script])

/**
 * Puts a router in front of a host, and returns the host's new private address. `host.address` is then on the router.
 *
 * @param kind `one-to-one` forwards everything to the host, as AWS, GCP and Oracle do. `masquerade` forwards only
 * replies, as a router at home does.
 */
export async function putBehindNat(cluster: TestCluster, host: TestHost, kind: 'one-to-one' | 'masquerade'): Promise<string> {
  const [port, prefix] = [portOf(cluster, host), `198.19.${numberOf(host)}`]
  const forward = kind === 'one-to-one' ? `ip daddr ${host.address} dnat to ${prefix}.2;` : ''
  await outside(
    cluster,
    `ip link set ${port} nomaster
    ip address replace ${prefix}.1/24 dev ${port}
    ip address replace ${host.address}/32 dev ${cluster.network.bridgeName}
    echo 1 >/proc/sys/net/ipv4/ip_forward
    nft 'table ip nat${numberOf(host)} {
      chain inbound { type nat hook prerouting priority -100; ${forward} }
      chain local { type nat hook output priority -100; ${forward} }
      chain outbound { type nat hook postrouting priority 100; ip saddr ${prefix}.2 snat to ${host.address}; }
      chain private { type filter hook prerouting priority -150; ip daddr ${prefix}.2 drop; }
    }'`,
  )
  const script = `ip address flush dev eth0; ip address add ${prefix}.2/24 dev eth0; ip route replace default via ${prefix}.1`
  await host.host.run(['sh', '-ec', script])
  for (const other of cluster.network.hosts.values()) await other.run(['ip', 'neighbour', 'flush', host.address])
  return `${prefix}.2`
}

/** Drops IP packets above a size on a host's link, in both directions and without an ICMP error. */
export async function limitMtu(cluster: TestCluster, host: TestHost, mtu: number): Promise<Undo> {
  // Virtual links pass large TCP packets on without cutting them into segments.
  for (const each of cluster.network.hosts.values()) await each.run(['ip', 'link', 'set', 'eth0', 'gso_max_segs', '1'])
  const set = (bytes: number): Promise<string> => outside(cluster, `ip link set ${portOf(cluster, host)} mtu ${bytes}`)
  // Otherwise the bridge takes the smallest MTU of its ports.
  await outside(cluster, `ip link set ${cluster.network.bridgeName} mtu 1499; ip link set ${cluster.network.bridgeName} mtu 1500`)
  // The kernel lets four more bytes pass, for a VLAN tag.
  await set(mtu - 4)
  return () => set(1500)
}

/** Adds to the round-trip time between a host and all others. The host must not be behind NAT. */
export async function addDelay(cluster: TestCluster, host: TestHost, roundTripMs: number): Promise<Undo> {
  const [port, n, bridge] = [portOf(cluster, host), numberOf(host), cluster.network.bridgeName]
  const command = [process.execPath, join(ROOT, 'test/kit/delay-line.ts'), `near${n}`, `far${n}`, `${roundTripMs / 2}`]
  const [file, ...args] = cluster.network.enterOutside(command)
  const line = spawn(file, args, { stdio: ['pipe', 'pipe', 'inherit'] })
  await once(line.stdout, 'readable')
  await outside(
    cluster,
    `ip link add slow${n} up type bridge
    ip link set near${n} master slow${n} up
    ip link set far${n} master ${bridge} up
    ip link set ${port} master slow${n}`,
  )
  return async () => {
    await outside(cluster, `ip link set ${port} master ${bridge} || true; ip link delete slow${n}`)
    if (line.kill('SIGKILL')) await once(line, 'exit')
  }
}
