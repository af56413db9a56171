/** The store: runs transactions, proposes entries, applies committed entries and serves reads. */
import { sleep, type Clock, type DateRange, type Timer } from '../../shared/base/clock.ts'
import { readDate } from '../../shared/base/dates.ts'
import { canceled, internalError, resourceExhausted } from '../../shared/base/errors.ts'
import { Faults } from '../../shared/base/faults.ts'
import { silentLogger } from '../../shared/base/logger.ts'
import { planEntry } from './apply.ts'
import { ActionWriter, decodeTransaction } from './codec.ts'
import { Commits } from './commits.ts'
import type {
  AttemptedWrite,
  Change,
  NotPromise,
  Proposer,
  ReadView,
  Store,
  TransactionFailure,
  Watch,
  WatchOptions,
  WriteView,
} from './contract.ts'
import { framed, unframed } from './frames.ts'
import { INDEXES_PART, tryIndexes } from './indexes.ts'
import { KINDS, toFaultObject } from './kinds.ts'
import {
  MAX_BUSY_MS,
  MAX_KEPT_REFUSALS,
  MAX_OPEN_SNAPSHOTS,
  MAX_TRANSACTION_BYTES,
  MAX_TRANSACTION_CHANGES,
  MAX_WAITING_TRANSACTIONS,
  DEFAULT_TRANSACTION,
  type TransactionLimits,
} from './limits.ts'
import { difference, loadSnapshot } from './restore.ts'
import { OpenSnapshot } from './snapshot.ts'
import { Tables } from './tables.ts'
import { Overlay, type ByteRange, type Pending } from './transaction.ts'

export interface StoreComponents {
  readonly proposer: Proposer
  readonly clock: Clock
  /** Default: a record that is not logged. */
  readonly faults?: Faults
}

/** A transaction waiting to run. */
interface Waiting {
  write(view: WriteView, isFull: () => boolean): unknown
  readonly signal: AbortSignal | undefined
  readonly limits: TransactionLimits
  resolve(result: unknown): void
  /** The transaction itself has failed. */
  fail(error: unknown): void
  /** It was cancelled, or its entry has failed. */
  reject(error: unknown): void
}

interface Ran {
  readonly waiting: Waiting
  readonly result: unknown
}

export function createStore({ proposer, clock, faults }: StoreComponents): Store {
  return new MemoryStore(proposer, clock, faults ?? new Faults({ clock, logger: silentLogger }))
}

class MemoryStore implements Store {
  readonly clock: Clock
  readonly faults: Faults
  readonly #proposer: Proposer
  readonly #commits: Commits
  readonly #snapshots = new Set<OpenSnapshot>()
  /** Why an entry was refused, by index, for the caller that proposed it. */
  readonly #refusals = new Map<number, Error>()
  #tables: Tables
  #queue: Waiting[] = []
  #pumping = false
  #provisionalVersion = 0
  /** Start of a series of transactions without a pause for timers and sockets; undefined after a pause. */
  #busySinceMs: number | undefined

  constructor(proposer: Proposer, clock: Clock, faults: Faults) {
    this.#proposer = proposer
    this.faults = faults
    this.#tables = new Tables(faults)
    this.#commits = new Commits(faults)
    this.clock = new RecordClock(clock, () => this.#tables.latestMs)
  }

  view<T>(read: (view: ReadView) => T): T {
    return read(this.#tables)
  }

  update<T>(write: (view: WriteView) => NotPromise<T>, signal?: AbortSignal, limits = DEFAULT_TRANSACTION): Promise<T> {
    return new Promise<T>((resolve, reject) =>
      this.#enqueue({ write, signal, limits, resolve: (result) => resolve(result as T), fail: reject, reject }),
    )
  }

  attempt(write: AttemptedWrite, signal?: AbortSignal): Promise<TransactionFailure | undefined> {
    return new Promise((resolve, reject) => {
      const fail = (error: unknown): void => resolve({ error })
      this.#enqueue({ write, signal, limits: DEFAULT_TRANSACTION, resolve: () => resolve(undefined), fail, reject })
    })
  }

  #enqueue(waiting: Waiting): void {
    if (this.#queue.length >= MAX_WAITING_TRANSACTIONS) {
      waiting.reject(resourceExhausted('store-busy', 'too many changes wait to be written', { retryable: true }))
      return
    }
    this.#queue.push(waiting)
    if (this.#pumping) return
    this.#pumping = true
    // Never runs inside the caller, which may itself be in a transaction or a commit listener.
    queueMicrotask(() => void this.#pump())
  }

  draft<T>(write: (view: WriteView) => NotPromise<T>): T {
    return write(new Overlay(this.#tables, this.clock, 0))
  }

  watch<T>(read: (view: ReadView) => T, options: WatchOptions = {}): { readonly initial: T; readonly watch: Watch } {
    const initial = read(this.#tables)
    return { initial, watch: this.#commits.watch(options) }
  }

  onCommit(listener: Parameters<Store['onCommit']>[0]): () => void {
    return this.#commits.onCommit(listener)
  }

  async waitForIndex(index: number, signal?: AbortSignal): Promise<void> {
    if (this.#tables.index < index) await this.#commits.waitFor(index, signal)
  }

  apply(index: number, data: Uint8Array): void {
    if (index <= this.#tables.index)
      throw new Error(`entry ${String(index)} applied after ${String(this.#tables.index)}`)
    const plan = data.length === 0 ? { changes: [] } : planEntry(this.#tables, decodeTransaction(data), index)
    this.#tables.index = index
    if ('refusal' in plan) {
      this.#keepRefusal(index, plan.refusal)
      this.#commits.publish(index, [])
      return
    }
    for (const change of plan.changes) {
      for (const snapshot of this.#snapshots) snapshot.note(change)
      this.#tables.apply(change)
    }
    this.#commits.publish(index, plan.changes)
  }

  snapshot(): { readonly index: number; readonly chunks: AsyncIterable<Uint8Array> } {
    const snapshot: OpenSnapshot = new OpenSnapshot(this.#tables, this.clock, () => this.#snapshots.delete(snapshot))
    if (this.#snapshots.size >= MAX_OPEN_SNAPSHOTS) this.#cancelOldestSnapshot()
    this.#snapshots.add(snapshot)
    return { index: this.#tables.index, chunks: framed(snapshot.chunks()) }
  }

  async restore(index: number, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const next = await loadSnapshot(index, unframed(chunks), this.faults)
    const changes: readonly Change[] = this.#commits.hasSubscribers ? [...difference(this.#tables, next)] : []
    for (const snapshot of this.#snapshots) snapshot.supersede()
    this.#snapshots.clear()
    this.#tables = next
    this.#commits.publish(index, changes)
  }

  /**
   * Proposes one entry at a time, and waiting transactions share the next one. So no transaction depends on an entry
   * that may still be refused.
   */
  async #pump(): Promise<void> {
    while (this.#queue.length > 0) {
      const batch = new Batch(new Overlay(this.#tables, this.clock, this.#provisionalVersion), this.faults)
      while (this.#queue.length > 0 && !batch.isFull) batch.run(this.#queue.shift() as Waiting)
      this.#provisionalVersion = batch.nextVersion
      await this.#settle(batch)
    }
    this.#pumping = false
  }

  async #settle(batch: Batch): Promise<void> {
    try {
      const data = batch.encode()
      await (data === undefined ? this.#maybePause() : this.#propose(data))
      for (const { waiting, result } of batch.ran) waiting.resolve(result)
      for (const { waiting, refusal } of batch.refused) waiting.fail(refusal)
    } catch (error) {
      for (const { waiting } of [...batch.ran, ...batch.refused]) waiting.reject(error)
    }
  }

  /** Pauses regularly after transactions without changes. Promises alone never let timers and sockets run. */
  async #maybePause(): Promise<void> {
    const nowMs = this.clock.monotonicMs()
    if (this.#busySinceMs === undefined) {
      this.#busySinceMs = nowMs
      this.clock.after(0, () => (this.#busySinceMs = undefined))
    } else if (nowMs - this.#busySinceMs >= MAX_BUSY_MS) await sleep(this.clock, 0)
  }

  async #propose(data: Uint8Array): Promise<void> {
    const { index } = await this.#proposer.propose(data)
    await this.waitForIndex(index)
    const refusal = this.#refusals.get(index)
    if (refusal !== undefined) throw refusal
  }

  #keepRefusal(index: number, refusal: Error): void {
    this.#refusals.set(index, refusal)
    if (this.#refusals.size <= MAX_KEPT_REFUSALS) return
    for (const oldest of this.#refusals.keys()) {
      this.#refusals.delete(oldest)
      return
    }
  }

  #cancelOldestSnapshot(): void {
    for (const oldest of this.#snapshots) {
      oldest.supersede()
      this.#snapshots.delete(oldest)
      return
    }
  }
}

/** Transactions that share an entry. */
class Batch {
  readonly ran: Ran[] = []
  /**
   * Transactions that have thrown after seeing changes of this entry. Their refusals hold only if it is committed, and
   * the caller's next read must show their reason.
   */
  readonly refused: { readonly waiting: Waiting; readonly refusal: unknown }[] = []
  readonly #overlay: Overlay
  readonly #faults: Faults
  readonly #actions = new ActionWriter()
  /** An object that two transactions change counts twice. */
  #changes = 0
  #bytes = 0

  constructor(overlay: Overlay, faults: Faults) {
    this.#overlay = overlay
    this.#faults = faults
  }

  get nextVersion(): number {
    return this.#overlay.nextVersion
  }

  /** An entry exceeds these limits by at most one transaction. */
  get isFull(): boolean {
    return this.#changes >= MAX_TRANSACTION_CHANGES || this.#bytes >= MAX_TRANSACTION_BYTES
  }

  run(waiting: Waiting): void {
    if (waiting.signal?.aborted === true) {
      waiting.reject(waiting.signal.reason ?? canceled('canceled', 'the transaction was cancelled before it ran'))
      return
    }
    try {
      const result = waiting.write(this.#overlay, () => this.#encodeChanges() >= waiting.limits.bytes / 2)
      if (result instanceof Promise) throw new TypeError('a store transaction returned a promise')
      this.#admit(waiting.limits)
      this.#overlay.keep()
      this.ran.push({ waiting, result })
    } catch (error) {
      this.#overlay.revert()
      if (this.#changes === 0) waiting.fail(error)
      else this.refused.push({ waiting, refusal: error })
    }
  }

  /** Returns the encoded entry, or undefined if nothing changed. */
  encode(): Uint8Array | undefined {
    const written = this.#overlay.pending()
    const changesServices = written.some(({ kind }) => kind === 'service')
    const actions: ByteRange[] = []
    for (const pending of written) {
      // Encoded again, because a later transaction may have changed the service that shares its spec with the task.
      const stale = pending.kind === 'task' && changesServices
      const action = stale ? this.#encodeOne(pending) : pending.encoded
      if (action !== undefined) actions.push(action)
    }
    return actions.length === 0 ? undefined : this.#actions.transaction(this.#overlay.cluster(), actions)
  }

  /** Checks the changes of the current transaction, and adds them to the entry. */
  #admit(limits: TransactionLimits): void {
    const changed = this.#overlay.touched()
    if (changed.length > limits.changes) throw tooLarge('changes', changed.length, limits.changes)
    const bytes = this.#encodeChanges(changed)
    if (bytes > limits.bytes) throw tooLarge('bytes', bytes, limits.bytes)
    for (const pending of changed) this.#requireIndexable(pending)
    this.#changes += changed.length
    this.#bytes += bytes
  }

  /** Encodes the changes of the current transaction that are not encoded yet. Returns the bytes of all. */
  #encodeChanges(changed = this.#overlay.touched()): number {
    let bytes = 0
    for (const pending of changed) {
      pending.encoded ??= this.#encodeOne(pending)
      if (pending.encoded !== undefined) bytes += pending.encoded.end - pending.encoded.start
    }
    return bytes
  }

  /** @throws internal `index-failed` */
  #requireIndexable({ kind, id, object, base }: Pending): void {
    try {
      if (object !== undefined) tryIndexes(kind, object, base)
    } catch (cause) {
      this.#faults.note({ part: INDEXES_PART, object: toFaultObject(kind, id) }, cause)
      const message = `cannot store the ${KINDS[kind].noun}, because of a bug in Essaim: see "essaim status"`
      // With its cause, the caller would report the same bug again.
      throw internalError('index-failed', message, { facts: { kind, id } })
    }
  }

  #encodeOne(pending: Pending): ByteRange | undefined {
    return this.#actions.writePending(pending, (id) => this.#overlay.get('service', id))
  }
}

function tooLarge(unit: string, actual: number, limit: number): Error {
  return resourceExhausted(
    'transaction-too-large',
    `the transaction has ${String(actual)} ${unit}, more than ${String(limit)}`,
    {
      facts: { unit, actual, limit },
      retryable: false,
    },
  )
}

/** Speed of `RecordClock` while it is ahead of the machine's clock. Delays become only slightly longer. */
const SLOWED = 0.9
/** With a larger lead, it runs at full speed. Catching up would lengthen all delays for days or years. */
const MAX_SLOWED_LEAD_MS = 2 * 3_600_000

/**
 * A clock that never moves backwards. Deadlines in the store are wall-clock times. If the clock were set back by an
 * hour, a restart would be delayed by an hour. The same would happen with a new leader whose clock is behind the
 * previous leader's.
 *
 * This clock follows the machine's clock and is never behind the latest time in the store. After a leader's clock was
 * years ahead, this one stays ahead. So its times only order events and measure delays. `readDate` returns the date.
 */
export class RecordClock implements Clock {
  readonly #system: Clock
  readonly #latestMs: () => number
  #readAtMs: number
  #nowMs = 0

  /** @param latestMs returns the latest time in the store */
  constructor(system: Clock, latestMs: () => number) {
    this.#system = system
    this.#latestMs = latestMs
    this.#readAtMs = system.monotonicMs()
  }

  wallMs(): number {
    const monotonicMs = this.#system.monotonicMs()
    const passedMs = monotonicMs - this.#readAtMs
    this.#readAtMs = monotonicMs
    const machineMs = this.#system.wallMs()
    const speed = this.#nowMs + passedMs - machineMs > MAX_SLOWED_LEAD_MS ? 1 : SLOWED
    this.#nowMs = Math.max(machineMs, this.#nowMs + speed * passedMs, this.#latestMs())
    return Math.floor(this.#nowMs)
  }

  dateRange(): DateRange {
    return readDate(this.#system)
  }

  monotonicMs(): number {
    return this.#system.monotonicMs()
  }

  after(delayMs: number, action: () => void): Timer {
    return this.#system.after(delayMs, action)
  }

  every(periodMs: number, action: () => void): Timer {
    return this.#system.every(periodMs, action)
  }
}
