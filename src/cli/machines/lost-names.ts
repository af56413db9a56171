/**
 * Finds the DNS names that an upgrade from version 0.5 hides from other stacks. The client does this, because the
 * managers still run the earlier version. Pure.
 */
import type { ServiceSpec } from '../../shared/api-types/swarm.ts'
import { CONFINED_LABEL, isPublicAlias, looksLikeComposeName, stackOf } from '../../shared/base/stack-labels.ts'

type Spec = Pick<ServiceSpec, 'Name' | 'Labels' | 'TaskTemplate'>

const listNetworks = ({ TaskTemplate }: Spec) => TaskTemplate?.Networks ?? []

/**
 * Returns a sentence for each service of a delegated stack that shares a network with others.
 * @param networkStacks the stack of each network by its id, or '' if it has none
 */
export function describeLostNames(
  specs: readonly Spec[],
  networkStacks: ReadonlyMap<string, string>,
): readonly string[] {
  return specs.flatMap((spec) => {
    const { Name = '', Labels } = spec
    if (!(CONFINED_LABEL in (Labels ?? {}))) return []
    const stack = stackOf(Labels ?? {})
    const others = specs.filter((other) => stackOf(other.Labels ?? {}) !== stack)
    const usedByOthers = new Set(others.flatMap(listNetworks).map(({ Target }) => Target))
    const shared = listNetworks(spec).filter(
      ({ Target = '' }) => usedByOthers.has(Target) || networkStacks.get(Target) !== stack,
    )
    if (shared.length === 0) return []

    const aliases = shared
      .flatMap(({ Aliases }) => Aliases ?? [])
      .filter((alias) => looksLikeComposeName(alias) && !isPublicAlias(stack, alias))
    const lost = new Set([`${stack}-${Name.slice(stack.length + 1)}-N`, ...aliases])
    const advice = `use ${Name}, or add "hostname: ${Name}-{{.Task.Slot}}" to reach single replicas`
    return `${Name}: other stacks will no longer resolve ${[...lost].join(' or ')}; ${advice}`
  })
}
