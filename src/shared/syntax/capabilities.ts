/**
 * Parses `--cap-add` and `--cap-drop`. The result has the kernel's names, sorted and without duplicates. Follows
 * docker/cli, opts/capabilities.go.
 */

function normalised(name: string): string {
  const upper = name.trim().toUpperCase()
  return upper === 'ALL' || upper === 'RESET' || upper.startsWith('CAP_') ? upper : `CAP_${upper}`
}

export interface Capabilities {
  readonly CapAdd: readonly string[] | undefined
  readonly CapDrop: readonly string[] | undefined
}

/** Returns the capabilities to add and to drop. A capability in both lists is added. */
export function capabilities(
  added: readonly string[] | undefined,
  dropped: readonly string[] | undefined,
): Capabilities {
  const add = [...new Set(added?.map(normalised))].sort()
  const drop = [...new Set(dropped?.map(normalised))].sort().filter((name) => !add.includes(name))
  return { CapAdd: listed(add), CapDrop: listed(drop) }
}

interface ServiceCapabilities {
  readonly CapabilityAdd?: readonly string[] | undefined
  readonly CapabilityDrop?: readonly string[] | undefined
}

/**
 * Applies the flags to a service's container spec; returns undefined without flags. As in docker, earlier values stay.
 * Dropping an added capability, or adding a dropped one, restores its default. `RESET` empties a list.
 */
export function withCapabilities(
  spec: ServiceCapabilities,
  added: readonly string[] = [],
  dropped: readonly string[] = [],
): ServiceCapabilities | undefined {
  if (added.length + dropped.length === 0) return undefined
  const reset = normalised('RESET')
  const add = new Set(added.map(normalised))
  const drop = new Set(dropped.map(normalised))
  const oldAdd = new Set(add.delete(reset) ? [] : spec.CapabilityAdd?.map(normalised))
  const oldDrop = new Set(drop.delete(reset) ? [] : spec.CapabilityDrop?.map(normalised))
  const { CapAdd, CapDrop } = capabilities(
    [...oldAdd.difference(drop), ...add.difference(oldDrop)],
    [...oldDrop.difference(add), ...drop.difference(oldAdd)],
  )
  return {
    ...spec,
    ...((CapAdd ?? spec.CapabilityAdd) && { CapabilityAdd: CapAdd }),
    ...((CapDrop ?? spec.CapabilityDrop) && { CapabilityDrop: CapDrop }),
  }
}

/** Returns only `ALL` if the list contains it, because it includes all others. */
function listed(names: readonly string[]): readonly string[] | undefined {
  if (names.length === 0) return undefined
  return names.includes('ALL') ? ['ALL'] : names
}
