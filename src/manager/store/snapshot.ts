/**
 * Reads the state at one index while later entries are applied.
 *
 * Creating a snapshot takes no time. From then on, before an unread object changes, its old version is recorded.
 * Objects are immutable, so this needs only a reference.
 */
import { StoreActionKind, type Service, type Task } from '../../../proto/gen/objects.ts'
import { failedPrecondition } from '../../shared/base/errors.ts'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { ActionWriter } from './codec.ts'
import type { Change, ObjectKind } from './contract.ts'
import { KIND_ORDER, type StoredObject } from './kinds.ts'
import { SNAPSHOT_CHUNK_BYTES, SNAPSHOT_CHUNK_OBJECTS } from './limits.ts'
import { originInService, strip } from './sharing.ts'
import type { Tables } from './tables.ts'

interface Slice {
  readonly actions: ActionWriter
  readonly ended: boolean
}

export class OpenSnapshot {
  readonly #tables: Tables
  readonly #clock: Clock
  readonly #onEnd: () => void
  /**
   * Old versions of objects that changed after the snapshot was created and were not read yet. Undefined if the object
   * did not exist.
   */
  readonly #before: Record<ObjectKind, Map<string, StoredObject | undefined>>
  /** Services at the time of the snapshot, because tasks share their specs. */
  readonly #services = new Map<string, Service>()
  /** Position of the reader. */
  #kindAt = 0
  #lastId = ''
  #superseded = false

  constructor(tables: Tables, clock: Clock, onEnd: () => void) {
    this.#tables = tables
    this.#clock = clock
    this.#onEnd = onEnd
    this.#before = Object.fromEntries(KIND_ORDER.map((kind) => [kind, new Map()])) as unknown as Record<
      ObjectKind,
      Map<string, StoredObject | undefined>
    >
  }

  /** Records the old version of a changed object. Called for each later change, before or after it is applied. */
  note(change: Change): void {
    const position = KIND_ORDER.indexOf(change.kind)
    if (position < this.#kindAt || (position === this.#kindAt && change.object.id <= this.#lastId)) return
    const before = this.#before[change.kind]
    if (before.has(change.object.id)) return
    before.set(change.object.id, change.type === 'remove' ? change.object : change.previous)
  }

  /** Makes the next chunk fail, because the reader was too slow. */
  supersede(): void {
    this.#superseded = true
  }

  /** @throws failed-precondition `snapshot-superseded` */
  async *chunks(): AsyncGenerator<Uint8Array, void> {
    try {
      for (; this.#kindAt < KIND_ORDER.length; this.#kindAt += 1, this.#lastId = '') {
        yield* this.#kindChunks(KIND_ORDER[this.#kindAt] as ObjectKind)
      }
    } finally {
      this.#onEnd()
    }
  }

  async *#kindChunks(kind: ObjectKind): AsyncGenerator<Uint8Array, void> {
    for (;;) {
      if (this.#superseded) throw superseded()
      const { actions, ended } = this.#nextActions(kind)
      if (actions.length > 0) yield actions.transaction(this.#tables.cluster())
      if (ended) return
      // Timers and sockets are handled between two chunks.
      await sleep(this.#clock, 0)
    }
  }

  /**
   * Encodes the next objects of a kind, ordered by id. At the end follow the objects that were removed during reading.
   */
  #nextActions(kind: ObjectKind): Slice {
    const before = this.#before[kind]
    const ids = this.#tables.table(kind).ids.after(this.#lastId, SNAPSHOT_CHUNK_OBJECTS)
    const actions = new ActionWriter()
    for (const id of ids) {
      const object = before.has(id) ? before.get(id) : this.#tables.get(kind, id)
      before.delete(id)
      this.#lastId = id
      if (object === undefined) continue
      this.#write(actions, kind, object)
      if (actions.length >= SNAPSHOT_CHUNK_BYTES) return { actions, ended: false }
    }
    if (ids.length === SNAPSHOT_CHUNK_OBJECTS) return { actions, ended: false }
    return this.#removedActions(kind, actions)
  }

  #removedActions(kind: ObjectKind, actions: ActionWriter): Slice {
    // From here on, new objects of this kind are not part of the snapshot.
    this.#lastId = LAST
    for (const [id, object] of this.#before[kind]) {
      this.#before[kind].delete(id)
      if (object === undefined) continue
      this.#write(actions, kind, object)
      if (actions.length >= SNAPSHOT_CHUNK_BYTES) return { actions, ended: false }
    }
    return { actions, ended: true }
  }

  #write(actions: ActionWriter, kind: ObjectKind, object: StoredObject): void {
    if (kind === 'service') this.#services.set(object.id, object as Service)
    if (kind !== 'task') {
      actions.write(StoreActionKind.CREATE, kind, object, 0)
      return
    }
    const task = { ...(object as Task) }
    const shared = strip(task, originInService(this.#services.get(task.serviceId), task.specVersion))
    actions.write(StoreActionKind.CREATE, kind, task, shared)
  }
}

/** Greater than every id. */
const LAST = '\u{10FFFF}'

function superseded(): Error {
  return failedPrecondition('snapshot-superseded', 'the snapshot was cancelled in favour of newer ones', {
    retryable: true,
  })
}
