/** Converts what the kernel reports about the host's links to the form in which they are planned. */
import type { ObservedLink } from '../model/links.ts'
import type { Observation } from '../model/steps.ts'
import { isIpv6Text } from '../../shared/ipam/ipv6.ts'
import { type WireguardPlan } from './encryption.ts'
import { ROUTER_ADDRESS } from './links.ts'
import type { BridgePlan, Entries, Forward, HostLinks, Neighbour, TunnelForward, TunnelPlan } from './links.ts'

/** Returns the alias of a link. A link that is down counts as incomplete. */
const aliasIfUp = (link: ObservedLink): string => (link.up ? link.alias : '')

/** Returns the plane's links and entries in the kernel. The links are recognised by the owner's alias. */
export function linksOf(observation: Observation, isOurs: (link: ObservedLink) => boolean): HostLinks {
  const ours = observation.links.filter(isOurs)
  const byIndex = new Map(observation.links.map((link) => [link.index, link]))
  const nameOf = (index: number): string => byIndex.get(index)?.name ?? ''
  const bridges = new Map<string, BridgePlan>()
  const tunnels = new Map<string, TunnelPlan>()
  const ports = new Map<string, string>()
  for (const link of ours) {
    if (link.kind === 'bridge') {
      const own = observation.addresses.filter(
        (entry) => entry.index === link.index && entry.address !== ROUTER_ADDRESS,
      )
      const cidrs = own.map((entry) => `${entry.address}/${entry.prefixLength}`)
      const address = cidrs.find((cidr) => !isIpv6Text(cidr)) ?? ''
      const address6 = cidrs.find((cidr) => isIpv6Text(cidr) && !cidr.startsWith('fe80::'))
      // The setting for loopback addresses is not read. It counts as off and is written again.
      const { macAddress, mtu } = link
      bridges.set(link.name, {
        macAddress,
        mtu,
        address,
        ...(address6 === undefined ? {} : { address6 }),
        multicastSnooping: true,
        alias: aliasIfUp(link),
        loopback: false,
        found: true,
      })
    } else if (link.kind === 'vxlan' && link.vxlan !== undefined) {
      const { macAddress, mtu } = link
      tunnels.set(link.name, { bridge: nameOf(link.master), ...link.vxlan, macAddress, mtu, alias: aliasIfUp(link) })
    } else if (link.kind === 'veth') ports.set(link.name, link.up ? nameOf(link.master) : '')
  }
  const parents = observation.links.filter(({ kind }) => kind === 'vlan' || kind === 'dummy')
  return {
    bridges,
    tunnels,
    parents: new Map(parents.map((link) => [link.name, { alias: isOurs(link) ? link.alias : '' }])),
    ports,
    entries: new Set([entriesOf(observation, { bridges, tunnels, ports }, nameOf)]),
    wireguard: wireguardOf(observation, ours),
  }
}

function wireguardOf({ wireguard, addresses }: Observation, ours: readonly ObservedLink[]): WireguardPlan | undefined {
  const link = ours.find((each) => each.kind === 'wireguard')
  if (link === undefined || wireguard === undefined) return undefined
  const { publicKey, port, peers } = wireguard
  const address = addresses.find((entry) => entry.index === link.index && !isIpv6Text(entry.address))?.address ?? ''
  return { publicKey, privateKey: '', port, address, mtu: link.mtu, alias: aliasIfUp(link), peers: new Map(peers) }
}

function entriesOf(
  observation: Observation,
  ours: Pick<HostLinks, 'bridges' | 'tunnels' | 'ports'>,
  nameOf: (index: number) => string,
): Entries {
  const forwards: Forward[] = []
  const tunnelForwards: TunnelForward[] = []
  const neighbours: Neighbour[] = []
  const macs = new Map(observation.links.map((link) => [link.index, link.macAddress]))
  for (const entry of observation.forwards) {
    const link = nameOf(entry.index)
    if (
      !entry.permanent ||
      entry.macAddress === macs.get(entry.index) ||
      entry.macAddress.startsWith('33:33') ||
      entry.macAddress.startsWith('01:00:5e')
    )
      continue
    if (ours.tunnels.has(link) && entry.self && entry.destination !== '')
      tunnelForwards.push({
        link,
        macAddress: entry.macAddress,
        vtep: entry.destination,
        ...(entry.via !== 0 && { via: nameOf(entry.via) }),
      })
    else if ((ours.tunnels.has(link) || ours.ports.has(link)) && !entry.self)
      forwards.push({ link, macAddress: entry.macAddress })
  }
  for (const entry of observation.neighbours) {
    const link = nameOf(entry.index)
    if (entry.permanent && ours.bridges.has(link) && entry.destination !== '' && !entry.macAddress.startsWith('33:33'))
      neighbours.push({ link, address: entry.destination, macAddress: entry.macAddress })
  }
  return { forwards, tunnelForwards, neighbours }
}
