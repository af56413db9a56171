/** Finds objects by id, name, or the beginning of an id. */
import type { Config, Network, Node, Secret, Service, Task } from '../../../proto/gen/objects.ts'
import type { ReadView } from '../store/contract.ts'
import { ambiguous, missing } from './refusals.ts'
import { badField } from '../../shared/validation/bad-field.ts'

interface Named {
  readonly node: Node
  readonly service: Service
  readonly network: Network
  readonly secret: Secret
  readonly config: Config
}

/** @throws not-found `<kind>-not-found`, invalid-argument `<kind>-ambiguous` */
export function find<K extends keyof Named>(view: ReadView, kind: K, reference: string): Named[K] {
  if (reference === '') throw badField('ID', `${kind} ID must be provided`)
  const exact = view.get(kind, reference)
  if (exact !== undefined) return exact
  const named = view.byName(kind, reference)
  if (named.length === 1) return named[0] as Named[K]
  if (named.length > 1) throw ambiguous(kind, reference, named.length)
  const begun = view.byIdPrefix(kind, reference, AMBIGUITY_LIMIT)
  if (begun.length > 1) throw ambiguous(kind, reference, begun.length)
  if (begun.length === 0) throw missing(kind, reference)
  return begun[0] as Named[K]
}

/**
 * Finds a task by its name (`web.1.<id>`, the id may be shortened), its id, or the beginning of its id.
 *
 * @throws not-found if no task matches; invalid-argument if the reference is empty or ambiguous
 */
export function findTask(view: ReadView, reference: string): Task {
  if (reference === '') throw badField('ID', 'task ID must be provided')
  const id = reference.slice(reference.lastIndexOf('.') + 1)
  const exact = view.get('task', id)
  if (exact !== undefined) return exact
  const begun = view.byIdPrefix('task', id, AMBIGUITY_LIMIT)
  if (begun.length > 1) throw ambiguous('task', reference, begun.length)
  const [task] = begun
  if (task === undefined) throw missing('task', reference)
  return task
}

/** An error counts at most this many matches. */
const AMBIGUITY_LIMIT = 10
