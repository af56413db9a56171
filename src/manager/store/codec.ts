/** Encodes changes as bytes. Each Raft entry and each chunk of a snapshot is one `StoreTransaction`. */
import protobuf from 'protobufjs/minimal.js'
import {
  StoreAction,
  StoreActionKind,
  StoreTransaction,
  type Cluster,
  type Service,
  type Task,
} from '../../../proto/gen/objects.ts'
import { failedPrecondition, invalidArgument } from '../../shared/base/errors.ts'
import { FEATURE_LEVEL, OLDEST_LEVEL } from '../../shared/base/feature-level.ts'
import type { ObjectKind } from './contract.ts'
import type { StoredObject } from './kinds.ts'
import { KNOWN_SHARED_BITS, originInService, strip } from './sharing.ts'
import type { ByteRange, Pending } from './transaction.ts'

const FEATURE_LEVEL_TAG = (1 << 3) | 0
const ACTIONS_TAG = (2 << 3) | 2

/** Notes a number that the decoder would refuse. A committed entry with one would stop every manager at every start. */
class RangeCheckingWriter extends protobuf.BufferWriter {
  hasUnsafeNumber = false

  override int64(value: number): protobuf.Writer {
    if (Math.abs(value) > Number.MAX_SAFE_INTEGER && Number.isFinite(value)) this.hasUnsafeNumber = true
    return super.int64(value)
  }
}

/**
 * Encodes actions one after another in a single buffer. For a million small objects, separate buffers would take longer
 * than the encoding.
 */
export class ActionWriter {
  readonly #writer: protobuf.Writer & { hasUnsafeNumber: boolean } = new RangeCheckingWriter()

  /** Number of bytes written so far. */
  get length(): number {
    return this.#writer.pos
  }

  /** @throws invalid-argument `number-out-of-range` */
  write(action: StoreActionKind, kind: ObjectKind, object: StoredObject, shared: number): ByteRange {
    return this.#write({ kind: action, target: { $case: kind, value: object }, shared } as StoreAction)
  }

  /**
   * Encodes a pending change. Returns undefined for an object that the batch both created and removed.
   * @throws invalid-argument `number-out-of-range`
   */
  writePending(
    { kind, id, base, object }: Pending,
    serviceOf: (id: string) => Service | undefined,
  ): ByteRange | undefined {
    const version = base?.meta?.version ?? 0
    if (object === undefined) return base === undefined ? undefined : this.#writeRemoval(kind, id, version)
    const { createdAtMs = 0, updatedAtMs = 0, specBase = 0, createdDateMs, updatedDateMs } = object.meta ?? {}
    const meta = { version, createdAtMs, updatedAtMs, specBase, createdDateMs, updatedDateMs }
    const written = { ...object, meta } as StoredObject
    const action = base === undefined ? StoreActionKind.CREATE : StoreActionKind.UPDATE
    if (kind !== 'task') return this.write(action, kind, written, 0)
    const task = written as Task
    const origin = base === undefined ? originInService(serviceOf(task.serviceId), task.specVersion) : (base as Task)
    return this.write(action, kind, task, strip(task, origin))
  }

  /**
   * Returns a `StoreTransaction` with the given actions, or with all.
   *
   * @param cluster as it is after the transaction; undefined only for the first transaction of a cluster
   */
  transaction(
    cluster: Cluster | undefined,
    actions: readonly ByteRange[] = [{ start: 0, end: this.length }],
  ): Uint8Array {
    const writer = protobuf.Writer.create()
    // A manager that is too old must stop at this entry, because it would drop fields of it.
    writer.uint32(FEATURE_LEVEL_TAG).int64(Math.max(OLDEST_LEVEL, cluster?.featureLevel ?? FEATURE_LEVEL))
    const written = this.#writer.finish(true)
    // Adjacent actions are copied in one step.
    let from = 0
    let to = 0
    for (const { start, end } of actions) {
      if (start !== to) {
        writer.raw(written.subarray(from, to))
        from = start
      }
      to = end
    }
    return writer.raw(written.subarray(from, to)).finish()
  }

  #writeRemoval(kind: ObjectKind, id: string, version: number): ByteRange {
    const target = { $case: kind, value: { id, meta: { version } } }
    return this.#write(StoreAction.fromPartial({ kind: StoreActionKind.REMOVE, target }))
  }

  #write(action: StoreAction): ByteRange {
    const start = this.#writer.pos
    StoreAction.encode(action, this.#writer.uint32(ACTIONS_TAG).fork()).ldelim()
    // Throw only now: the other transactions of the batch need a writer without unfinished messages.
    if (this.#writer.hasUnsafeNumber) {
      this.#writer.hasUnsafeNumber = false
      throw invalidArgument(
        'number-out-of-range',
        `cannot store the ${action.target?.$case ?? 'object'}: it has a number beyond 53 bits`,
      )
    }
    return { start, end: this.#writer.pos }
  }
}

export interface DecodedAction {
  readonly type: 'create' | 'update' | 'remove'
  readonly kind: ObjectKind
  readonly object: StoredObject
  readonly shared: number
}

/**
 * @throws failed-precondition `store-entry-unknown` for an entry of a later version. The manager must then stop,
 * because skipping the entry would make its state differ.
 */
export function decodeTransaction(data: Uint8Array): readonly DecodedAction[] {
  const { featureLevel, actions } = StoreTransaction.decode(toBuffer(data))
  if (featureLevel > FEATURE_LEVEL) throw unknownEntry(`feature level ${String(featureLevel)}`)
  return actions.map(decodeAction)
}

/**
 * Returns a Buffer over the same bytes. protobufjs decodes text from a Buffer as flat strings. From other arrays it
 * concatenates pieces of eight characters. That takes more than twice the time, and two thirds more memory while the
 * object exists.
 */
function toBuffer(data: Uint8Array): Buffer {
  return Buffer.from(data.buffer, data.byteOffset, data.length)
}

function decodeAction({ kind, target, shared }: StoreAction): DecodedAction {
  const type = TYPES[kind]
  if (type === undefined) throw unknownEntry(`action ${String(kind)}`)
  if (target === undefined) throw unknownEntry('kind of object')
  if ((shared & ~KNOWN_SHARED_BITS) !== 0) throw unknownEntry(`shared parts ${String(shared)}`)
  return { type, kind: target.$case, object: target.value, shared }
}

const TYPES: Readonly<Partial<Record<number, DecodedAction['type']>>> = {
  [StoreActionKind.CREATE]: 'create',
  [StoreActionKind.UPDATE]: 'update',
  [StoreActionKind.REMOVE]: 'remove',
}

function unknownEntry(what: string): Error {
  return failedPrecondition(
    'store-entry-unknown',
    `the swarm's log was written by a later version of Essaim (${what}): a manager cannot be downgraded to this one`,
    {
      facts: { what, supported: FEATURE_LEVEL },
      hint: 'Install the version that the other managers run.',
    },
  )
}
