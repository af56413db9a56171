/** Sorts services into groups that start or stop together. Pure. */
import type { NewService, OldDependency, Original } from '../model.ts'

type Groups = readonly (readonly Original[])[]

export const dependenciesOf = (original: Original): readonly OldDependency[] =>
  original.kind === 'compose' ? (original.dependencies ?? []) : []

/** Each service comes after those that it depends on. The services of a cycle come last, together. */
export function toStartOrder(originals: readonly Original[]): Groups {
  if (originals.length === 0) return []
  const names = originals.map(({ name }) => name)
  const first = originals.filter((each) => !dependenciesOf(each).some(({ name }) => names.includes(name)))
  if (first.length === 0) return [originals]
  return [first, ...toStartOrder(originals.filter((each) => !first.includes(each)))]
}

/**
 * Each service comes before those that it depends on, so it can still save its state there. A swarm knows no
 * dependencies, and many files name none. So among equals, the services with data stop last.
 */
export function toStopOrder(originals: readonly Original[], services: readonly NewService[]): Groups {
  const hasData = ({ name }: Original): boolean =>
    services.some(({ spec, nodes }) => spec.Name === name && nodes.length > 0)
  return toStartOrder(originals)
    .toReversed()
    .flatMap((group) => [group.filter((each) => !hasData(each)), group.filter(hasData)])
    .filter((group) => group.length > 0)
}
