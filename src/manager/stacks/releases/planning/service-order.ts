/** Finds out which services of a release must wait for each other, and when the pruned services are removed. */
import assert from 'node:assert/strict'
import type { ReleaseDependency, ReleaseService, Service, ServiceSpec } from '../../../../../proto/gen/objects.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { invalidArgument } from '../../../../shared/base/errors.ts'
import type { ReadView } from '../../../store/index.ts'
import { isAwaited, listDisplaced, runsDatabase } from '../../../volumes/index.ts'
import { after, listDeclaredNeeds, sortByNeeds } from '../model/order.ts'
import { listPossibleBackends } from './prunes.ts'
import { runsOnce, sharesData, sharesPort } from '../model/specs.ts'

export type DesiredService = ReleaseService & { readonly spec: ServiceSpec }

/** What each service waits for, by its name. */
type Needs = ReadonlyMap<string, readonly ReleaseDependency[]>

/** Each pruned service is in exactly one of the three lists. */
export interface ServiceOrder {
  readonly needs: Needs
  readonly movers: Movers
  /** These must give up their ports or files before another service starts, for example after a rename. */
  readonly predecessors: readonly Service[]
  /** A remaining route may need these. The watch then notices that the route is broken. */
  readonly removedBeforeWatch: readonly Service[]
  readonly removedAfterWatch: readonly Service[]
  /** Returns whether the service of this name waits for the removal of a predecessor. */
  readonly isSuccessor: (name: string, predecessor: Service) => boolean
}

/**
 * Call this before any service is written to the draft.
 * @param existing the stack's services before the release, including the pruned ones
 * @throws invalid-argument `compose-file`
 */
export function planOrder(
  view: ReadView,
  all: readonly DesiredService[],
  existing: readonly Service[],
  pruned: readonly Service[],
): ServiceOrder {
  assert.ok(
    pruned.every((service) => existing.includes(service)),
    'services are compared by identity',
  )
  const movers = listMovers(view, all)
  const succeeds = createSuccessorCheck(view, existing, movers)
  const predecessors = pruned.filter((old) => all.some((each) => succeeds(each, old)))
  const withoutSuccessor = pruned.filter((service) => !predecessors.includes(service))
  const removedBeforeWatch = listPossibleBackends(view, existing, withoutSuccessor)
  return {
    needs: listNeeds(all, existing),
    movers,
    predecessors,
    removedBeforeWatch,
    removedAfterWatch: withoutSuccessor.filter((service) => !removedBeforeWatch.includes(service)),
    isSuccessor: (name, old) => all.some((each) => each.name === name && succeeds(each, old)),
  }
}

/** For each service whose volumes must move: all services that use these volumes. */
export type Movers = ReadonlyMap<string, readonly string[]>

function listMovers(view: ReadView, all: readonly DesiredService[]): Movers {
  return new Map(
    all.flatMap(({ name, spec }) => {
      const groups = listDisplaced(view, view.byName('service', name)[0]?.spec, spec)
      return groups.length === 0 ? [] : [[name, groups.flatMap(({ services }) => services.map(nameOf))]]
    }),
  )
}

/**
 * Returns a predicate that says whether a service must wait for the removal of an old service. That is the case if it
 * takes over a port or files, or if both share a volume that must move. A database that an earlier deployment renamed
 * also still waits for its predecessor's files.
 */
function createSuccessorCheck(view: ReadView, existing: readonly Service[], movers: Movers) {
  const databases = new Set(existing.filter((service) => runsDatabase(view, service)).map(nameOf))
  return ({ name, spec }: DesiredService, old: Service): boolean => {
    const before = existing.find((service) => nameOf(service) === name)?.spec
    if (movers.get(name)?.includes(nameOf(old))) return true
    if (databases.has(name) && databases.has(nameOf(old)) && sharesData(old.spec, spec)) return true
    return [sharesPort, sharesData].some((shares) => shares(old.spec, spec) && !shares(old.spec, before))
  }
}

/**
 * Returns each service's dependencies: the declared ones, and any service whose port it takes over.
 * @throws invalid-argument `compose-file`
 */
function listNeeds(all: readonly DesiredService[], existing: readonly Service[]): Needs {
  const declared = listDeclaredNeeds(all)
  const needs = new Map<string, readonly ReleaseDependency[]>()
  for (const entry of all) {
    const own = declared.get(entry.name) ?? []
    const unknown = own.find(({ service }) => !declared.has(service))
    if (unknown)
      throw invalidArgument('compose-file', `service ${entry.name} depends on undefined service ${unknown.service}`)
    const portHolders = listPortHolders(entry, all, existing)
    needs.set(entry.name, [...own, ...portHolders.map(after)])
  }
  return needs
}

/** Returns the names of the services that stay in the stack, but hand a port over to `taker`. */
function listPortHolders(
  taker: DesiredService,
  all: readonly DesiredService[],
  existing: readonly Service[],
): readonly string[] {
  const takerBefore = existing.find((service) => nameOf(service) === taker.name)
  const holders = existing.filter(({ spec }) => sharesPort(spec, taker.spec)).map(nameOf)
  return holders.filter((holder) => {
    const next = all.find(({ name }) => name === holder)
    if (next === undefined) return false
    const keepsPort = sharesPort(next.spec, taker.spec)
    // Two services that swap ports should fail with a port conflict, not with a dependency cycle.
    const isSwap = sharesPort(takerBefore?.spec, next.spec)
    return !keepsPort && !isSwap
  })
}

/** Sorts the services in dependency order, with migrations as early as possible. */
export function sortServices(all: readonly DesiredService[], needs: Needs): readonly DesiredService[] {
  const migrations = all.filter((each) => runsOnce(each.spec) && isAwaited(each, all))
  const names = sortByNeeds(
    [...migrations, ...all].map(({ name }) => name),
    (name) => needs.get(name) ?? [],
  )
  return names.flatMap((name) => all.find((each) => each.name === name) ?? [])
}
