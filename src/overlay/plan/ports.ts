/** Computes which packets each port of the bridges may send. */
import type { NetworkDefinition } from '../contract.ts'
import { addressPart } from '../../shared/ipam/cidr.ts'
import { formatAddress6, isIpv6Text, parseAddress6 } from '../../shared/ipam/ipv6.ts'
import type { BridgeRulesInput, RulesPort } from '../rules/bridge.ts'
import { ingressGateways, findNetwork } from './desired.ts'
import { ROUTER_ADDRESS } from './links.ts'
import { macOfAddress } from '../model/names.ts'
import type { EndpointRecord, Model, SandboxRecord } from './model.ts'
import { passagesOf } from './publishing.ts'
import { isolatesContainers } from './rules-input.ts'

/** Returns undefined when no container is on a bridge: the table is then not needed. */
export function bridgeRulesInput(model: Model): BridgeRulesInput | undefined {
  const ports = model.sandboxes.flatMap((sandbox) =>
    sandbox.endpoints
      .filter((endpoint) => endpoint.hostInterface !== '')
      .map((endpoint) => rulesPort(model, sandbox, endpoint)),
  )
  if (ports.length === 0) return undefined
  const gateways = (isSelected: (port: RulesPort) => boolean): BridgeRulesInput['gateways'] =>
    [...new Set(ports.filter(isSelected).map((port) => port.networkId))]
      .sort()
      .flatMap((id) => gatewaysOf(findNetwork(model, id)))
  return {
    ports,
    gateways: gateways((port) => port.routes),
    passages: passagesOf(model, (endpoint) => endpoint.hostInterface),
    apartGatewayMacs: [
      ...ingressGateways(model).map((gateway) => gateway.macAddress),
      ...gateways((port) => port.apart).flatMap(({ macAddress, addresses6 }) => [
        macAddress,
        ...addresses6.map(solicitedMac),
      ]),
    ],
  }
}

function rulesPort(model: Model, sandbox: SandboxRecord, endpoint: EndpointRecord): RulesPort {
  const { networkId, hostInterface: name, macAddress, driver, ingress } = endpoint
  const isLocal = driver === 'bridge'
  // A reply leaves by the default route, even if the request came from another network.
  const sources = isLocal ? sandbox.endpoints : [endpoint]
  return {
    name,
    networkId,
    macAddress,
    addresses: sources.flatMap((each) => each.address || []),
    addresses6: [
      ...sources.flatMap((each) => each.ipv6?.address ?? []),
      ...(isLocal && endpoint.ipv6 !== undefined ? [linkLocalAddress(macAddress)] : []),
    ],
    isOnOverlay: driver === 'overlay',
    routes: isLocal && sandbox.routes !== false,
    apart: ingress || isolatesContainers(findNetwork(model, networkId)),
  }
}

function gatewaysOf(network: NetworkDefinition | undefined): BridgeRulesInput['gateways'] {
  const [subnet] = network?.subnets ?? []
  if (network === undefined || subnet === undefined) return []
  const addresses = network.subnets.flatMap(({ gateway }) => (gateway === undefined ? [] : [addressPart(gateway)]))
  const macAddress = macOfAddress(addressPart(subnet.gateway ?? ''))
  return [
    {
      networkId: network.id,
      macAddress,
      addresses: addresses.filter((address) => !isIpv6Text(address)),
      addresses6: network.ipv6 ? [...addresses.filter(isIpv6Text), ROUTER_ADDRESS] : [],
    },
  ]
}

/** Returns the multicast MAC address for neighbour solicitations of an IPv6 address (RFC 4291, 2.7.1; RFC 2464, 7). */
function solicitedMac(address: string): string {
  const last = ((parseAddress6(address) ?? 0n) & 0xff_ffffn).toString(16).padStart(6, '0')
  return `33:33:ff:${last.replaceAll(/(..)(?=.)/g, '$1:')}`
}

/** Returns the link-local address that the kernel derives from a MAC address (RFC 4291, appendix A). */
function linkLocalAddress(macAddress: string): string {
  const [first = 0, ...rest] = macAddress.split(':').map((octet) => parseInt(octet, 16))
  const identifier = [first ^ 2, ...rest.slice(0, 2), 0xff, 0xfe, ...rest.slice(2)]
  return formatAddress6(identifier.reduce((sum, octet) => (sum << 8n) | BigInt(octet), 0xfe80n << 48n))
}
