/** Plans the network `bridge` from the daemon's settings, the previous start and the host's interfaces. */
import { conflict, failedPrecondition } from '../../shared/base/errors.ts'
import type { NetworkDefinition, SubnetDefinition } from '../contract.ts'
import { familyOf, Prefix, type Family } from '../../shared/ipam/index.ts'
import type { ObservedLink } from '../model/links.ts'
import { checkDriverOptions } from './driver-options.ts'
import {
  addressesOfLink,
  familiesOf,
  onExternalBridge,
  type LocalContext,
  type NetworkRequest,
} from './local-network.ts'
import {
  OPTION_BRIDGE_NAME,
  OPTION_DEFAULT_BRIDGE,
  OPTION_HOST_BINDING,
  OPTION_INTER_CONTAINER,
  OPTION_MASQUERADE,
  OPTION_MTU,
  OTHER_GATEWAY,
} from './model.ts'
import { DEFAULT_BRIDGE, isOfPlane, SECOND_BRIDGE } from '../model/names.ts'
import { checkedSubnet, freeSubnet } from './subnets.ts'

/** The settings for one family. An empty text counts as not set. */
export interface BridgeAddressing {
  /** `--bip`, `--bip6`: address of the bridge in CIDR notation. */
  readonly address?: string
  /** `--fixed-cidr`, `--fixed-cidr-v6`: the addresses that containers get. */
  readonly range?: string
  /** `--default-gateway`, `--default-gateway-v6`: a router that containers use instead of the host. */
  readonly gateway?: string
}

export interface BridgeSettings {
  /** `--bridge`. By default `docker0`, or `essaim0` when Docker uses `docker0`. `none` turns the network off. */
  readonly name?: string
  readonly ipv4?: BridgeAddressing
  /** Absent without `--ipv6`. */
  readonly ipv6?: BridgeAddressing
  /** `--ip-masq`; true by default. */
  readonly masquerade?: boolean
  /** `--icc`; true by default. */
  readonly interContainer?: boolean
}

export interface BridgeContext extends LocalContext {
  /** The network as the previous start has stored it. */
  readonly known: NetworkDefinition | undefined
  readonly hostAddress: string
  readonly mtu: number
}

const FLAGS = { 4: { address: '--bip', range: '--fixed-cidr' }, 6: { address: '--bip6', range: '--fixed-cidr-v6' } }

/**
 * Returns the network, or undefined when it is turned off.
 *
 * @throws `bridge-contested`, `bridge-missing`, `bridge-unusable`, `bip-invalid`, `fixed-cidr-invalid`
 */
export function planDefaultBridge(settings: BridgeSettings, context: BridgeContext): NetworkRequest | undefined {
  if (settings.name === 'none') return undefined
  const name = settings.name || freeName(context.host)
  // If the name has changed, Docker may use the previous subnet now.
  const known = context.known?.options[OPTION_BRIDGE_NAME] === name ? context.known : undefined
  if (known === undefined && !settings.ipv4?.address) requireBridge(name, context.host)
  const external = externalBridge(name, known, context.host)
  const subnets = familiesOf({ ipv6: settings.ipv6 !== undefined }).map((family) => {
    const asked = settings[`ipv${family}`] ?? {}
    const address =
      (external && externalAddress(asked, family, addressesOfLink(context.host, name, family))) ??
      (asked.address || previousAddress(asked, family, known))
    return planSubnet(asked, family, address, context)
  })
  const network: NetworkRequest = {
    name: 'bridge',
    driver: 'bridge',
    internal: false,
    attachable: false,
    ingress: false,
    labels: {},
    subnets,
    ipv6: settings.ipv6 !== undefined,
    options: {
      [OPTION_DEFAULT_BRIDGE]: 'true',
      [OPTION_INTER_CONTAINER]: String(settings.interContainer ?? true),
      [OPTION_MASQUERADE]: String(settings.masquerade ?? true),
      [OPTION_HOST_BINDING]: context.hostAddress,
      [OPTION_BRIDGE_NAME]: name,
      [OPTION_MTU]: String(external?.mtu ?? context.mtu),
    },
  }
  checkDriverOptions(network)
  return external ? onExternalBridge(network, external) : network
}

/**
 * Returns the name of the bridge when none is configured. An existing bridge keeps its name.
 *
 * A `docker0` that has an address but not the plane's alias belongs to Docker. Sharing it would give containers of both
 * engines the same addresses. A `docker0` without an address was left by an interrupted start of the plane.
 */
function freeName({ links, addresses }: LocalContext['host']): string {
  const [first, second] = [DEFAULT_BRIDGE, SECOND_BRIDGE].map((name) => links.find((link) => link.name === name))
  if (second !== undefined && isOfPlane(second)) return SECOND_BRIDGE
  const isForeign =
    first !== undefined &&
    (first.alias === '' ? addresses.some(({ index }) => index === first.index) : !isOfPlane(first))
  return isForeign ? SECOND_BRIDGE : DEFAULT_BRIDGE
}

/**
 * Refuses a `--bridge` that does not exist, as dockerd does. The name may be misspelled, or the program that creates
 * the bridge may not have run yet.
 */
function requireBridge(name: string, { links }: LocalContext['host']): void {
  if (name === DEFAULT_BRIDGE || name === SECOND_BRIDGE || links.some((link) => link.name === name)) return
  throw failedPrecondition('bridge-missing', `bridge ${name} does not exist`, {
    hint: 'Create it before essaimd starts, or add --bip to let essaimd create it.',
  })
}

/** Returns the link of this name if the user has created it. */
function externalBridge(
  name: string,
  known: NetworkDefinition | undefined,
  { links, addresses }: LocalContext['host'],
): ObservedLink | undefined {
  const link = links.find((each) => each.name === name)
  if (link === undefined && known?.externalBridge === true)
    throw failedPrecondition('bridge-missing', `bridge ${name} does not exist any more`, {
      hint: 'Create it before essaimd starts, or leave --bridge out.',
    })
  if (link === undefined || isOfPlane(link)) return undefined
  const isUnused = link.kind === 'bridge' && link.alias === '' && !links.some(({ master }) => master === link.index)
  if (name === DEFAULT_BRIDGE || name === SECOND_BRIDGE) {
    if (isUnused) return undefined
    throw conflict('bridge-contested', `bridge ${name} belongs to another program`, {
      facts: { bridge: name },
      hint: 'Stop that program, or start essaimd with another --bridge and --bip, or in its own network namespace.',
    })
  }
  // The plane first stores the network, then creates the bridge, then sets its alias, then its address. So a bridge of
  // a stored network without alias and address is left from an interrupted start, and is not the user's.
  const isUnfinished =
    isUnused && known !== undefined && !known.externalBridge && !addresses.some(({ index }) => index === link.index)
  return isUnfinished ? undefined : link
}

function holdsRange(address: string, { range = '' }: BridgeAddressing): boolean {
  const inner = Prefix.parse(range)
  return range === '' || (inner !== undefined && Prefix.parse(address)?.contains(inner) === true)
}

/** Returns the address of the user's bridge that fits the settings. Refuses a `--bip` that the bridge does not have. */
function externalAddress(asked: BridgeAddressing, family: Family, own: readonly string[]): string | undefined {
  if (!asked.address) return own.find((address) => holdsRange(address, asked)) ?? own[0]
  if (own.length === 0 || own.includes(asked.address)) return asked.address
  throw failedPrecondition(
    'bip-invalid',
    `invalid ${FLAGS[family].address} ${asked.address}: the existing bridge has ${own.join(', ')}; leave the option out`,
  )
}

/** Returns the bridge's address of the previous start, if it still fits. */
function previousAddress(
  asked: BridgeAddressing,
  family: Family,
  known: NetworkDefinition | undefined,
): string | undefined {
  const before = known?.subnets.find(({ subnet }) => familyOf(subnet) === family)
  if (before?.gateway === undefined || !holdsRange(before.subnet, asked)) return undefined
  return before.subnet.replace(/^[^/]*/, before.gateway)
}

/** @param address address of the bridge in CIDR notation; undefined to choose one */
function planSubnet(
  asked: BridgeAddressing,
  family: Family,
  address: string | undefined,
  context: LocalContext,
): SubnetDefinition {
  if (address !== undefined && !holdsRange(address, asked)) {
    throw failedPrecondition(
      'fixed-cidr-invalid',
      `invalid ${FLAGS[family].range} ${asked.range ?? ''}: it is not inside the default bridge's subnet ${address}`,
    )
  }
  const subnet = address ?? (asked.range || freeSubnet('bridge', family, context))
  const reserved = asked.gateway ? { [OTHER_GATEWAY[family]]: asked.gateway } : {}
  return checkedSubnet({ subnet, gateway: address ?? '', range: asked.range ?? '', reserved }, true)
}
