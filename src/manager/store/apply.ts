/**
 * Converts a committed entry to changes of the tables. Pure, so that every manager computes the same changes.
 *
 * If the entry was based on other object versions than the stored ones, all of it is refused. This happens when an
 * earlier proposal was committed although its proposer did not learn the outcome.
 */
import type { Node, Service, Task } from '../../../proto/gen/objects.ts'
import { conflict } from '../../shared/base/errors.ts'
import type { DecodedAction } from './codec.ts'
import type { Change } from './contract.ts'
import { KINDS, type Kind, type StoredObject } from './kinds.ts'
import { fill, intern, originInService } from './sharing.ts'
import type { Tables } from './tables.ts'
import type { ObjectKind } from './contract.ts'

export type Plan = { readonly changes: readonly Change[] } | { readonly refusal: Error }

export function planEntry(tables: Tables, actions: readonly DecodedAction[], index: number): Plan {
  const services = servicesAfter(actions)
  const serviceOf = (id: string): Service | undefined =>
    services.has(id) ? services.get(id) : tables.get('service', id)
  const names = new Names(tables, actions)
  const changes: Change[] = []
  for (const action of actions) {
    const stored = tables.get(action.kind, action.object.id)
    if (!isExpected(action, stored)) return refuse(action, 'it has changed meanwhile')
    if (!names.isFree(action)) return refuse(action, 'its name was taken meanwhile')
    if (action.kind === 'task' && !restoreTask(tables, action, stored as Task | undefined, serviceOf)) {
      return refuse(action, 'its service has changed meanwhile')
    }
    changes.push(toChange(action, stored, index))
  }
  return { changes }
}

function isExpected({ type, object }: DecodedAction, stored: StoredObject | undefined): boolean {
  return type === 'create'
    ? stored === undefined
    : stored !== undefined && stored.meta?.version === (object.meta?.version ?? 0)
}

function restoreTask(
  tables: Tables,
  action: DecodedAction,
  stored: Task | undefined,
  serviceOf: (id: string) => Service | undefined,
): boolean {
  if (action.type === 'remove') return true
  const task = action.object as Task
  const origin = action.type === 'create' ? originInService(serviceOf(task.serviceId), task.specVersion) : stored
  if (!fill(task, action.shared, origin)) return false
  intern(task, { previous: stored, node: findNode(tables, task), serviceOf })
  return true
}

export function findNode(tables: Tables, { nodeId }: Task): Node | undefined {
  return nodeId === '' ? undefined : tables.get('node', nodeId)
}

function toChange({ type, kind, object }: DecodedAction, stored: StoredObject | undefined, index: number): Change {
  if (type === 'remove') return { kind, type, object: stored as StoredObject }
  const meta = object.meta as { version: number; specBase: number } | undefined
  if (meta !== undefined) meta.version = index
  // Clients can know the new object only from this entry on, so `requireSpecSeen` must refuse all earlier versions.
  // Tasks need no `specBase`, because their spec is never updated.
  if (meta !== undefined && type === 'create' && kind !== 'task') meta.specBase = index - 1
  return stored === undefined ? { kind, type, object } : { kind, type, object, previous: stored }
}

/** Returns the services that the entry writes, by id; undefined for a removed one. */
function servicesAfter(actions: readonly DecodedAction[]): ReadonlyMap<string, Service | undefined> {
  const services = new Map<string, Service | undefined>()
  for (const { kind, type, object } of actions) {
    if (kind === 'service') services.set(object.id, type === 'remove' ? undefined : (object as Service))
  }
  return services
}

/** Checks unique names against the state after the entry. */
class Names {
  readonly #tables: Tables
  readonly #rewritten = new Set<string>()
  readonly #claimed = new Map<string, string>()

  constructor(tables: Tables, actions: readonly DecodedAction[]) {
    this.#tables = tables
    for (const { kind, object } of actions) if (KINDS[kind].uniqueName) this.#rewritten.add(`${kind}/${object.id}`)
  }

  isFree({ type, kind, object }: DecodedAction): boolean {
    const { uniqueName, names } = KINDS[kind] as Kind<ObjectKind>
    const name = uniqueName && type !== 'remove' ? names(object)[0] : undefined
    if (name === undefined) return true
    const claim = `${kind}/${name}`
    if (this.#claimed.has(claim)) return false
    this.#claimed.set(claim, object.id)
    for (const id of this.#tables.idsWithKey({ kind, keysOf: names }, name))
      if (!this.#rewritten.has(`${kind}/${id}`)) return false
    return true
  }
}

function refuse({ kind, object }: DecodedAction, reason: string): { readonly refusal: Error } {
  const refusal = conflict('out-of-sequence', `update out of sequence: ${kind} ${object.id}: ${reason}`, {
    facts: { kind, id: object.id },
    retryable: true,
  })
  return { refusal }
}
