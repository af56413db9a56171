/** Remembers what was last programmed into the kernel, and plans the difference to a model. */
import { ContainerProgrammer, type ContainerFailures } from './container-programmer.ts'
import type { Kernel } from './linux/kernel.ts'
import type { ObservedLink } from './model/links.ts'
import type { KernelStep, UdpPort } from './model/steps.ts'
import { HostPlanner } from './plan/host-plan.ts'
import { linksOf } from './plan/observed-links.ts'
import { NO_LINKS, planLinks, routedBridges, toEntryTables, type HostLinks, type LinkProgramme } from './plan/links.ts'
import type { Model } from './plan/model.ts'
import { ALIAS_PREFIX, isOfTunnel, isOverlayBridge, WIREGUARD_LINK } from './model/names.ts'
import { planTableRepair } from './rules/repair.ts'
import { planChange, planRemoval, planWhole, type Ruleset, type TableChange } from './model/ruleset.ts'
import { changedPorts, type UdpPorts } from './plan/udp-ports.ts'

interface Applied {
  readonly links: HostLinks
  readonly host: Ruleset | undefined
  readonly bridge: Ruleset | undefined
  readonly host6: Ruleset | undefined
}

/**
 * Steps for the host's namespace. The order is: removals, links, the steps of a sandbox, entries, rules, openings,
 * the rules of containers, retractions.
 */
export interface HostProgramme extends LinkProgramme {
  readonly rules: readonly KernelStep[]
  readonly tables: Omit<Applied, 'links'>
  /** Records the new state. Call this when all steps have succeeded. */
  commit(): void
}

export interface ProgramOptions {
  /** Creates missing interfaces of containers again. Called after the bridges have been created. */
  readonly repair?: () => Promise<void>
}

/** Names of the links that this node creates. If such a link lacks the plane's alias, its creation was interrupted. */
export interface MadeLinks {
  readonly bridges: ReadonlySet<string>
  readonly ports: ReadonlySet<string>
}

export interface ProgrammerOptions {
  readonly kernel: Kernel
  readonly owner: string
  readonly madeLinks: () => MadeLinks
  /**
   * Whether the plane owns the host's tables, so that other programs cannot change them. Only on kernels that support
   * it.
   */
  readonly ownsRules: boolean
  /** See `NetworkPlaneOptions`. */
  readonly filtersPorts?: boolean
  readonly antiSpoofing?: boolean
}

/**
 * Maximum number of checks in one repair: of the initial state, after repairing only the differences, and after writing
 * the whole tables again.
 */
const REPAIR_ROUNDS = 3

const NOTHING_APPLIED: Applied = { links: NO_LINKS, host: undefined, bridge: undefined, host6: undefined }

const redirection = (ports: readonly UdpPort[]): readonly KernelStep[] =>
  ports.length === 0 ? [] : [{ do: 'flows.redirect', ports }]

export class Programmer {
  readonly containers: ContainerProgrammer
  readonly #kernel: Kernel
  readonly #owner: string
  readonly #planner: HostPlanner
  readonly #frameFamily: 'bridge' | 'arp'
  /** State of the host. Undefined when it is unknown and must be read from the kernel. */
  #applied: Applied | undefined

  readonly #madeLinks: () => MadeLinks
  readonly #ownsRules: boolean
  readonly #filtersPorts: boolean
  /** The ports whose flows are known to be right. `invalidate` keeps them, so that no closed port is forgotten. */
  #udpPorts: UdpPorts = new Map()
  /** Expected descriptions of tables, for comparison with the kernel's. */
  readonly #descriptions = new WeakMap<Ruleset, string>()

  constructor(options: ProgrammerOptions) {
    this.containers = new ContainerProgrammer(options.kernel)
    this.#kernel = options.kernel
    this.#madeLinks = options.madeLinks
    this.#ownsRules = options.ownsRules
    this.#filtersPorts = options.filtersPorts ?? false
    this.#owner = options.owner
    this.#planner = new HostPlanner(options.antiSpoofing)
    this.#frameFamily = options.antiSpoofing === false ? 'arp' : 'bridge'
  }

  /** Forgets the known state. The next plan starts from the kernel's state. */
  invalidate(): void {
    this.#applied = undefined
  }

  /** Reads the kernel's state when the programmed state is unknown. */
  async ensureKnown(): Promise<void> {
    if (this.#applied !== undefined) return
    // The tables are not read: they are written completely.
    this.#applied = { ...NOTHING_APPLIED, links: await this.#observeLinks() }
  }

  /** Returns the links with the plane's alias, and those whose creation was interrupted before they got it. */
  async #observeLinks(): Promise<HostLinks> {
    const observation = await this.#kernel.observe('', 'host')
    const { bridges } = this.#madeLinks()
    const isUnfinished = (link: ObservedLink): boolean => link.alias === '' && isBridgeOrTunnel(link, bridges)
    const isOurs = (link: ObservedLink): boolean => link.alias.startsWith(`${ALIAS_PREFIX} ${this.#owner} `)
    return linksOf(observation, (link) => isOurs(link) || isUnfinished(link))
  }

  /** Deletes ports whose creation was interrupted, because their state is unknown. */
  async removeUnfinished(): Promise<void> {
    const { links } = await this.#kernel.observe('', 'brief')
    const { ports } = this.#madeLinks()
    const unfinished = links.filter((link) => link.alias === '' && link.kind === 'veth' && ports.has(link.name))
    await this.#kernel.run(
      unfinished.map((link) => ({ do: 'link.delete', ns: '', name: link.name, tolerate: ['ENODEV'] })),
      { continueAfterFailure: true },
    )
  }

  /** Returns true when the kernel's links differ from the programmed ones. */
  async hasDrifted(): Promise<boolean> {
    const applied = this.#applied
    if (applied === undefined) return true
    const observed = await this.#observeLinks()
    for (const [name, bridge] of applied.links.bridges) {
      if (bridge.external) continue
      const found = observed.bridges.get(name)
      if (
        found?.address !== bridge.address ||
        // Link-local addresses are not observed.
        (found.address6 ?? '') !== (bridge.address6 ?? '').replace(/^fe80::.*/, '') ||
        found.alias !== bridge.alias
      )
        return true
    }
    for (const name of applied.links.parents.keys()) if (!observed.parents.has(name)) return true
    for (const [name, tunnel] of applied.links.tunnels)
      if (observed.tunnels.get(name)?.alias !== tunnel.alias) return true
    for (const [name, bridge] of applied.links.ports) if (observed.ports.get(name) !== bridge) return true
    for (const each of ['alias', 'address', 'publicKey'] as const)
      if (observed.wireguard?.[each] !== applied.links.wireguard?.[each]) return true
    for (const [publicKey, address] of applied.links.wireguard?.peers ?? [])
      if (observed.wireguard?.peers.get(publicKey) !== address) return true
    const { forwards, tunnelForwards, neighbours } = toEntryTables(applied.links.entries)
    const found = toEntryTables(observed.entries)
    return (
      forwards.difference(found.forwards).length > 0 ||
      tunnelForwards.difference(found.tunnelForwards).length > 0 ||
      neighbours.difference(found.neighbours).length > 0
    )
  }

  /** Restores the routing of the overlays. Returns true if a repair was needed. */
  async repairRouting(): Promise<boolean> {
    const bridges = routedBridges(this.hostLinks)
    if (bridges.length === 0) return false
    const [changes] = await this.#kernel.run([{ do: 'routing.set', bridges }])
    return changes !== 0
  }

  /** Restores the host's tables if another program has changed them. Returns true if a repair was needed. */
  async repairHostRules(): Promise<boolean> {
    const applied = this.#applied
    if (applied === undefined) return false
    const [state] = await this.#kernel.run([{ do: 'nft.check', ns: '' }])
    if (state === 'same') return false
    const tables = [applied.host, applied.bridge, applied.host6].filter((table) => table !== undefined)
    for (let round = 0; round < REPAIR_ROUNDS; round += 1) {
      const describeSteps = tables.map(({ family, table }): KernelStep => ({
        do: 'nft.describe',
        ns: '',
        family,
        table,
      }))
      const [generation, ...found] = (await this.#kernel.run([{ do: 'nft.generation', ns: '' }, ...describeSteps])) as [
        number,
        ...string[],
      ]
      const changes: TableChange[] = []
      for (const [index, table] of tables.entries()) {
        const change = planTableRepair(table, await this.#expected(table), found[index] ?? '')
        if (change !== undefined) changes.push(round === 0 ? change : planWhole(table))
      }
      if (changes.length === 0) {
        await this.#kernel.run([{ do: 'nft.settle', ns: '', generation }])
        return round > 0
      }
      await this.#kernel.run([...this.#hostRulesSteps(changes, false), ...redirection([...this.#udpPorts.values()])])
    }
    return true
  }

  /** Returns what the step `nft.describe` should return for this table. */
  async #expected(table: Ruleset): Promise<string> {
    const known = this.#descriptions.get(table)
    if (known !== undefined) return known
    const [text] = (await this.#kernel.run([{ do: 'nft.expect', ruleset: table }])) as [string]
    this.#descriptions.set(table, text)
    return text
  }

  /**
   * Lets packets of the plane's bridges pass the host's firewall.
   *
   * @returns the firewall's tables that still drop such packets
   */
  async openFirewall(): Promise<readonly string[]> {
    const [names] = (await this.#kernel.run([this.#firewallStep(this.#applied?.links ?? NO_LINKS)])) as [
      readonly string[],
    ]
    return names
  }

  #firewallStep({ bridges }: HostLinks): KernelStep {
    return {
      do: 'firewall.open',
      bridges: [...bridges.keys()].sort(),
      ...(this.#filtersPorts && { filtersPorts: true }),
    }
  }

  #hostRulesSteps(changes: readonly TableChange[], whole: boolean): readonly KernelStep[] {
    return changes.length === 0 ? [] : [{ do: 'nft', ns: '', changes, whole, owned: this.#ownsRules }]
  }

  planHost(model: Model, vanishing: ReadonlySet<string> = new Set()): HostProgramme {
    const before = this.#applied ?? NOTHING_APPLIED
    const { links, host, bridge, host6, udpPorts } = this.#planner.describe(model, before.links)
    const changes = [planChange(before.host, host)]
    if (bridge !== undefined) changes.push(planChange(before.bridge, bridge))
    // After a start, a table of an earlier process may exist.
    else if (before.bridge !== undefined || before.host === undefined) changes.push(planRemoval(this.#frameFamily))
    if (host6 !== undefined) changes.push(planChange(before.host6, host6))
    else if (before.host6 !== undefined) changes.push(planRemoval('ip6'))
    const rules = [
      ...this.#hostRulesSteps(
        changes.filter((change) => change !== undefined),
        before.host === undefined,
      ),
    ]
    if ([...links.bridges.keys()].some((name) => !before.links.bridges.has(name))) rules.push(this.#firewallStep(links))
    rules.push(...redirection(changedPorts(this.#udpPorts, udpPorts)))
    const tables = { host, bridge, host6 }
    return {
      ...planLinks(before.links, links, vanishing),
      rules,
      tables,
      commit: () => {
        this.#applied = { links, ...tables }
        this.#udpPorts = udpPorts
      },
    }
  }

  /**
   * Programs the host and all containers to match the model.
   *
   * @returns failures in containers by id
   * @throws when programming the host fails
   */
  async program(model: Model, options: ProgramOptions = {}): Promise<ContainerFailures> {
    await this.ensureKnown()
    const host = this.planHost(model)
    try {
      if (options.repair !== undefined) {
        await this.#kernel.run([...host.removals, ...host.links])
        await options.repair()
        await this.#kernel.run([...host.entries, ...host.rules, ...host.openings])
      } else await this.#kernel.run([...host.removals, ...host.links, ...host.entries, ...host.rules, ...host.openings])
    } catch (thrown) {
      this.invalidate()
      throw thrown
    }
    host.commit()
    const failures = await this.containers.programAll(model)
    try {
      await this.#kernel.run(host.retractions)
    } catch (thrown) {
      this.invalidate()
      throw thrown
    }
    return failures
  }

  /** The links that were last programmed on the host. */
  get hostLinks(): HostLinks {
    return this.#applied?.links ?? NO_LINKS
  }
}

/** Recognises the plane's bridges and tunnels without their alias. */
function isBridgeOrTunnel({ kind, name, macAddress }: ObservedLink, localBridges: ReadonlySet<string>): boolean {
  if (kind === 'bridge') return localBridges.has(name) || isOverlayBridge(name)
  if (kind === 'vxlan') return /^vx\d+$/.test(name) && isOfTunnel(macAddress)
  return kind === 'wireguard' && name === WIREGUARD_LINK
}
