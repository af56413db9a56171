/** Loads the state from a snapshot and computes the differences from the previous state. */
import type { Service, Task } from '../../../proto/gen/objects.ts'
import { dataLoss } from '../../shared/base/errors.ts'
import type { Faults } from '../../shared/base/faults.ts'
import { findNode } from './apply.ts'
import { decodeTransaction, type DecodedAction } from './codec.ts'
import type { Change, ObjectKind } from './contract.ts'
import { unframed } from './frames.ts'
import { KIND_ORDER } from './kinds.ts'
import { fill, intern, originInService } from './sharing.ts'
import { Tables } from './tables.ts'

/** @throws data-loss `snapshot-corrupt`; failed-precondition `store-entry-unknown`. */
export async function loadSnapshot(index: number, chunks: AsyncIterable<Uint8Array>, faults: Faults): Promise<Tables> {
  const tables = new Tables(faults)
  for await (const chunk of chunks) for (const action of decodeTransaction(chunk)) load(tables, action)
  tables.index = index
  return tables
}

function load(tables: Tables, { type, kind, object, shared }: DecodedAction): void {
  if (type !== 'create' || tables.get(kind, object.id) !== undefined) throw corrupt(kind, object.id)
  if (kind === 'task') {
    const task = object as Task
    const service: Service | undefined = tables.get('service', task.serviceId)
    if (!fill(task, shared, originInService(service, task.specVersion))) throw corrupt(kind, object.id)
    intern(task, { previous: undefined, node: findNode(tables, task), serviceOf: () => service })
  }
  tables.apply({ kind, type, object })
}

/**
 * Yields the objects in a snapshot from `Store.snapshot`. Objects come after those that they refer to. Parts that tasks
 * share with their service may be missing.
 */
export async function* objectsIn(
  chunks: AsyncIterable<Uint8Array>,
): AsyncGenerator<Pick<DecodedAction, 'kind' | 'object'>, void> {
  for await (const chunk of unframed(chunks))
    for (const { kind, object } of decodeTransaction(chunk)) yield { kind, object }
}

/** Yields the changes between two states. Removals come first, so that names and slots are free. */
export function* difference(from: Tables, to: Tables): Generator<Change, void> {
  for (const kind of KIND_ORDER) {
    for (const object of from.list(kind))
      if (to.get(kind, object.id) === undefined) yield { kind, type: 'remove', object }
  }
  for (const kind of KIND_ORDER) {
    for (const object of to.list(kind)) {
      const previous = from.get(kind, object.id)
      if (previous === undefined) yield { kind, type: 'create', object }
      else if (previous.meta?.version !== object.meta?.version) yield { kind, type: 'update', object, previous }
    }
  }
}

function corrupt(kind: ObjectKind, id: string): Error {
  return dataLoss('snapshot-corrupt', `the snapshot is not consistent at ${kind} ${id}`, { facts: { kind, id } })
}
