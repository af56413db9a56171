/**
 * Finds out whose part of a plan has thrown, and lets the plan go on without the objects that are known to fail.
 *
 * A part that throws is replaced by its last result, and never left out: a bridge without its rules would be open. If
 * there is no last result, the plan fails, and the container that needs it does not start.
 */
import { findBug, type FaultObject } from '../../shared/base/faults.ts'
import { networkFailed } from '../contract.ts'
import type { ContainedInterface } from '../rules/containment.ts'
import type { RulesBridge } from '../rules/host.ts'
import type { BridgePlan, TunnelPlan } from './links.ts'
import type { Model, SandboxRecord } from './model.ts'
import { isSameData } from './same-data.ts'

/** The parts of the plan that the host cannot be programmed without. */
interface PlanParts {
  readonly bridge?: BridgePlan
  readonly tunnel?: TunnelPlan
  readonly rules4?: RulesBridge
  readonly rules6?: RulesBridge
  readonly contained?: readonly ContainedInterface[]
}

/** By the id of a network, or by the result of `toSandboxKey`. */
export type KeptParts = Readonly<Record<string, PlanParts>>

/** Changes with the container's interfaces, so that kept rules always cover all of them. */
export const toSandboxKey = ({ containerId, endpoints }: SandboxRecord): string =>
  [containerId, ...endpoints.map(({ networkId, macAddress }) => `${networkId}/${macAddress}`)].join()

/** A container that belongs to no task appears under its own id. */
export const toFaultObject = ({ taskId, containerId }: SandboxRecord): FaultObject => ({
  type: 'task',
  id: taskId || containerId,
})

/** The parts that were last computed without an error. `parts` is replaced when they change. */
export interface PlanMemory {
  parts: KeptParts
}

const culprits = new WeakMap<object, FaultObject>()

/** Returns the object whose part of the plan has thrown this error, if that is known. */
export const culpritOf = (error: unknown): FaultObject | undefined =>
  error instanceof Error ? culprits.get(error) : undefined

/** A plan is cached with its guard, so a new guard makes the planner compute everything again. */
export class PlanGuard {
  readonly #heldIds: ReadonlySet<string>
  readonly #memory: PlanMemory

  /** @param heldIds the objects whose errors are known already */
  constructor(heldIds: ReadonlySet<string> = new Set(), memory: PlanMemory = { parts: {} }) {
    this.#heldIds = heldIds
    this.#memory = memory
  }

  /**
   * Returns undefined if the work for a held object throws.
   *
   * @throws the error of any other object, which `culpritOf` then names
   */
  attempt<T>(object: FaultObject, compute: () => T): T | undefined {
    try {
      return compute()
    } catch (error) {
      const bug = findBug(error)
      if (bug === undefined) throw error
      this.blame(object, bug)
      return undefined
    }
  }

  /** @throws the bug, unless the object is held */
  blame(object: FaultObject, bug: Error): void {
    if (this.#heldIds.has(object.id)) return
    if (!culprits.has(bug)) culprits.set(bug, object)
    throw bug
  }

  /**
   * Returns a part of the plan, or its last result if the object is held and the work throws.
   *
   * @throws as `attempt`; unavailable `network-failed` if there is no last result
   */
  keep<Part extends keyof PlanParts>(
    object: FaultObject,
    part: Part,
    compute: () => NonNullable<PlanParts[Part]>,
    key = object.id,
  ): NonNullable<PlanParts[Part]> {
    const { parts } = this.#memory
    const known = parts[key]?.[part]
    const result = this.attempt(object, compute) ?? known
    if (result === undefined) throw networkFailed(`${object.type} ${object.id}`)
    if (!isSameData(known, result)) this.#memory.parts = { ...parts, [key]: { ...parts[key], [part]: result } }
    return result
  }
}

/** Without a guard, any error fails the whole plan. */
export type GuardedModel = Model & { readonly guard?: PlanGuard }

export const NO_HOLDS = new PlanGuard()

export const guardOf = (model: GuardedModel): PlanGuard => model.guard ?? NO_HOLDS
