/** The committed objects and their indexes. Callers must check changes before they apply them. */
import assert from 'node:assert/strict'
import type { Cluster, Service, Task, TaskState } from '../../../proto/gen/objects.ts'
import type { Faults } from '../../shared/base/faults.ts'
import type { Change, ObjectKind, ObjectKinds, ReadView, StoreIndex, TaskQuery } from './contract.ts'
import { IdIndex, IdSet } from './id-set.ts'
import { INDEXES_PART, SERVICES_BY_REFERENCE } from './indexes.ts'
import { KINDS, KIND_ORDER, type StoredObject } from './kinds.ts'
import { matchesQuery, observedState, TaskIndexes } from './task-indexes.ts'

/** Holds an object. An update replaces only the object here, without a search in the map or the sorted list. */
interface Row<T> {
  object: T
}

type KeysOf<T> = (object: T) => readonly string[]

/** For one kind. More would mean that some code defines a new index for each lookup. */
const MAX_INDEXES = 100

class Table<T extends StoredObject> {
  readonly ids = new IdSet<Row<T>>()
  readonly #rows = new Map<string, Row<T>>()
  readonly #indexes = new Map<KeysOf<T>, IdIndex>()

  get size(): number {
    return this.#rows.size
  }

  get(id: string): T | undefined {
    return this.#rows.get(id)?.object
  }

  /** Yields the objects, ordered by id. The table must not change during the iteration. */
  *objects(): Generator<T, void> {
    for (const { object } of this.ids.values()) yield object
  }

  put(previous: T | undefined, next: T): void {
    this.#place(next)
    this.#reindex(next.id, previous, next)
  }

  remove(previous: T): void {
    this.#rows.delete(previous.id)
    this.ids.delete(previous.id)
    this.#reindex(previous.id, previous, undefined)
  }

  /** Returns the sorted ids of the objects with this key. The first call with `keysOf` builds its index. */
  idsWithKey(keysOf: KeysOf<T>, key: string): Iterable<string> {
    return (this.#indexes.get(keysOf) ?? this.#buildIndex(keysOf)).get(key) ?? []
  }

  #buildIndex(keysOf: KeysOf<T>): IdIndex {
    assert(this.#indexes.size < MAX_INDEXES, 'an index must be defined only once')
    const index = new IdIndex()
    for (const object of this.objects()) for (const key of new Set(keysOf(object))) index.add(key, object.id)
    this.#indexes.set(keysOf, index)
    return index
  }

  #reindex(id: string, previous: T | undefined, next: T | undefined): void {
    for (const [keysOf, index] of this.#indexes) {
      // eslint-disable-next-line essaim/no-discarded-errors -- the next lookup builds the index again, and gets the error
      try {
        const before = new Set(previous && keysOf(previous))
        const after = new Set(next && keysOf(next))
        for (const key of before) if (!after.has(key)) index.delete(key, id)
        for (const key of after) if (!before.has(key)) index.add(key, id)
      } catch {
        // A leader of another version may not have tried this index. Raft's apply must not fail because of that.
        this.#indexes.delete(keysOf)
      }
    }
  }

  #place(object: T): void {
    const known = this.#rows.get(object.id)
    if (known !== undefined) {
      known.object = object
      return
    }
    const row = { object }
    this.#rows.set(object.id, row)
    this.ids.add(object.id, row)
  }
}

export class Tables implements ReadView {
  index = 0
  /** Time of the latest change, by the clock of the leader that wrote it. */
  latestMs = 0
  readonly #taskIndexes = new TaskIndexes()
  /**
   * The tasks for which `TaskIndexes` has thrown. It may lack them, or keep them after their removal. So their ids stay
   * here until the tables are loaded again.
   */
  readonly #unindexedIds = new Set<string>()
  readonly #faults: Faults | undefined
  readonly #tables: Record<ObjectKind, Table<StoredObject>>

  constructor(faults?: Faults) {
    this.#faults = faults
    this.#tables = Object.fromEntries(KIND_ORDER.map((kind) => [kind, new Table()])) as Record<
      ObjectKind,
      Table<StoredObject>
    >
  }

  table(kind: ObjectKind): Table<StoredObject> {
    return this.#tables[kind]
  }

  apply(change: Change): void {
    const table = this.#tables[change.kind]
    const previous = change.type === 'remove' ? change.object : change.previous
    const next = change.type === 'remove' ? undefined : change.object
    this.latestMs = Math.max(this.latestMs, next?.meta?.updatedAtMs ?? 0)
    if (next === undefined) table.remove(change.object)
    else table.put(previous, next)
    if (change.kind === 'task')
      this.#indexTask(change.object.id, previous as Task | undefined, next as Task | undefined)
  }

  /** An error here would fail Raft's apply, on every manager and at every start. */
  #indexTask(id: string, previous: Task | undefined, next: Task | undefined): void {
    if (this.#unindexedIds.has(id)) return
    try {
      this.#taskIndexes.put(previous, next)
    } catch (error) {
      this.#unindexedIds.add(id)
      this.#faults?.note({ part: INDEXES_PART, object: { type: 'task', id } }, error)
    }
  }

  get<K extends ObjectKind>(kind: K, id: string): ObjectKinds[K] | undefined {
    return this.#tables[kind].get(id) as ObjectKinds[K] | undefined
  }

  list<K extends ObjectKind>(kind: K): Iterable<ObjectKinds[K]> {
    return this.#tables[kind].objects() as Iterable<ObjectKinds[K]>
  }

  count(kind: ObjectKind): number {
    return this.#tables[kind].size
  }

  countTasksIn(state: TaskState): number {
    if (this.#unindexedIds.size === 0) return this.#taskIndexes.countIn(state)
    return [...this.list('task')].filter((task) => observedState(task) === state).length
  }

  byName<K extends Exclude<ObjectKind, 'task'>>(kind: K, name: string): readonly ObjectKinds[K][] {
    return this.byKey({ kind, keysOf: KINDS[kind].names }, name)
  }

  byKey<K extends ObjectKind>(index: StoreIndex<K>, key: string): readonly ObjectKinds[K][] {
    return [...this.#objects<ObjectKinds[K]>(index.kind, this.idsWithKey(index, key))]
  }

  idsWithKey<K extends ObjectKind>({ kind, keysOf }: StoreIndex<K>, key: string): Iterable<string> {
    return this.#tables[kind].idsWithKey(keysOf as KeysOf<StoredObject>, key)
  }

  byIdPrefix<K extends ObjectKind>(kind: K, prefix: string, limit: number): readonly ObjectKinds[K][] {
    const found: ObjectKinds[K][] = []
    for (const id of this.#tables[kind].ids.startingWith(prefix)) {
      if (found.length >= limit) break
      found.push(this.get(kind, id) as ObjectKinds[K])
    }
    return found
  }

  *tasks(query: TaskQuery): Generator<Task, void> {
    for (const task of this.#objects<Task>('task', this.taskIds(query))) if (matchesQuery(task, query)) yield task
  }

  /** Returns sorted ids that include all tasks of the query, and possibly others. */
  taskIds(query: TaskQuery): Iterable<string> {
    const ids = this.#taskIndexes.narrowest(query)?.ids
    if (ids === undefined) return this.#tables.task.ids
    if (this.#unindexedIds.size === 0) return ids
    return [...this.#unindexedIds.union(new Set(ids))].filter((id) => this.get('task', id) !== undefined).sort()
  }

  servicesUsing(kind: 'network' | 'secret' | 'config', id: string): Iterable<Service> {
    return this.byKey(SERVICES_BY_REFERENCE, `${kind}/${id}`)
  }

  cluster(): Cluster | undefined {
    for (const cluster of this.list('cluster')) return cluster
    return undefined
  }

  *#objects<T>(kind: ObjectKind, ids: Iterable<string>): Generator<T, void> {
    const table = this.#tables[kind]
    for (const id of ids) yield table.get(id) as T
  }
}
