/** Manages local networks: the three predefined ones and those that users create. */
import { isDeepStrictEqual } from 'node:util'
import { conflict, permissionDenied } from '../shared/base/errors.ts'
import { newLocalId } from '../shared/base/ids.ts'
import type { Clock } from '../shared/base/clock.ts'
import type { AddressBook } from './address-book.ts'
import type { NetworkDefinition } from './contract.ts'
import { cidrTextsOverlap, formatCidr, parseCidr } from '../shared/ipam/index.ts'
import { Prefix } from '../shared/ipam/prefix.ts'
import type { Kernel } from './linux/kernel.ts'
import type { ObservedLink } from './model/links.ts'
import type { Observation } from './model/steps.ts'
import { planDefaultBridge, type BridgeSettings } from './plan/default-bridge.ts'
import {
  planLocalNetwork,
  PREDEFINED,
  withConfiguration,
  type LocalContext,
  type NetworkRequest,
} from './plan/local-network.ts'
import { OPTION_BRIDGE_NAME, type SandboxRecord } from './plan/model.ts'
import { ALIAS_PREFIX, isOverlayBridge } from './model/names.ts'
import type { LocalPool } from './plan/subnets.ts'
import type { PlaneState } from './plane-state.ts'

export interface LocalNetworksOptions {
  readonly state: PlaneState
  readonly kernel: Kernel
  readonly addresses: AddressBook
  readonly clock: Clock
  readonly pools: readonly LocalPool[]
  readonly bridge: BridgeSettings
  /** Host address for published ports that specify none. */
  readonly hostAddress: string
  readonly mtu: number
  readonly owner: string
}

export class LocalNetworks {
  readonly #o: LocalNetworksOptions

  constructor(options: LocalNetworksOptions) {
    this.#o = options
  }

  /**
   * Loads the stored networks and creates the predefined ones.
   *
   * @param running sandboxes that have outlived the previous process
   */
  async load(running: readonly SandboxRecord[]): Promise<void> {
    const { state, bridge, hostAddress, mtu } = this.#o
    for (const network of state.store.loadNetworks()) state.networks.set(network.id, network)
    const named = (name: string): NetworkDefinition | undefined =>
      [...state.networks.values()].find((network) => network.name === name)
    for (const name of ['host', 'none'] as const)
      if (named(name) === undefined) state.putNetwork(this.#definition({ name, driver: name }))
    const known = named('bridge')
    const desired = planDefaultBridge(bridge, { ...(await this.#context()), known, hostAddress, mtu })
    if (known !== undefined) this.#changeBridge(known, desired, running)
    else if (desired !== undefined) state.putNetwork(this.#definition(desired))
    state.defaultBridgeName = named('bridge')?.options[OPTION_BRIDGE_NAME] ?? ''
  }

  /** Applies the daemon's settings to the default bridge. Applies none if running containers would lose addresses. */
  #changeBridge(
    known: NetworkDefinition,
    desired: NetworkRequest | undefined,
    running: readonly SandboxRecord[],
  ): void {
    const { state } = this.#o
    const isUsed = running.some(({ endpoints }) => endpoints.some(({ networkId }) => networkId === known.id))
    const keepsAddresses = known.subnets.every((old) =>
      desired?.subnets.some(({ subnet, gateway }) => subnet === old.subnet && gateway === old.gateway),
    )
    if (isUsed && !keepsAddresses) {
      const message =
        'the default bridge keeps all its previous settings, because containers use its addresses: stop them and restart essaimd'
      state.notice({ topic: 'bridge', subject: '' }, { code: 'bridge-settings-postponed', message })
      return
    }
    const next = desired && this.#definition({ ...desired, id: known.id, createdAtMs: known.createdAtMs })
    if (next === undefined) state.dropNetwork(known.id)
    else if (!isDeepStrictEqual(known, next)) state.putNetwork(next)
  }

  #definition(parts: Partial<NetworkDefinition> & Pick<NetworkDefinition, 'name' | 'driver'>): NetworkDefinition {
    return {
      id: newLocalId(),
      scope: 'local',
      subnets: [],
      internal: false,
      attachable: false,
      ingress: false,
      ipv6: false,
      labels: {},
      options: {},
      createdAtMs: this.#o.clock.wallMs(),
      ...parts,
    }
  }

  async #context(): Promise<LocalContext> {
    const { kernel, state, pools, owner } = this.#o
    const host = await kernel.observe('', 'host')
    const routed = foreignSubnets(host, ({ alias }) => alias.startsWith(`${ALIAS_PREFIX} ${owner} `))
    return { existing: state.allNetworks(), pools, host, routed, overlaySubnets: state.cluster?.overlaySubnets ?? [] }
  }

  async create(asked: NetworkRequest): Promise<NetworkDefinition> {
    const context = await this.#context()
    const network = this.#definition(planLocalNetwork(withConfiguration(asked, context.existing), context))
    this.#o.state.putNetwork(network)
    return network
  }

  /** Creates the local copy (instance) of a cluster network that is not an overlay, unless it exists already. */
  async maybeInstantiate(id: string): Promise<void> {
    const { state } = this.#o
    const template = state.cluster?.templates?.find((each) => each.id === id)
    if (template === undefined || state.networks.has(id)) return
    const context = await this.#context()
    const existing = context.existing.filter((network) => network.id !== id)
    state.putNetwork({
      ...template,
      ...planLocalNetwork(withConfiguration(template, existing), {
        ...context,
        existing,
        ...(template.global && { overlaySubnets: [] }),
      }),
    })
  }

  /** Removes the instances that no container uses. Returns true when there were some. */
  dropUnusedInstances(): boolean {
    const { state, addresses } = this.#o
    const isUsed = (id: string): boolean =>
      state.sandboxes().some(({ endpoints }) => endpoints.some(({ networkId }) => networkId === id))
    const unused = [...state.networks.values()].filter(({ id, scope }) => scope === 'swarm' && !isUsed(id))
    for (const { id } of unused) {
      state.dropNetwork(id)
      addresses.forget(id)
    }
    return unused.length > 0
  }

  /**
   * Removes a network and returns it. Refuses predefined, unknown and used networks.
   *
   * @throws permission-denied `network-predefined`, `network-in-use`; conflict `network-of-cluster`
   */
  remove(reference: string): NetworkDefinition {
    const { state } = this.#o
    const network = state.require(reference)
    if ((PREDEFINED as readonly string[]).includes(network.name) && network.scope === 'local') {
      throw permissionDenied('network-predefined', `${network.name} is a pre-defined network and cannot be removed`)
    }
    const dependent = [...state.networks.values()].some((other) => other.configFrom === network.name)
    if (network.configOnly === true && dependent)
      throw permissionDenied('network-in-use', `configuration network "${network.name}" is in use`)
    const users = state
      .sandboxes()
      .flatMap((sandbox) =>
        sandbox.endpoints
          .filter((endpoint) => endpoint.networkId === network.id)
          .map((endpoint) => `name:"${sandbox.containerName}" id:"${endpoint.endpointId.slice(0, 12)}"`),
      )
    if (users.length > 0) {
      const message = `error while removing network: network ${network.name} has active endpoints (${users.join(', ')})`
      throw permissionDenied('network-in-use', message, { facts: { network: network.id } })
    }
    if (network.scope === 'swarm')
      throw conflict('network-of-cluster', `network ${network.name} belongs to the cluster`)
    state.dropNetwork(network.id)
    this.#o.addresses.forget(network.id)
    return network
  }
}

/**
 * Returns the host's subnets except the subnets of the plane's overlays. Their bridges are recognised by name and not
 * by the cluster's state, because a bridge is deleted only some time after its network has left that state.
 */
export function subnetsOutsideOverlays(observation: Observation, owner: string): readonly string[] {
  const isOverlay = ({ name, alias }: ObservedLink): boolean =>
    isOverlayBridge(name) && alias.startsWith(`${ALIAS_PREFIX} ${owner} `)
  const others = new Set(
    observation.links.filter((link) => !isOverlay(link) && link.name !== 'lo').map(({ index }) => index),
  )
  const ipv6 = observation.addresses
    .filter(({ index, address }) => others.has(index) && address.includes(':') && !address.startsWith('fe80:'))
    .flatMap(({ address, prefixLength }) => Prefix.parse(`${address}/${prefixLength}`)?.text ?? [])
  return [...foreignSubnets(observation, isOverlay), ...new Set(ipv6.sort())]
}

/** Returns the subnets on links of other programs, without the default route and the loopback. */
function foreignSubnets(observation: Observation, isOurs: (link: ObservedLink) => boolean): readonly string[] {
  const ours = new Set(observation.links.filter((link) => isOurs(link) || link.name === 'lo').map((link) => link.index))
  const found = new Set<string>()
  for (const address of observation.addresses)
    if (!ours.has(address.index)) found.add(`${address.address}/${address.prefixLength}`)
  for (const route of observation.routes)
    if (!ours.has(route.index) && route.destination !== '') found.add(route.destination)
  const prefixes = [...found].flatMap((text) => {
    const cidr = parseCidr(text)
    return cidr === undefined || cidr.prefixLength === 0 || cidrTextsOverlap(formatCidr(cidr), '127.0.0.0/8')
      ? []
      : [formatCidr(cidr)]
  })
  return [...new Set(prefixes)].toSorted()
}
