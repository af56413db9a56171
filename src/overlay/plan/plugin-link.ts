/** Plans what happens to an interface that a network plugin has created. The plane borrows it, and never deletes it. */
import type { PluginLink } from '../contract.ts'
import type { KernelStep } from '../model/steps.ts'
import type { EndpointRecord } from './model.ts'

/** Returns the addresses without gateways, so that no route leads to an interface that is not there yet. */
export function withoutGateways({ ipv6, ...ipv4 }: PluginLink['assigned']): PluginLink['assigned'] {
  return { ...ipv4, gateway: '', ...(ipv6 && { ipv6: { ...ipv6, gateway: '' } }) }
}

export function borrowSteps(path: string, { borrowed, interfaceName: name, macAddress }: EndpointRecord): KernelStep[] {
  if (borrowed === undefined) return []
  const move: KernelStep = { do: 'link.move', ns: '', name: borrowed.hostName, toNs: path, rename: name }
  return macAddress === '' ? [move] : [move, { do: 'link.change', ns: path, change: { name, macAddress } }]
}

/** Routes without a gateway come first, because they may lead to the gateways of the others. */
export function pluginRouteSteps(path: string, { borrowed, interfaceName: link }: EndpointRecord): KernelStep[] {
  return (borrowed?.routes ?? [])
    .toSorted((left, right) => Number(left.gateway !== '') - Number(right.gateway !== ''))
    .map((route) => ({ do: 'route.add', ns: path, route: { ...route, link } }))
}

/**
 * Moves the interface back to the host, where the plugin expects it under its old name. A container that may change its
 * network could have deleted it, or put an immovable one in its place.
 */
export function returnSteps(path: string, { borrowed, interfaceName: name }: EndpointRecord): KernelStep[] {
  if (borrowed === undefined) return []
  return [
    { do: 'link.move', ns: path, name, toNs: '', rename: borrowed.hostName, tolerate: ['ENODEV', 'EEXIST', 'EINVAL'] },
  ]
}
