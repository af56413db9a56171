/**
 * Snapshots: takes them of this node's state, sends them to followers that are far behind, and receives them from a
 * leader.
 */
import { bestEffort } from '../../../shared/base/best-effort.ts'
import { messageOf, systemErrorCode } from '../../../shared/base/errors.ts'
import { SerialQueue, whenSettled } from '../../../shared/base/lifecycle.ts'
import type { RaftConfiguration, Message, RaftCore, SnapshotMeta } from '../core/index.ts'
import { SnapshotReader, SnapshotWriter, snapshotIndexes, snapshotName, type LogStore } from '../log/index.ts'
import type { RaftKeys, RaftTuning } from '../contract.ts'
import type { SnapshotSink } from '../transport/contract.ts'
import { diskFull, refuseImplausible, stopped } from './errors.ts'
import type { DriverComponents } from './options.ts'

/** The part of the driver that snapshots need. */
export interface SnapshotHost {
  readonly components: DriverComponents
  readonly tuning: RaftTuning
  readonly core: RaftCore
  readonly store: LogStore
  keys(): RaftKeys
  isStopped(): boolean
  configurationAt(index: number): RaftConfiguration
  /** Schedules a round, because the core has new output. */
  schedule(): void
  fatal(error: unknown): void
}

interface Incoming {
  readonly from: number
  readonly term: number
  readonly writer: SnapshotWriter
  /** Runs writes one after another. An abandoned stream may still have a chunk in progress. */
  readonly queue: SerialQueue
  /** Number of the stream that may write. Earlier streams may not. */
  lease: number
}

export class RaftSnapshots {
  readonly #host: SnapshotHost
  #taking: Promise<void> | undefined
  #appliedEntries = 0
  #appliedBytes = 0
  #incoming: Incoming | undefined
  readonly #opening = new SerialQueue()
  /** Part of the names of unfinished files, so that two attempts at one snapshot never share a file. */
  #attempts = 0
  readonly #sending = new Map<number, AbortController>()

  constructor(host: SnapshotHost) {
    this.#host = host
  }

  #attempt(): string {
    this.#attempts += 1
    return String(this.#attempts)
  }

  /** Counts applied entries, and takes a snapshot when a threshold is reached. */
  noteApplied(entries: number, bytes: number): void {
    this.#appliedEntries += entries
    this.#appliedBytes += bytes
    const { snapshotEntries, snapshotBytes } = this.#host.tuning
    if (this.#appliedEntries >= snapshotEntries || this.#appliedBytes >= snapshotBytes) void this.take()
  }

  /** Takes a snapshot of everything applied until now. Resolves when it is on disk, or when there is no room for it. */
  async take(): Promise<void> {
    if (this.#taking !== undefined) return this.#taking
    this.#appliedEntries = 0
    this.#appliedBytes = 0
    this.#taking = this.#take()
      .then(() => undefined)
      .finally(() => {
        this.#taking = undefined
      })
    return this.#taking
  }

  /**
   * Takes a snapshot even if nothing was applied since the last one. Needed after a key change, because existing files
   * use the old key. A snapshot that is being received is abandoned.
   *
   * @throws `disk-full` when there is no room for it
   */
  async takeAgain(): Promise<void> {
    await this.#taking
    await this.#giveUpIncoming()
    const taking = this.#take(true)
    this.#taking = taking
      .then(() => undefined)
      .finally(() => {
        this.#taking = undefined
      })
    if (!(await taking)) throw this.#host.isStopped() ? stopped() : diskFull()
  }

  /** Returns false if there was no room or the node was stopped. */
  async #take(again = false): Promise<boolean> {
    const { components, core } = this.#host
    let writer: SnapshotWriter | undefined
    try {
      const { index, chunks } = await components.applier.snapshot()
      const term = core.log.termAt(index)
      if (term === undefined || index === 0 || (index <= core.snapshot.index && !again)) return true
      const meta: SnapshotMeta = { index, term, members: this.#host.configurationAt(index) }
      writer = await SnapshotWriter.create(
        components.disk,
        this.#host.keys().current,
        components.random,
        meta,
        this.#attempt(),
      )
      for await (const chunk of chunks) {
        if (this.#host.isStopped()) {
          await writer.abort()
          return false
        }
        await writer.write(chunk)
      }
      await writer.finish()
      await this.#taken(meta)
      return true
    } catch (error) {
      await this.#failed(error, writer)
      return false
    }
  }

  async #taken(meta: SnapshotMeta): Promise<void> {
    const { core, store, tuning, components } = this.#host
    if (this.#host.isStopped()) return
    core.compact(meta, meta.index - tuning.keptEntries)
    await this.removeOld()
    await store.compact(core.log.offset)
    components.logger.debug({ index: meta.index, term: meta.term }, 'raft snapshot taken')
  }

  async #failed(error: unknown, writer: SnapshotWriter | undefined): Promise<void> {
    if (this.#host.isStopped()) return
    if (systemErrorCode(error) !== 'ENOSPC' && systemErrorCode(error) !== 'EDQUOT') {
      this.#host.fatal(error)
      return
    }
    this.#host.components.logger.warn({ error: messageOf(error) }, 'no disk space for a raft snapshot; retrying later')
    await writer?.abort()
  }

  /** Removes all snapshots before the core's current snapshot. */
  async removeOld(): Promise<void> {
    const { components, core } = this.#host
    for (const which of snapshotIndexes(await components.disk.list())) {
      if (which.index < core.snapshot.index) await components.disk.remove(snapshotName(which))
    }
  }

  /** Sends the snapshot that `message` names, and reports the result to the core. */
  async send(message: Message): Promise<void> {
    const { components, core } = this.#host
    const abort = new AbortController()
    this.#sending.get(message.to)?.abort(new Error('a newer snapshot is being transferred'))
    this.#sending.set(message.to, abort)
    let delivered = false
    let reader: SnapshotReader | undefined
    try {
      const { snapshot } = message
      if (snapshot === undefined || snapshot.index === 0) throw new Error('no snapshot was taken yet')
      const opened = await SnapshotReader.open(components.disk, this.#host.keys(), snapshot)
      reader = opened
      await components.transport.sendSnapshot(message, (from) => opened.chunks(from), abort.signal)
      delivered = true
    } catch (error) {
      if (!this.#host.isStopped())
        components.logger.info({ to: message.to, error: messageOf(error) }, 'a raft snapshot was not delivered')
    } finally {
      await reader?.close()
      if (this.#sending.get(message.to) === abort) this.#sending.delete(message.to)
    }
    if (this.#host.isStopped()) return
    core.snapshotSent(message.to, delivered)
    this.#host.schedule()
  }

  /** Prepares to receive a snapshot from a leader. An interrupted attempt at the same snapshot is continued. */
  receive(message: Message): Promise<SnapshotSink> {
    return this.#opening.run(() => this.#open(message))
  }

  async #open(message: Message): Promise<SnapshotSink> {
    const { core, components } = this.#host
    const { snapshot } = message
    if (snapshot === undefined || message.term < core.term)
      throw new Error(`a snapshot of term ${message.term} is out of date`)
    refuseImplausible(core, message)
    if (core.diskFull) throw new Error('the disk of this manager is full')
    const old = this.#incoming
    const isSame = old?.from === message.from && old.term === message.term && old.writer.meta.index === snapshot.index
    if (!isSame) {
      this.#incoming = undefined
      await old?.queue.run(() => old.writer.abort())
      const writer = await SnapshotWriter.create(
        components.disk,
        this.#host.keys().current,
        components.random,
        snapshot,
        this.#attempt(),
      )
      this.#incoming = { from: message.from, term: message.term, writer, queue: new SerialQueue(), lease: 0 }
    }
    const incoming = this.#incoming
    if (incoming === undefined || this.#host.isStopped()) throw new Error('the snapshot was superseded')
    incoming.lease += 1
    const { lease } = incoming
    const held = <T>(action: () => Promise<T>): Promise<T> =>
      incoming.queue.run(() => {
        const isHeld = this.#incoming === incoming && incoming.lease === lease && !this.#host.isStopped()
        return isHeld ? action() : Promise.reject(new Error('the snapshot was superseded'))
      })
    return {
      offset: await held(() => Promise.resolve(incoming.writer.bytes)),
      write: (chunk) => held(() => incoming.writer.write(chunk)),
      finish: () => held(() => this.#finishReceiving(incoming, message)),
      suspend: () => Promise.resolve(),
    }
  }

  async #finishReceiving(incoming: Incoming, message: Message): Promise<void> {
    this.#incoming = undefined
    try {
      await incoming.writer.finish()
    } catch (error) {
      // After a failed sync, any data in the page cache may be lost.
      if (systemErrorCode(error) !== 'ENOSPC' && !this.#host.isStopped()) this.#host.fatal(error)
      throw error
    }
    if (this.#host.isStopped()) return
    // The sender may have lost the leadership during the transfer.
    refuseImplausible(this.#host.core, message)
    this.#host.core.step(message)
    this.#host.schedule()
  }

  async stop(): Promise<void> {
    for (const abort of this.#sending.values()) abort.abort(new Error('this manager is stopping'))
    await this.#giveUpIncoming()
    await whenSettled(this.#taking)
  }

  /** Abandons the snapshot being received. Its sender starts again from the beginning. */
  async #giveUpIncoming(): Promise<void> {
    const incoming = this.#incoming
    this.#incoming = undefined
    await bestEffort('discard an incomplete snapshot', () => incoming?.queue.run(() => incoming.writer.abort()))
  }
}
