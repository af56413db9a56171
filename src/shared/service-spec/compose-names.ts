/**
 * The names that Compose would give the container of a replica: `shop-db-1`, or its `container_name`. Commands accept
 * them, but the container keeps the name of its task. See docs/design/identity.md.
 */
import type { Annotations, ServiceSpec, Task } from '../../../proto/gen/objects.ts'
import { CONFINED_LABEL, STACK_LABEL } from '../base/stack-labels.ts'
import { invalidArgument } from '../base/errors.ts'

/** Splits `shop-db-1` into the prefix `shop-db-` and its number. Returns undefined if the name has no number. */
export function parseNumberedName(name: string): { readonly prefix: string; readonly number: number } | undefined {
  const [, prefix, digits] = /^(.+[-_])([1-9]\d{0,9})$/.exec(name) ?? []
  return prefix === undefined ? undefined : { prefix, number: Number(digits) }
}

/** Returns how the numbered names of a service begin: `shop-db-`, and `shop_db_` as in Compose 1. */
export function listNamePrefixes(service: Annotations | undefined): readonly string[] {
  const stack = service?.labels[STACK_LABEL]
  if (stack === undefined || !service?.name.startsWith(`${stack}_`)) return []
  const shortName = service.name.slice(stack.length + 1)
  return [`${stack}-${shortName}-`, `${service.name}_`]
}

/**
 * Returns the `container_name` if it is valid for all users. A deployer could otherwise name a container `postgres` or
 * `3fa`, and receive what an admin sends to another one. So in a delegated stack, it must begin with the stack's name.
 */
export function findPublicContainerName(spec: ServiceSpec | undefined): string | undefined {
  const name = spec?.composeKeys?.containerName
  const labels = spec?.annotations?.labels ?? {}
  if (name === undefined || !(CONFINED_LABEL in labels)) return name
  const stack = labels[STACK_LABEL] ?? ''
  const namesItsStack = name === stack || name.startsWith(`${stack}-`) || name.startsWith(`${stack}_`)
  return namesItsStack ? name : undefined
}

/** Returns the names by which a node finds its own task, without a manager. */
export function listComposeNames({ serviceAnnotations, slot, supervision }: Task): readonly string[] {
  if (supervision === undefined) return []
  const numbered = slot === 0 ? [] : listNamePrefixes(serviceAnnotations).map((prefix) => `${prefix}${slot}`)
  return supervision.containerName === undefined ? numbered : [supervision.containerName, ...numbered]
}

/** Returns true if a reference that has found this task means its whole service. */
export function meansWholeService(task: Task, reference: string): boolean {
  if (reference === task.supervision?.containerName) return false
  return reference === task.serviceId || reference === task.serviceAnnotations?.name
}

/** An error lists at most this many candidates. */
const MAX_CANDIDATES = 5

/** Creates the error for a name that several replicas have. */
export function ambiguousName(name: string, candidates: readonly string[]): Error {
  const listed = candidates.toSorted().slice(0, MAX_CANDIDATES).join(' or ')
  return invalidArgument('ambiguous-name', `several containers have the name ${name}; use ${listed}`)
}
