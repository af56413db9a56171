/**
 * A batch of transactions before it is proposed: the committed objects together with the batch's changes.
 *
 * An object that was changed in the batch has a provisional version: below zero and never used twice. So a caller that
 * read the committed object cannot overwrite a change that the batch made later.
 */
import type { Cluster, Meta, Service, Task, TaskState } from '../../../proto/gen/objects.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { isInFuture, readDate } from '../../shared/base/dates.ts'
import { alreadyExists, notFound } from '../../shared/base/errors.ts'
import type { ObjectKind, ObjectKinds, StoreIndex, TaskQuery, WriteView } from './contract.ts'
import { SERVICES_BY_REFERENCE } from './indexes.ts'
import { KINDS, KIND_ORDER, type Kind, type StoredObject } from './kinds.ts'
import { outOfSequence } from './spec-lock.ts'
import { matchesQuery, observedState } from './task-indexes.ts'
import type { Tables } from './tables.ts'

/** The combined change of one object by all transactions of the batch. */
export interface Pending {
  readonly kind: ObjectKind
  readonly id: string
  /** The committed object; undefined if the batch creates it. */
  readonly base: StoredObject | undefined
  /** The object after the batch; undefined if removed. */
  readonly object: StoredObject | undefined
  /** Its encoded bytes. Set at the latest when the transaction that changed it has ended. */
  encoded: ByteRange | undefined
}

interface Known {
  readonly before: Pending | undefined
  /** The committed object. */
  readonly base: StoredObject | undefined
  /** The object that the next transaction reads. */
  readonly stored: StoredObject | undefined
}

interface Undo {
  readonly kind: ObjectKind
  readonly id: string
  readonly before: Pending | undefined
}

export class Overlay implements WriteView {
  readonly #tables: Tables
  /** The time of all changes of the batch, which runs without a pause. */
  readonly #nowMs: number
  /** Their date, if the store's clock is ahead of it. */
  readonly #dateMs: number | undefined
  readonly #pending: Record<ObjectKind, Map<string, Pending>>
  /** Changes of the current transaction, oldest first. */
  #undo: Undo[] = []
  #version: number

  constructor(tables: Tables, clock: Clock, firstVersion: number) {
    this.#tables = tables
    this.#nowMs = clock.wallMs()
    const { latestMs } = readDate(clock)
    this.#dateMs = isInFuture(this.#nowMs, latestMs) ? Math.floor(latestMs) : undefined
    this.#version = firstVersion
    this.#pending = Object.fromEntries(KIND_ORDER.map((kind) => [kind, new Map()])) as unknown as Record<
      ObjectKind,
      Map<string, Pending>
    >
  }

  /** Lower than every provisional version used so far. */
  get nextVersion(): number {
    return this.#version
  }

  get index(): number {
    return this.#tables.index
  }

  get nowMs(): number {
    return this.#nowMs
  }

  // Transactions.

  /** Returns the objects that the current transaction has changed, each once. */
  touched(): readonly Pending[] {
    const [only] = this.#undo
    // Most transactions change one object, and need no set.
    if (only !== undefined && this.#undo.length === 1) {
      const pending = this.#pending[only.kind].get(only.id)
      return pending === undefined ? [] : [pending]
    }
    const touched = new Set<Pending>()
    for (const { kind, id } of this.#undo) {
      const pending = this.#pending[kind].get(id)
      if (pending !== undefined) touched.add(pending)
    }
    return [...touched]
  }

  /** Ends the current transaction and keeps its changes. */
  keep(): void {
    this.#undo = []
  }

  /** Ends the current transaction and reverts its changes. */
  revert(): void {
    for (const { kind, id, before } of this.#undo.reverse()) {
      if (before === undefined) this.#pending[kind].delete(id)
      else this.#pending[kind].set(id, before)
    }
    this.#undo = []
  }

  /**
   * Returns all changes of the batch. Kinds are in the order of a snapshot, and objects in the order in which they were
   * first changed.
   */
  pending(): readonly Pending[] {
    return KIND_ORDER.flatMap((kind) => (this.#pending[kind].size === 0 ? [] : [...this.#pending[kind].values()]))
  }

  // Writes.

  /** @throws already-exists `already-exists`, `name-conflict` if the id or name is in use */
  create<K extends ObjectKind>(kind: K, object: ObjectKinds[K]): void {
    const { before, base, stored } = this.#known(kind, object.id)
    if (stored !== undefined) {
      throw alreadyExists('already-exists', `${kind} ${object.id} already exists`, { facts: { kind, id: object.id } })
    }
    this.#claimName(kind, object)
    const now = this.#nowMs
    const next = this.#stamped(object, {
      version: 0,
      createdAtMs: now,
      updatedAtMs: now,
      createdDateMs: this.#dateMs,
      updatedDateMs: this.#dateMs,
      specBase: 0,
    })
    this.#set({ kind, id: object.id, base, object: next, encoded: undefined }, before)
  }

  /**
   * @throws not-found `not-found`
   * @throws conflict `out-of-sequence` for a stale version
   * @throws already-exists `name-conflict`
   */
  update<K extends ObjectKind>(kind: K, object: ObjectKinds[K]): void {
    const { before, base, stored } = this.#known(kind, object.id)
    if (stored === undefined) throw missing(kind, object.id)
    if (stored.meta?.version !== object.meta?.version) throw outOfSequence()
    this.#claimName(kind, object)
    const createdAtMs = stored.meta?.createdAtMs ?? 0
    const next = this.#stamped(object, {
      version: 0,
      createdAtMs,
      updatedAtMs: this.#nowMs,
      createdDateMs: stored.meta?.createdDateMs,
      updatedDateMs: this.#dateMs,
      specBase: specBaseOf(base, object),
    })
    // Uses the stored object's id, because comparing identical string objects is faster.
    this.#set({ kind, id: stored.id, base, object: next, encoded: undefined }, before)
  }

  /** @throws not-found `not-found` */
  remove(kind: ObjectKind, id: string): void {
    const { before, base, stored } = this.#known(kind, id)
    if (stored === undefined) throw missing(kind, id)
    this.#set({ kind, id, base, object: undefined, encoded: undefined }, before)
  }

  // Reads.

  get<K extends ObjectKind>(kind: K, id: string): ObjectKinds[K] | undefined {
    const pending = this.#pending[kind].get(id)
    return (pending === undefined ? this.#tables.get(kind, id) : pending.object) as ObjectKinds[K] | undefined
  }

  list<K extends ObjectKind>(kind: K): Iterable<ObjectKinds[K]> {
    return this.#merged(kind, this.#tables.table(kind).ids, () => true)
  }

  count(kind: ObjectKind): number {
    let count = this.#tables.count(kind)
    for (const { base, object } of this.#pending[kind].values()) {
      count += (object === undefined ? 0 : 1) - (base === undefined ? 0 : 1)
    }
    return count
  }

  countTasksIn(state: TaskState): number {
    const counts = (task: StoredObject | undefined): number =>
      task !== undefined && observedState(task as Task) === state ? 1 : 0
    let count = this.#tables.countTasksIn(state)
    for (const { base, object } of this.#pending.task.values()) count += counts(object) - counts(base)
    return count
  }

  byName<K extends Exclude<ObjectKind, 'task'>>(kind: K, name: string): readonly ObjectKinds[K][] {
    return this.byKey({ kind, keysOf: KINDS[kind].names }, name)
  }

  byKey<K extends ObjectKind>(index: StoreIndex<K>, key: string): readonly ObjectKinds[K][] {
    const pending = this.#pending[index.kind]
    // An object that the batch has not changed comes from the committed index, so it has the key.
    const hasKey = (object: ObjectKinds[K]): boolean => !pending.has(object.id) || index.keysOf(object).includes(key)
    return [...this.#merged(index.kind, this.#tables.idsWithKey(index, key), hasKey)]
  }

  byIdPrefix<K extends ObjectKind>(kind: K, prefix: string, limit: number): readonly ObjectKinds[K][] {
    const found: ObjectKinds[K][] = []
    for (const object of this.#merged(kind, this.#tables.table(kind).ids.startingWith(prefix), ({ id }) =>
      id.startsWith(prefix),
    )) {
      if (found.length >= limit) break
      found.push(object)
    }
    return found
  }

  tasks(query: TaskQuery): Iterable<Task> {
    return this.#merged('task', this.#tables.taskIds(query), (task) => matchesQuery(task, query))
  }

  servicesUsing(kind: 'network' | 'secret' | 'config', id: string): Iterable<Service> {
    return this.byKey(SERVICES_BY_REFERENCE, `${kind}/${id}`)
  }

  cluster(): Cluster | undefined {
    for (const cluster of this.list('cluster')) return cluster
    return undefined
  }

  /** Merges two sorted streams: committed ids, and matching objects of the batch. An id may be in both. */
  *#merged<K extends ObjectKind>(
    kind: K,
    committed: Iterable<string>,
    matches: (object: ObjectKinds[K]) => boolean,
  ): Generator<ObjectKinds[K], void> {
    const own = this.#ownIds(kind, matches)
    let next = 0
    for (const id of committed) {
      for (; next < own.length && (own[next] as string) <= id; next += 1) {
        if (own[next] === id) continue
        const object = this.#matching(kind, own[next] as string, matches)
        if (object !== undefined) yield object
      }
      const object = this.#matching(kind, id, matches)
      if (object !== undefined) yield object
    }
    for (; next < own.length; next += 1) {
      const object = this.#matching(kind, own[next] as string, matches)
      if (object !== undefined) yield object
    }
  }

  /** Returns the sorted ids of the matching objects that the batch has written. */
  #ownIds<K extends ObjectKind>(kind: K, matches: (object: ObjectKinds[K]) => boolean): readonly string[] {
    const pending = this.#pending[kind]
    if (pending.size === 0) return NO_IDS
    const ids: string[] = []
    for (const { id, object } of pending.values())
      if (object !== undefined && matches(object as ObjectKinds[K])) ids.push(id)
    return ids.length > 1 ? ids.sort() : ids
  }

  /** Reads the object again, because the caller may have changed it during the iteration. */
  #matching<K extends ObjectKind>(
    kind: K,
    id: string,
    matches: (object: ObjectKinds[K]) => boolean,
  ): ObjectKinds[K] | undefined {
    const object = this.get(kind, id)
    return object !== undefined && matches(object) ? object : undefined
  }

  #claimName(kind: ObjectKind, object: StoredObject): void {
    const { uniqueName, names, noun } = KINDS[kind] as Kind<ObjectKind>
    const name = uniqueName ? names(object)[0] : undefined
    if (name === undefined) return
    const holders = this.byName(kind as Exclude<ObjectKind, 'task'>, name)
    if (holders.some(({ id }) => id !== object.id)) throw nameTaken(noun, name)
  }

  /** Returns the current state of an object in the batch. */
  #known(kind: ObjectKind, id: string): Known {
    const before = this.#pending[kind].get(id)
    if (before !== undefined) return { before, base: before.base, stored: before.object }
    const base = this.#tables.get(kind, id)
    return { before, base, stored: base }
  }

  #set(next: Pending, before: Pending | undefined): void {
    const { kind, id, base, object } = next
    this.#undo.push({ kind, id, before })
    if (base === undefined && object === undefined) this.#pending[kind].delete(id)
    else this.#pending[kind].set(id, next)
  }

  #stamped(object: StoredObject, meta: Meta): StoredObject {
    this.#version -= 1
    return { ...object, meta: { ...meta, version: this.#version } }
  }
}

const NO_IDS: readonly string[] = []

/**
 * Returns `meta.specBase` for an update: the last committed version that had a different spec. The version at which the
 * new spec is written cannot be stored instead, because it is known only after the commit.
 */
function specBaseOf(committed: StoredObject | undefined, object: StoredObject): number {
  const specOf = (of: StoredObject | undefined): unknown => (of as { readonly spec?: unknown } | undefined)?.spec
  return (specOf(committed) === specOf(object) ? committed?.meta?.specBase : committed?.meta?.version) ?? 0
}

export function nameTaken(noun: string, name: string): Error {
  return alreadyExists('name-conflict', `name conflicts with an existing object: ${noun} ${name} already exists`, {
    facts: { kind: noun, name },
  })
}

function missing(kind: ObjectKind, id: string): Error {
  return notFound('not-found', `${kind} ${id} not found`, { facts: { kind, id } })
}

/** The position of an action's bytes in an `ActionWriter`. */
export interface ByteRange {
  readonly start: number
  readonly end: number
}
