/**
 * Computes what the host's namespace must have. Most of that does not depend on the tasks of other nodes.
 *
 * Each part is computed from a model without the data that it does not need, and only when that smaller model has
 * changed. So a part cannot become stale: it never sees data that is not compared.
 */
import type { Ruleset } from '../model/ruleset.ts'
import { bridgeRuleset } from '../rules/bridge.ts'
import { hostRuleset } from '../rules/host.ts'
import { arpRuleset, withoutFib } from '../rules/unguarded.ts'
import { IPV6 } from '../rules/words.ts'
import { endpointsOn, servicesOn } from './cluster-groups.ts'
import { bridgePlan, desiredDevices, desiredLinks, overlaysInUse, tunnelPlan } from './desired.ts'
import { guardOf } from './guard.ts'
import type { HostLinks } from './links.ts'
import type { Model } from './model.ts'
import { bridgeRulesInput } from './ports.ts'
import { hostRulesInput, hostRulesInput6, rulesBridge } from './rules-input.ts'
import { isSameData } from './same-data.ts'
import { udpPortsOf, type UdpPorts } from './udp-ports.ts'

/** A table that the host does not need is undefined. */
export interface HostPlan {
  readonly links: HostLinks
  /** The table for frames. Without anti-spoofing, its family is `arp`. */
  readonly bridge: Ruleset | undefined
  readonly host: Ruleset
  readonly host6: Ruleset | undefined
  readonly udpPorts: UdpPorts
}

const NO_DEAD: Model['dead'] = new Map()

export class HostPlanner {
  readonly #planOwn = rememberLast((model) => {
    checkUnusedOverlays(model)
    return { devices: desiredDevices(model), bridge: planBridgeTable(model) }
  })
  readonly #planIpTables: (model: Model) => Omit<HostPlan, 'links' | 'bridge'> & Partial<Pick<HostPlan, 'bridge'>>

  constructor(antiSpoofing = true) {
    this.#planIpTables = rememberLast(antiSpoofing ? planIpTables : planUnguardedTables)
  }

  /** @param known see `desiredLinks` */
  describe(model: Model, known?: HostLinks): HostPlan {
    const { devices, bridge } = this.#planOwn(withoutTasks(model))
    return { links: desiredLinks(model, devices, known), bridge, ...this.#planIpTables(withOnlyIngress(model)) }
  }
}

/** An overlay that cannot be planned must be known before a task needs it. That task then waits instead of failing. */
function checkUnusedOverlays(model: Model): void {
  const inUse = new Set(overlaysInUse(model))
  for (const network of model.cluster?.networks.filter((each) => !inUse.has(each)) ?? [])
    guardOf(model).attempt({ type: 'network', id: network.id }, () => {
      bridgePlan(model, network, false)
      tunnelPlan(model, network)
      rulesBridge(model, network, 4)
    })
}

export function planBridgeTable(model: Model): HostPlan['bridge'] {
  const input = bridgeRulesInput(model)
  return input && bridgeRuleset(input)
}

export function planIpTables(model: Model): Pick<HostPlan, 'host' | 'host6' | 'udpPorts'> {
  const input = hostRulesInput(model)
  const input6 = hostRulesInput6(model)
  return { host: hostRuleset(input), host6: input6 && hostRuleset(input6, IPV6), udpPorts: udpPortsOf(input, input6) }
}

function planUnguardedTables(model: Model): Omit<HostPlan, 'links'> {
  const { host, host6, udpPorts } = planIpTables(model)
  return { bridge: arpRuleset(host), host: withoutFib(host), host6: host6 && withoutFib(host6), udpPorts }
}

function withoutTasks(model: Model): Model {
  const cluster = model.cluster && { ...model.cluster, sequence: 0, services: [], endpoints: [] }
  return { ...model, cluster, dead: NO_DEAD }
}

/** The host balances only the ports of the mesh. The other services are balanced in the containers. */
function withOnlyIngress(model: Model): Model {
  const { cluster } = model
  if (cluster === undefined) return model
  const ingressId = cluster.networks.find(({ ingress }) => ingress)?.id ?? ''
  const services = servicesOn(cluster, ingressId)
  const endpoints = endpointsOn(cluster, ingressId)
  return { ...model, cluster: { ...cluster, sequence: 0, services, endpoints } }
}

function rememberLast<Result>(compute: (model: Model) => Result): (model: Model) => Result {
  let last: { readonly input: object; readonly result: Result } | undefined
  return (model) => {
    // This set is the only part of a model that changes in place.
    const input = { ...model, heldMeshPorts: [...model.heldMeshPorts] }
    const result = last !== undefined && isSameData(last.input, input) ? last.result : compute(model)
    last = { input, result }
    return result
  }
}
