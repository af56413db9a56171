/**
 * The Raft node as the manager uses it. It forwards calls to the Raft thread; the state machine stays on the caller's
 * thread.
 */
import { Worker } from 'node:worker_threads'
import { systemClock } from '../../shared/base/clock.ts'
import { messageOf } from '../../shared/base/errors.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type {
  Member,
  RaftCredentials,
  RaftEvents,
  RaftNode,
  RaftSettings,
  RaftStatus,
  RaftTuning,
  RefusedNodes,
  StateMachine,
} from './contract.ts'
import { notLeader, stopped, tooLarge } from './driver/errors.ts'
import { MAX_PROPOSAL_BYTES } from './driver/index.ts'
import { StallWatch } from './stall.ts'
import {
  errorFromWire,
  errorToWire,
  pack,
  unpack,
  type RaftCallName,
  type FromThread,
  type ProposalResult,
  type ToThread,
} from './thread/protocol.ts'
import { ChunkStreams } from './thread/streams.ts'

export interface RaftNodeOptions extends RaftSettings {
  readonly stateMachine: StateMachine
  readonly events: RaftEvents
  readonly logger: Logger
  /**
   * Script of the thread. By default a file in the same directory: thread.ts in the source tree, raft-thread.js in a
   * bundle.
   */
  readonly threadUrl?: URL
}

export function createRaftNode(options: RaftNodeOptions): RaftNode {
  return new ThreadedRaftNode(options)
}

function defaultThreadUrl(): URL {
  const isSource = import.meta.url.endsWith('.ts')
  return new URL(isSource ? './thread.ts' : './raft-thread.js', import.meta.url)
}

interface Waiting {
  resolve(value: unknown): void
  reject(error: Error): void
}

class ThreadedRaftNode implements RaftNode {
  readonly #options: RaftNodeOptions
  readonly #streams: ChunkStreams
  #worker: Worker | undefined
  #state: 'new' | 'running' | 'stopping' | 'stopped' = 'new'
  #starting: Waiting | undefined
  #port = 0
  #status: RaftStatus
  readonly #listeners = new Set<(status: RaftStatus) => void>()
  #nextId = 0
  readonly #waiting = new Map<number, Waiting>()
  #queued: { readonly id: number; readonly data: Uint8Array }[] = []
  #applied = 0
  /**
   * The restore in progress and the deliveries queued after it. Deliveries must wait, because a restore is
   * asynchronous.
   */
  #work: Promise<void> | undefined
  readonly #stall = new StallWatch()
  /** The thread raises this counter. */
  readonly #pulses = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT))
  readonly #clock = systemClock()

  constructor(options: RaftNodeOptions) {
    this.#options = options
    this.#streams = new ChunkStreams((message, transfer) => this.#worker?.postMessage(message, [...transfer]))
    this.#status = {
      raftId: options.self.raftId,
      role: 'follower',
      leaderReady: false,
      term: 0,
      leader: undefined,
      members: [],
      commitIndex: 0,
      appliedIndex: 0,
      lastIndex: 0,
      snapshotIndex: 0,
      diskFull: false,
      catchingUp: false,
      removed: false,
    }
  }

  get raftPort(): number {
    return this.#port
  }

  async start(): Promise<void> {
    if (this.#state !== 'new') return
    this.#state = 'running'
    const { stateMachine: _machine, events: _events, logger: _logger, threadUrl, ...settings } = this.#options
    const worker = new Worker(threadUrl ?? defaultThreadUrl(), { name: 'raft', workerData: this.#pulses })
    this.#worker = worker
    worker.on('message', (message: FromThread) => this.#receive(message))
    worker.on('error', (error) => this.#threadEnded(error instanceof Error ? error : new Error(messageOf(error))))
    worker.on('exit', (code) => this.#threadEnded(new Error(`the raft thread exited with code ${code}`)))
    try {
      await new Promise<unknown>((resolve, reject) => {
        this.#starting = { resolve, reject }
        this.#post({ kind: 'start', settings })
      })
    } catch (error) {
      this.#state = 'stopped'
      await worker.terminate()
      throw error
    }
  }

  async stop(): Promise<void> {
    if (this.#state !== 'running') return
    try {
      const done = this.#call('stop', undefined)
      this.#state = 'stopping'
      await done
    } finally {
      this.#state = 'stopped'
      this.#failAll(stopped())
      await this.#worker?.terminate()
    }
  }

  #threadEnded(error: Error): void {
    const wasRunning = this.#state === 'running'
    this.#failAll(wasRunning ? error : stopped())
    if (!wasRunning) return
    this.#state = 'stopped'
    this.#options.events.onFatal(error)
  }

  #failAll(error: Error): void {
    this.#starting?.reject(error)
    this.#starting = undefined
    for (const waiting of this.#waiting.values()) waiting.reject(error)
    this.#waiting.clear()
    this.#streams.failAll(error)
  }

  #post(message: ToThread, transfer: ArrayBuffer[] = []): void {
    this.#worker?.postMessage(message, transfer)
  }

  #receive(message: FromThread): void {
    switch (message.kind) {
      case 'started':
        this.#port = message.raftPort
        if (message.error !== undefined) this.#starting?.reject(errorFromWire(message.error))
        else this.#starting?.resolve(undefined)
        this.#starting = undefined
        break
      case 'result':
        this.#settle(message.id, message.value, message.error === undefined ? undefined : errorFromWire(message.error))
        break
      case 'proposed':
        this.#inOrder(() => this.#settleAll(message.results))
        break
      case 'apply':
        this.#inOrder(() => {
          this.#apply(message.delivery, message.packed)
          this.#settleAll(message.results)
        })
        break
      case 'snapshot-needed':
        this.#inOrder(() => this.#cut(message.id))
        break
      case 'restore':
        this.#inOrder(() => this.#restore(message.id, message.index, message.stream))
        break
      case 'status':
        this.#inOrder(() => this.#setStatus(message.status))
        break
      case 'fatal':
        this.#inOrder(() => this.#threadEnded(errorFromWire(message.error)))
        break
      case 'removed':
        this.#inOrder(() => this.#options.events.onRemoved())
        break
      case 'log':
        this.#options.logger[message.level](message.facts, message.message)
        break
      case 'chunk':
      case 'chunk-pull':
      case 'chunk-cancel':
        this.#streams.receive(message)
        break
    }
  }

  /** Runs `action` immediately, or after the restore in progress. */
  #inOrder(action: () => void | Promise<void>): void {
    if (this.#work !== undefined) {
      this.#follow(this.#work.then(action))
      return
    }
    try {
      const pending = action()
      if (pending !== undefined) this.#follow(pending)
    } catch (error) {
      this.#threadEnded(error instanceof Error ? error : new Error(messageOf(error)))
    }
  }

  #follow(work: Promise<void>): void {
    const settled = work.then(
      () => {
        if (this.#work === settled) this.#work = undefined
      },
      (error: unknown) => {
        if (this.#work === settled) this.#work = undefined
        this.#threadEnded(error instanceof Error ? error : new Error(messageOf(error)))
      },
    )
    this.#work = settled
  }

  #apply(delivery: number, packed: ArrayBuffer): void {
    const entries = unpack(packed)
    this.#options.stateMachine.apply(entries)
    this.#applied = entries.at(-1)?.index ?? this.#applied
    // Confirmed in the next turn of the event loop. The thread limits unconfirmed deliveries, so a manager that is
    // catching up handles other events between them.
    setImmediate(() => this.#post({ kind: 'applied', delivery }))
  }

  #settleAll(results: readonly ProposalResult[]): void {
    for (const { id, index, term, error } of results)
      this.#settle(id, { index, term }, error === undefined ? undefined : errorFromWire(error))
  }

  /** Captures the state synchronously. Its chunks are sent later, while further entries are applied. */
  #cut(id: number): void {
    const index = this.#applied
    const reply = (stream: number, error?: unknown): void =>
      this.#post({
        kind: 'snapshot-cut',
        id,
        index,
        stream,
        error: error === undefined ? undefined : errorToWire(error),
      })
    this.#options.stateMachine.snapshot().then(
      (chunks) => reply(this.#streams.serve(chunks)),
      (error: unknown) => reply(0, error),
    )
  }

  async #restore(id: number, index: number, stream: number): Promise<void> {
    try {
      await this.#options.stateMachine.restore(this.#streams.read(stream), index)
      this.#applied = index
      this.#post({ kind: 'restored', id, error: undefined })
    } catch (error) {
      this.#post({ kind: 'restored', id, error: errorToWire(error) })
    }
  }

  #setStatus(status: RaftStatus): void {
    this.#status = status
    for (const listener of this.#listeners) listener(this.status())
  }

  #settle(id: number, value: unknown, error: Error | undefined): void {
    const waiting = this.#waiting.get(id)
    this.#waiting.delete(id)
    if (error !== undefined) waiting?.reject(error)
    else waiting?.resolve(value)
  }

  #wait(id: number, signal: AbortSignal | undefined, onAbort: () => void): Promise<unknown> {
    return new Promise((resolve, reject) => {
      const aborted = (): void => {
        this.#waiting.delete(id)
        onAbort()
        reject(signal?.reason as Error)
      }
      const settled = (): void => signal?.removeEventListener('abort', aborted)
      signal?.addEventListener('abort', aborted, { once: true })
      this.#waiting.set(id, {
        resolve: (value) => {
          settled()
          resolve(value)
        },
        reject: (error) => {
          settled()
          reject(error)
        },
      })
    })
  }

  async propose(data: Uint8Array, signal?: AbortSignal): Promise<{ readonly index: number; readonly term: number }> {
    if (this.#state !== 'running') throw stopped()
    signal?.throwIfAborted()
    if (data.length > MAX_PROPOSAL_BYTES) throw tooLarge(data.length, MAX_PROPOSAL_BYTES)
    const { role, leader } = this.#status
    if (role !== 'leader' && leader !== undefined && leader.raftId !== this.#options.self.raftId)
      throw notLeader(leader)
    this.#nextId += 1
    const id = this.#nextId
    this.#queued.push({ id, data })
    if (this.#queued.length === 1) queueMicrotask(() => this.#flush())
    return (await this.#wait(id, signal, () => undefined)) as { readonly index: number; readonly term: number }
  }

  /** Sends all proposals of one turn of the event loop in one message. */
  #flush(): void {
    const queued = this.#queued.splice(0)
    const packed = pack(queued.map(({ data }) => ({ index: 0, term: 0, data })))
    this.#post({ kind: 'propose', ids: queued.map(({ id }) => id), packed }, [packed])
  }

  #call(name: RaftCallName, argument: unknown, signal?: AbortSignal): Promise<unknown> {
    if (this.#state !== 'running') return Promise.reject(stopped())
    if (signal?.aborted === true) return Promise.reject(signal.reason as Error)
    this.#nextId += 1
    const id = this.#nextId
    this.#post({ kind: 'call', id, name, argument })
    return this.#wait(id, signal, () => this.#post({ kind: 'abort', id }))
  }

  async readIndex(signal?: AbortSignal): Promise<number> {
    const index = (await this.#call('readIndex', undefined, signal)) as number
    // The entries arrived before the response. Only a restore in progress may delay them.
    await this.#work
    return index
  }

  async campaign(): Promise<void> {
    await this.#call('campaign', undefined)
  }

  async transferLeadership(raftId?: number, signal?: AbortSignal): Promise<void> {
    await this.#call('transferLeadership', raftId, signal)
  }

  async addLearner(member: Member, signal?: AbortSignal): Promise<void> {
    await this.#call('addLearner', member, signal)
  }

  async promote(raftId: number, signal?: AbortSignal): Promise<void> {
    await this.#call('promote', raftId, signal)
  }

  async removeMember(raftId: number, signal?: AbortSignal): Promise<void> {
    await this.#call('removeMember', raftId, signal)
  }

  async updateMember(member: Member, signal?: AbortSignal): Promise<void> {
    await this.#call('updateMember', member, signal)
  }

  async rotateKey(current: Uint8Array): Promise<void> {
    await this.#call('rotateKey', current)
  }

  async snapshotNow(): Promise<void> {
    await this.#call('snapshotNow', undefined)
  }

  tune(tuning: Partial<RaftTuning>): void {
    this.#post({ kind: 'tune', tuning })
  }

  status(): RaftStatus {
    return { ...this.#status, appliedIndex: this.#applied }
  }

  stalledMs(): number {
    const pulses = Atomics.load(this.#pulses, 0)
    const progress = { pulses, commitIndex: this.#status.commitIndex, appliedIndex: this.#applied }
    return this.#stall.check(progress, this.#clock.monotonicMs())
  }

  onStateChange(listener: (status: RaftStatus) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  setCredentials(credentials: RaftCredentials): void {
    this.#post({ kind: 'credentials', credentials })
  }

  refuseNodes(nodes: RefusedNodes): void {
    this.#post({ kind: 'refuse-nodes', nodes })
  }
}
