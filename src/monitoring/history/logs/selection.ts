/** Decides which services a search covers. Pure. */
import type { ServiceSelector } from '../../../../proto/gen/control.ts'
import { notFound } from '../../../shared/base/errors.ts'
import type { LogSearch, VisibleStacks, StoredService } from './contract.ts'

export interface KnownService extends StoredService {
  readonly isRemoved: boolean
}

/**
 * Returns the services that the caller may see, sorted by name. While a service exists, the cluster's store says who
 * owns it. Afterwards, all nodes that have its logs must agree that the caller may see it.
 */
export function listVisible(
  existing: readonly StoredService[],
  stored: readonly StoredService[],
  visibleStacks: VisibleStacks,
): readonly KnownService[] {
  const maySee = (stack: string): boolean => visibleStacks?.includes(stack) ?? true
  const ids = new Set(existing.map(({ id }) => id))
  const removed = [...Map.groupBy(stored, ({ id }) => id).values()]
    .filter((claims) => claims.every(({ id, stack }) => !ids.has(id) && maySee(stack)))
    .flatMap((claims) => claims.slice(0, 1))
  return [...existing.filter(({ stack }) => maySee(stack)), ...removed]
    .map(({ id, name, stack }) => ({ id, name, stack, isRemoved: !ids.has(id) }))
    .sort((a, b) => a.name.localeCompare(b.name))
}

/** A name also covers the removed services that had it. @throws not-found `service-not-found`, `stack-not-found` */
export function selectServices(
  visible: readonly KnownService[],
  { services, stacks }: Pick<LogSearch, 'services' | 'stacks'>,
): readonly KnownService[] {
  if (services.length + stacks.length === 0) return visible
  const find = (kind: string, reference: string, names: (service: KnownService) => readonly string[]) => {
    const found = visible.filter((service) => names(service).includes(reference))
    if (found.length === 0)
      throw notFound(`${kind}-not-found`, `${kind} ${reference} not found, and no node has its logs`)
    return found
  }
  return [
    ...new Set([
      ...services.flatMap((reference) => find('service', reference, ({ id, name }) => [id, name])),
      ...stacks.flatMap((reference) => find('stack', reference, ({ stack }) => [stack])),
    ]),
  ]
}

/** Describes the same selection for services that do not exist yet. */
export function toSelector(
  { services, stacks }: Pick<LogSearch, 'services' | 'stacks'>,
  visibleStacks: VisibleStacks,
): ServiceSelector {
  const visible = visibleStacks?.map((stack) => ({ stack })) ?? [{}]
  if (services.length + stacks.length === 0) return { patterns: visible }
  const ofNames = [...new Set(services)].flatMap((name) => visible.map((pattern) => ({ ...pattern, name })))
  const ofStacks = [...new Set(stacks)].filter((stack) => visibleStacks?.includes(stack) ?? true)
  return { patterns: [...ofNames, ...ofStacks.map((stack) => ({ stack }))] }
}
