/**
 * Delivers committed entries to the state machine, in order and each once. Also records the configuration at each
 * index.
 */
import type { AppliedEntry, RaftKeys } from '../contract.ts'
import {
  applyChange,
  decodeChange,
  type RaftConfiguration,
  type Entry,
  type Proposed,
  type RaftCore,
  type SnapshotMeta,
} from '../core/index.ts'
import { SnapshotReader } from '../log/index.ts'
import { lostLeadership, proposalDropped } from './errors.ts'
import { MAX_DELIVERY_BYTES, MAX_UNAPPLIED_BYTES, type DriverComponents } from './options.ts'

/** Membership changes reach the state machine without data, only with their index and term. */
const NO_DATA = new Uint8Array(0)

export interface ApplicationHost {
  readonly components: DriverComponents
  readonly core: RaftCore
  keys(): RaftKeys
  schedule(): void
  fatal(error: unknown): void
  /** Called after `entry` was delivered. */
  onDelivered(entry: Entry): void
  onDeliveredBatch(entries: number, bytes: number): void
  /** Called when the configuration has changed. */
  onConfiguration(before: RaftConfiguration, now: RaftConfiguration): void
}

interface Waiting {
  readonly term: number
  readonly resolve: () => void
  readonly reject: (error: Error) => void
}

export class Application {
  readonly #host: ApplicationHost
  #unappliedBytes = 0
  /** Number of snapshots waiting to be restored, one after another. No entries are applied meanwhile. */
  #restoring = 0
  #restores: Promise<void> = Promise.resolve()
  /** The configurations since the last snapshot, each with the first index at which it is valid. */
  #configurations: { readonly index: number; readonly members: RaftConfiguration }[] = []
  readonly #whenApplied = new Map<number, Waiting>()

  constructor(host: ApplicationHost) {
    this.#host = host
  }

  get isRestoring(): boolean {
    return this.#restoring > 0
  }

  /** Restores the state machine from the snapshot before the log. Call this before the core runs. */
  async begin(snapshot: SnapshotMeta): Promise<void> {
    this.#configurations = [{ index: snapshot.index, members: snapshot.members }]
    if (snapshot.index > 0) await this.#restoreFrom(snapshot)
  }

  applyCommitted(): void {
    const { core, components } = this.#host
    while (this.#restoring === 0 && this.#unappliedBytes < MAX_UNAPPLIED_BYTES) {
      const entries = core.takeCommitted(MAX_DELIVERY_BYTES)
      if (entries.length === 0) return
      this.#noteConfigurations(entries)
      const bytes = entries.reduce((sum, entry) => sum + entry.data.length, 0)
      this.#unappliedBytes += bytes
      components.applier.apply(entries.map(appliedFrom), () => this.#onApplied(bytes))
      for (const entry of entries) {
        this.#host.onDelivered(entry)
        this.#settle(entry)
      }
      this.#host.onDeliveredBatch(entries.length, bytes)
    }
  }

  #onApplied(bytes: number): void {
    const wasFull = this.#unappliedBytes >= MAX_UNAPPLIED_BYTES
    this.#unappliedBytes -= bytes
    if (wasFull) this.#host.schedule()
  }

  #noteConfigurations(entries: readonly Entry[]): void {
    const before = this.#configurations.at(-1)?.members ?? []
    let members = before
    for (const entry of entries) {
      if (entry.type !== 'membership') continue
      members = applyChange(members, decodeChange(entry.data))
      this.#configurations.push({ index: entry.index, members })
    }
    if (members !== before) this.#host.onConfiguration(before, members)
  }

  configurationAt(index: number): RaftConfiguration {
    const at = this.#configurations.findLastIndex((item) => item.index <= index)
    this.#configurations = this.#configurations.slice(Math.max(0, at))
    return this.#configurations[0]?.members ?? []
  }

  /**
   * Restores the state machine from a received snapshot, before any further entry is applied. The log and configuration
   * have already been replaced.
   */
  install(snapshot: SnapshotMeta): void {
    const before = this.#configurations.at(-1)?.members ?? []
    this.#restoring += 1
    this.#configurations = [{ index: snapshot.index, members: snapshot.members }]
    this.#host.onConfiguration(before, snapshot.members)
    this.#restores = this.#restores
      .then(() => this.#restoreFrom(snapshot))
      .then(
        () => {
          this.#restoring -= 1
          this.#host.schedule()
        },
        (error: unknown) => this.#host.fatal(error),
      )
  }

  async #restoreFrom(snapshot: SnapshotMeta): Promise<void> {
    const { disk, applier } = this.#host.components
    const reader = await SnapshotReader.open(disk, this.#host.keys(), snapshot)
    try {
      await applier.restore(reader.chunks(), snapshot.index)
    } finally {
      await reader.close()
    }
  }

  /**
   * Resolves when the entry proposed at `at` is delivered. Rejects when another entry has that index or the leadership
   * is lost.
   */
  whenApplied(at: Proposed, signal: AbortSignal | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#whenApplied.set(at.index, { term: at.term, resolve, reject })
      signal?.addEventListener('abort', () => reject(signal.reason as Error), { once: true })
    })
  }

  #settle(entry: Entry): void {
    const waiting = this.#whenApplied.get(entry.index)
    if (waiting === undefined) return
    this.#whenApplied.delete(entry.index)
    if (waiting.term === entry.term) waiting.resolve()
    else waiting.reject(proposalDropped('a new leader overwrote its log entry'))
  }

  lostLeadership(): void {
    this.failAll(lostLeadership())
  }

  failAll(error: Error): void {
    for (const waiting of this.#whenApplied.values()) waiting.reject(error)
    this.#whenApplied.clear()
  }
}

function appliedFrom(entry: Entry): AppliedEntry {
  return { index: entry.index, term: entry.term, data: entry.type === 'normal' ? entry.data : NO_DATA }
}
