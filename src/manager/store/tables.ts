/** The committed objects and their indexes. Callers must check changes before they apply them. */
import type { Cluster, Service, Task, TaskState } from '../../../proto/gen/objects.ts'
import type { Change, ObjectKind, ObjectKinds, ReadView, TaskQuery } from './contract.ts'
import { IdIndex, IdSet } from './id-set.ts'
import { KINDS, KIND_ORDER, serviceReferences, type Kind, type StoredObject } from './kinds.ts'
import { matchesQuery, TaskIndexes } from './task-indexes.ts'

/** Holds an object. An update replaces only the object here, without a search in the map or the sorted list. */
interface Row<T> {
  object: T
}

class Table<T extends StoredObject> {
  readonly ids = new IdSet<Row<T>>()
  readonly #rows = new Map<string, Row<T>>()
  readonly #byName = new IdIndex()
  readonly #namesOf: (object: T) => readonly string[]

  constructor(namesOf: (object: T) => readonly string[]) {
    this.#namesOf = namesOf
  }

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
    const before = previous === undefined ? NO_NAMES : this.#namesOf(previous)
    const after = this.#namesOf(next)
    for (const name of before) if (!after.includes(name)) this.#byName.delete(name, next.id)
    for (const name of after) if (!before.includes(name)) this.#byName.add(name, next.id)
  }

  remove(previous: T): void {
    this.#rows.delete(previous.id)
    this.ids.delete(previous.id)
    for (const name of this.#namesOf(previous)) this.#byName.delete(name, previous.id)
  }

  idsNamed(name: string): Iterable<string> {
    return this.#byName.get(name) ?? []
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

const NO_NAMES: readonly string[] = []

export class Tables implements ReadView {
  index = 0
  /** Time of the latest change, by the clock of the leader that wrote it. */
  latestMs = 0
  readonly taskIndexes = new TaskIndexes()
  readonly #tables: Record<ObjectKind, Table<StoredObject>>
  readonly #references = new IdIndex()

  constructor() {
    const table = (kind: ObjectKind): Table<StoredObject> => new Table((KINDS[kind] as Kind<ObjectKind>).names)
    this.#tables = Object.fromEntries(KIND_ORDER.map((kind) => [kind, table(kind)])) as Record<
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
    if (change.kind === 'task') this.taskIndexes.put(previous as Task | undefined, next as Task | undefined)
    if (change.kind === 'service') this.#putReferences(previous as Service | undefined, next as Service | undefined)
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
    return this.taskIndexes.countIn(state)
  }

  byName<K extends Exclude<ObjectKind, 'task'>>(kind: K, name: string): readonly ObjectKinds[K][] {
    return [...this.#objects<ObjectKinds[K]>(kind, this.#tables[kind].idsNamed(name))]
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

  /** Returns ids that include all tasks of the query, and possibly others. */
  taskIds(query: TaskQuery): Iterable<string> {
    return this.taskIndexes.narrowest(query)?.ids ?? this.#tables.task.ids
  }

  servicesUsing(kind: 'network' | 'secret' | 'config', id: string): Iterable<Service> {
    return this.#objects<Service>('service', this.#references.get(`${kind}/${id}`) ?? [])
  }

  cluster(): Cluster | undefined {
    for (const cluster of this.list('cluster')) return cluster
    return undefined
  }

  *#objects<T>(kind: ObjectKind, ids: Iterable<string>): Generator<T, void> {
    const table = this.#tables[kind]
    for (const id of ids) yield table.get(id) as T
  }

  #putReferences(previous: Service | undefined, next: Service | undefined): void {
    if (previous?.spec === next?.spec) return
    const before = previous === undefined ? new Set<string>() : serviceReferences(previous)
    const after = next === undefined ? new Set<string>() : serviceReferences(next)
    const id = (next ?? previous)?.id ?? ''
    for (const key of before.difference(after)) this.#references.delete(key, id)
    for (const key of after.difference(before)) this.#references.add(key, id)
  }
}
