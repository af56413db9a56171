/** Remembers the tables and mesh routes that were last programmed into each container, and plans the difference. */
import type { EssaimError } from '../shared/base/errors.ts'
import type { Kernel } from './linux/kernel.ts'
import type { KernelStep } from './model/steps.ts'
import { ingressGateways } from './plan/desired.ts'
import { neighbourLimitOf, type Model, type SandboxRecord } from './plan/model.ts'
import { deadOf6, rulesIngress } from './plan/rules-input.ts'
import { meshRouteSteps } from './plan/sandbox.ts'
import { VipTable } from './plan/vips.ts'
import { containerRuleset, containerRuleset6 } from './rules/container.ts'
import { planChange, planFresh, planRemoval, type Ruleset, type TableChange } from './model/ruleset.ts'
import { changeText } from './model/ruleset-text.ts'

/** The tables of a container by address family. */
interface ContainerTables {
  readonly ip: Ruleset | undefined
  readonly ip6: Ruleset | undefined
}

interface AppliedContainer {
  /** `unknown` means that tables may exist. They are then replaced completely. */
  readonly rules: ContainerTables | undefined | 'unknown'
  readonly meshRoutes: ReadonlyMap<number, string>
}

/** Errors by container id. The namespaces of these containers are not in the wanted state. */
export type ContainerFailures = ReadonlyMap<string, EssaimError>

export interface ContainerProgramme {
  readonly steps: readonly KernelStep[]
  commit(): void
}

/** Number of containers that are programmed at once. Other work can use the kernel thread in between. */
const CONTAINERS_AT_ONCE = 64

const FRESH_CONTAINER: AppliedContainer = { rules: undefined, meshRoutes: new Map() }
const UNKNOWN_CONTAINER: AppliedContainer = { rules: 'unknown', meshRoutes: new Map() }

export class ContainerProgrammer {
  readonly #kernel: Kernel
  readonly #vips = new VipTable()
  readonly #applied = new Map<string, AppliedContainer>()

  constructor(kernel: Kernel) {
    this.#kernel = kernel
  }

  /**
   * Plans the tables and mesh routes of one sandbox.
   *
   * @param fresh whether the namespace is new and has none of them
   */
  plan(model: Model, record: SandboxRecord, fresh = false): ContainerProgramme {
    if (record.netnsPath === '') return { steps: [], commit: () => undefined }
    const before = fresh ? FRESH_CONTAINER : (this.#applied.get(record.containerId) ?? UNKNOWN_CONTAINER)
    const ingress = rulesIngress(model, record)
    const networks = record.endpoints
      .filter((endpoint) => endpoint.driver === 'overlay')
      .map((endpoint) => endpoint.networkId)
    const { vips, vips6 } = this.#vips.of(
      model.cluster,
      record.endpoints.filter((endpoint) => !endpoint.ingress).map((endpoint) => endpoint.networkId),
    )
    const dead6 = (model.cluster?.networks ?? []).flatMap((network) =>
      networks.includes(network.id) ? deadOf6(model, network) : [],
    )
    const rules = {
      ip: containerRuleset({
        dns: record.resolver,
        vips,
        dead: networks.flatMap((network) => model.dead.get(network) ?? []),
        ingress,
        neighbourTableSize: neighbourLimitOf(model, record, 'ip'),
      }),
      ip6: containerRuleset6({ vips: vips6, dead: dead6, neighbourTableSize: neighbourLimitOf(model, record, 'ip6') }),
    }
    const meshRoutes = new Map(
      ingress === undefined ? [] : ingressGateways(model).map((gateway) => [gateway.ordinal, gateway.address]),
    )
    const steps: KernelStep[] = [
      ...meshRouteSteps(record.netnsPath, ingress?.interfaceName ?? '', before.meshRoutes, meshRoutes),
    ]
    const changes = [
      containerChange('ip', before.rules, rules.ip, fresh),
      containerChange('ip6', before.rules, rules.ip6, fresh),
    ].filter((change) => change !== undefined)
    steps.push(...rulesSteps(record.netnsPath, changes, fresh || typeof before.rules !== 'object'))
    const tables = rules.ip === undefined && rules.ip6 === undefined ? undefined : rules
    return { steps, commit: () => void this.#applied.set(record.containerId, { rules: tables, meshRoutes }) }
  }

  /**
   * Records what was found in a namespace as the programmed state.
   *
   * @param found `rules` is the result of `nft.check`
   * @returns true when another program has changed the plane's objects
   */
  note(
    containerId: string,
    found: { readonly meshRoutes: ReadonlyMap<number, string>; readonly rules: string },
  ): boolean {
    const before = this.#applied.get(containerId)
    const known =
      before === undefined
        ? found.rules === 'untouched'
          ? undefined
          : 'unknown'
        : found.rules === 'changed'
          ? 'unknown'
          : before.rules
    this.#applied.set(containerId, { rules: known, meshRoutes: found.meshRoutes })
    if (before === undefined) return false
    return (
      (found.rules === 'changed' && before.rules !== undefined) ||
      [...before.meshRoutes].some(([ordinal, gateway]) => found.meshRoutes.get(ordinal) !== gateway)
    )
  }

  /** Forgets a container, because its namespace or its ingress interface was removed. */
  forget(containerId: string): void {
    this.#applied.delete(containerId)
  }

  async programAll(model: Model): Promise<ContainerFailures> {
    const ready = model.sandboxes.filter((record) => record.ready)
    const failures = new Map<string, EssaimError>()
    for (let start = 0; start < ready.length; start += CONTAINERS_AT_ONCE) {
      for (const [id, error] of await this.#programEach(model, ready.slice(start, start + CONTAINERS_AT_ONCE)))
        failures.set(id, error)
    }
    return failures
  }

  /**
   * Programs the tables and mesh routes of one container. After a failure, the next attempt starts with an unknown
   * state.
   */
  async program(model: Model, record: SandboxRecord): Promise<void> {
    const failures = await this.#programEach(model, [record])
    for (const error of failures.values()) throw error
  }

  async #programEach(model: Model, records: readonly SandboxRecord[]): Promise<ContainerFailures> {
    const deduplicate = changeDeduplicator()
    const plans = records.flatMap((record) => {
      const { steps, commit } = this.plan(model, record)
      return steps.length === 0 ? [] : [{ record, commit, steps: steps.map(deduplicate) }]
    })
    const errors = await this.#kernel.runGroups(plans.map(({ steps }) => steps))
    const failures = new Map<string, EssaimError>()
    for (const [index, { record, commit }] of plans.entries()) {
      const error = errors[index]
      if (error === undefined) {
        commit()
        continue
      }
      this.#applied.delete(record.containerId)
      failures.set(record.containerId, error)
    }
    return failures
  }
}

/**
 * Returns the change for one table of a container. An IPv6 table of an earlier process is left alone when the container
 * has no IPv6. It has no effect then, and the kernel may not support IPv6.
 */
function containerChange(
  family: keyof ContainerTables,
  known: AppliedContainer['rules'],
  after: Ruleset | undefined,
  fresh: boolean,
): TableChange | undefined {
  const before = typeof known === 'object' ? known[family] : known
  if (after === undefined)
    return before === undefined || (before === 'unknown' && family === 'ip6') ? undefined : planRemoval(family)
  return fresh ? planFresh(after) : planChange(before === 'unknown' ? undefined : before, after)
}

/** Returns one transaction, or nothing when there is no change. */
function rulesSteps(ns: string, changes: readonly TableChange[], whole: boolean): readonly KernelStep[] {
  return changes.length === 0 ? [] : [{ do: 'nft', ns, changes, whole }]
}

/** Returns a function that replaces equal changes with one object, which is then sent and encoded only once. */
function changeDeduplicator(): (step: KernelStep) => KernelStep {
  const known = new Map<string, readonly TableChange[]>()
  return (step) => {
    if (step.do !== 'nft') return step
    const text = step.changes.map(changeText).join('')
    const changes = known.get(text) ?? step.changes
    known.set(text, changes)
    return { ...step, changes }
  }
}
