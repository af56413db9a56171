/** Gives the hosts of a test cluster what networks outside a LAN have: NAT, delay, and a small MTU. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import type { HostNetwork } from '../../deploy/hosts/index.ts'
import { ROOT, type TestHost } from './cluster.ts'

/** Ends a fault. */
export type Undo = () => Promise<unknown>

type Plugged = Pick<TestHost, 'host'>

const numberOf = (host: Plugged): string => host.host.address.split('.')[3] ?? ''
/** The other end of the host's eth0. */
const portOf = (network: HostNetwork, host: Plugged): string => `${network.options.name}-${numberOf(host)}`
const outside = (network: HostNetwork, script: string): Promise<string> => network.runOutside(['sh', '-ec', script])

export const privateAddress = (host: TestHost): string => `198.19.${numberOf(host)}.2`

/**
 * Puts a router in front of a host. The router then has `host.address`, and the host has `privateAddress`.
 *
 * @param kind `one-to-one` forwards everything to the host, as AWS, GCP and Oracle do. `masquerade` forwards only
 * replies, as a router at home does.
 */
export async function putBehindNat(
  network: HostNetwork,
  host: TestHost,
  kind: 'one-to-one' | 'masquerade',
): Promise<Undo> {
  const port = portOf(network, host)
  const prefix = `198.19.${numberOf(host)}`
  const forward = kind === 'one-to-one' ? `ip daddr ${host.address} dnat to ${prefix}.2;` : ''
  await outside(
    network,
    `ip link set ${port} nomaster
    ip address replace ${prefix}.1/24 dev ${port}
    ip address replace ${host.address}/32 dev ${network.bridgeName}
    echo 1 >/proc/sys/net/ipv4/ip_forward
    nft 'table ip nat${numberOf(host)} {
      chain inbound { type nat hook prerouting priority -100; ${forward} }
      chain local { type nat hook output priority -100; ${forward} }
      chain outbound { type nat hook postrouting priority 100; ip saddr ${prefix}.2 snat to ${host.address}; }
      chain private { type filter hook prerouting priority -150; ip daddr ${prefix}.2 drop; }
    }'`,
  )
  await readdress(network, host, `${prefix}.2`, `${prefix}.1`)
  // A network card completes the checksums before a router sees a packet. A virtual link does not, and Linux's NAT then
  // corrupts the outer checksum of VXLAN packets, also those of Swarm. See docs/guides/troubleshooting.md.
  await setChecksumOffload(host, 'off')
  return async () => {
    await setChecksumOffload(host, 'on')
    await outside(
      network,
      `nft delete table ip nat${numberOf(host)}
      ip address delete ${host.address}/32 dev ${network.bridgeName}
      ip address flush dev ${port}
      ip link set ${port} master ${network.bridgeName}`,
    )
    await readdress(network, host, host.address, network.gateway)
  }
}

const setChecksumOffload = ({ host }: TestHost, state: 'on' | 'off'): Promise<string> =>
  host.run(['ethtool', '--offload', 'eth0', 'tx', state])

async function readdress(network: HostNetwork, host: TestHost, address: string, gateway: string): Promise<void> {
  const script = `ip -4 address flush dev eth0; ip address add ${address}/24 dev eth0; ip route replace default via ${gateway}`
  await host.host.run(['sh', '-ec', script])
  await onAllHosts(network, ['ip', 'neighbour', 'flush', host.address])
}

/** Skips hosts that lose power meanwhile. */
const onAllHosts = (network: HostNetwork, command: readonly string[]): Promise<unknown> =>
  Promise.allSettled([...network.hosts.values()].map((host) => host.run(command)))

/** Drops IP packets above a size on a host's link, in both directions and without an ICMP error. */
export async function limitMtu(network: HostNetwork, host: TestHost, mtu: number): Promise<Undo> {
  // Virtual links pass large TCP packets on without cutting them into segments.
  await onAllHosts(network, ['ip', 'link', 'set', 'eth0', 'gso_max_segs', '1'])
  const set = (bytes: number): Promise<string> => outside(network, `ip link set ${portOf(network, host)} mtu ${bytes}`)
  // Otherwise the bridge takes the smallest MTU of its ports.
  await outside(network, `ip link set ${network.bridgeName} mtu 1499; ip link set ${network.bridgeName} mtu 1500`)
  // The kernel lets four more bytes pass, for a VLAN tag.
  await set(mtu - 4)
  return () => set(1500)
}

/** Adds to the round-trip time between a host and all others. The host must not be behind NAT. */
export async function addDelay(network: HostNetwork, host: Plugged, roundTripMs: number): Promise<Undo> {
  const port = portOf(network, host)
  const n = numberOf(host)
  const bridge = network.bridgeName
  const command = [process.execPath, join(ROOT, 'test/kit/delay-line.ts'), `near${n}`, `far${n}`, `${roundTripMs / 2}`]
  const [file, ...args] = network.enterOutside(command)
  const line = spawn(file, args, { stdio: ['pipe', 'pipe', 'inherit'] })
  await once(line.stdout, 'readable')
  // With ARP, the new bridge would respond for the router, and take the host's packets before they are delayed.
  await outside(
    network,
    `ip link add slow${n} up arp off type bridge
    ip link set near${n} master slow${n} up
    ip link set far${n} master ${bridge} up
    ip link set ${port} master slow${n}`,
  )
  await host.host.run(['ip', 'neighbour', 'flush', 'dev', 'eth0'])
  return async () => {
    await outside(network, `ip link set ${port} master ${bridge} || true; ip link delete slow${n}`)
    if (line.kill('SIGKILL')) await once(line, 'exit')
  }
}
