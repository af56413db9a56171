/**
 * The Raft thread: runs the driver, its log and its network, separate from the manager's heap. Entry point of
 * `dist/raft-thread.js`.
 */
import { parentPort, workerData, type MessagePort } from 'node:worker_threads'
import { systemClock } from '../../shared/base/clock.ts'
import { systemRandom } from '../../shared/base/ids.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { Member, RaftSettings } from './contract.ts'
import { RaftDriver, type Applier } from './driver/index.ts'
import { openNodeDisk } from './log/index.ts'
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
import { createTcpTransport } from './transport/index.ts'

/**
 * Interval of the status reports that are not caused by an event, and of the pulse. A stall can seem longer by this
 * time, so it must be well below the limit at which agents leave their manager.
 */
const STATUS_MS = 500

class RaftThread {
  readonly #port: MessagePort
  /** A counter in shared memory that shows that this thread is running. A message would wake the manager's thread. */
  readonly #pulses: Int32Array
  readonly #streams: ChunkStreams
  readonly #clock = systemClock()
  #driver: RaftDriver | undefined
  #delivery = 0
  readonly #deliveries = new Map<number, () => void>()
  /**
   * Deliveries to send at the end of this turn, together with the results of their proposals. So the manager's thread
   * wakes only once.
   */
  #undelivered: { readonly delivery: number; readonly packed: ArrayBuffer }[] = []
  #request = 0
  readonly #cuts = new Map<
    number,
    { resolve(cut: { index: number; chunks: AsyncIterable<Uint8Array> }): void; reject(error: Error): void }
  >()
  readonly #restores = new Map<number, { resolve(): void; reject(error: Error): void }>()
  readonly #aborts = new Map<number, AbortController>()
  #results: ProposalResult[] = []
  #reported = ''

  constructor(port: MessagePort, pulses: Int32Array) {
    this.#port = port
    this.#pulses = pulses
    this.#streams = new ChunkStreams((message, transfer) => port.postMessage(message, [...transfer]))
    port.on('message', (message: ToThread) => this.#receive(message))
  }

  #post(message: FromThread): void {
    this.#deliver()
    this.#port.postMessage(message)
  }

  /** Sends entries before any other message, and the results of proposals after the entries that they refer to. */
  #deliver(): void {
    const last = this.#undelivered.at(-1)
    for (const item of this.#undelivered.splice(0)) {
      const results = item === last ? this.#results.splice(0) : []
      this.#port.postMessage({ kind: 'apply', ...item, results } satisfies FromThread, [item.packed])
    }
    if (this.#results.length > 0)
      this.#port.postMessage({ kind: 'proposed', results: this.#results.splice(0) } satisfies FromThread)
  }

  /** Delivers after all promise callbacks of this turn, so that their results are included. */
  #deliverSoon(): void {
    queueMicrotask(() => process.nextTick(() => this.#deliver()))
  }

  #receive(message: ToThread): void {
    switch (message.kind) {
      case 'start':
        void this.#start(message.settings)
        break
      case 'propose':
        this.#propose(message.ids, message.packed)
        break
      case 'call':
        void this.#call(message.id, message.name, message.argument)
        break
      case 'abort':
        this.#aborts.get(message.id)?.abort()
        break
      case 'credentials':
        this.#driver?.setCredentials(message.credentials)
        break
      case 'refuse-nodes':
        this.#driver?.refuseNodes(message.nodes)
        break
      case 'tune':
        this.#driver?.tune(message.tuning)
        break
      case 'applied':
        this.#deliveries.get(message.delivery)?.()
        this.#deliveries.delete(message.delivery)
        break
      case 'snapshot-cut': {
        const cut = this.#cuts.get(message.id)
        this.#cuts.delete(message.id)
        if (message.error !== undefined) cut?.reject(errorFromWire(message.error))
        else cut?.resolve({ index: message.index, chunks: this.#streams.read(message.stream) })
        break
      }
      case 'restored': {
        const restore = this.#restores.get(message.id)
        this.#restores.delete(message.id)
        if (message.error !== undefined) restore?.reject(errorFromWire(message.error))
        else restore?.resolve()
        break
      }
      case 'chunk':
      case 'chunk-pull':
      case 'chunk-cancel':
        this.#streams.receive(message)
        break
    }
  }

  async #start(settings: RaftSettings): Promise<void> {
    try {
      const { self, listen, credentials, peerPolicy, recoveredAtMs } = settings
      const logger = this.#logger({})
      const parts = { clock: this.#clock, random: systemRandom, logger }
      const transport = createTcpTransport({
        ...parts,
        self,
        listen,
        ...(credentials === undefined ? {} : { credentials }),
        ...(peerPolicy === undefined ? {} : { policy: peerPolicy }),
        ...(recoveredAtMs === undefined ? {} : { recoveredAtMs }),
      })
      const driver = new RaftDriver(settings, {
        ...parts,
        disk: await openNodeDisk(settings.dir),
        transport,
        applier: this.#applier(),
        defer: (action) => void setImmediate(action),
        events: {
          onFatal: (error) => this.#post({ kind: 'fatal', error: errorToWire(error) }),
          onRemoved: () => this.#post({ kind: 'removed' }),
        },
      })
      this.#driver = driver
      await driver.start()
      this.#report()
      driver.onStateChange(() => this.#report())
      this.#clock.every(STATUS_MS, () => {
        this.#report()
        Atomics.add(this.#pulses, 0, 1)
      })
      this.#post({ kind: 'started', raftPort: driver.raftPort, error: undefined })
    } catch (error) {
      this.#post({ kind: 'started', raftPort: 0, error: errorToWire(error) })
    }
  }

  #report(): void {
    const status = this.#driver?.status()
    if (status === undefined) return
    const text = JSON.stringify(status)
    if (text === this.#reported) return
    this.#reported = text
    this.#post({ kind: 'status', status })
  }

  #applier(): Applier {
    return {
      apply: (entries, done) => {
        this.#delivery += 1
        this.#deliveries.set(this.#delivery, done)
        this.#undelivered.push({ delivery: this.#delivery, packed: pack(entries) })
        if (this.#undelivered.length === 1) this.#deliverSoon()
      },
      snapshot: () => {
        this.#request += 1
        const id = this.#request
        return new Promise((resolve, reject) => {
          this.#cuts.set(id, { resolve, reject })
          this.#post({ kind: 'snapshot-needed', id })
        })
      },
      restore: (chunks, index) => {
        this.#request += 1
        const id = this.#request
        return new Promise((resolve, reject) => {
          this.#restores.set(id, { resolve, reject })
          this.#post({ kind: 'restore', id, index, stream: this.#streams.serve(chunks) })
        })
      },
    }
  }

  #propose(ids: readonly number[], packed: ArrayBuffer): void {
    unpack(packed).forEach(({ data }, at) => {
      const id = ids[at] ?? 0
      this.#driver?.propose(data).then(
        ({ index, term }) => this.#settle({ id, index, term, error: undefined }),
        (error: unknown) => this.#settle({ id, index: 0, term: 0, error: errorToWire(error) }),
      )
    })
  }

  #settle(result: ProposalResult): void {
    this.#results.push(result)
    if (this.#results.length === 1) this.#deliverSoon()
  }

  async #call(id: number, name: RaftCallName, argument: unknown): Promise<void> {
    const abort = new AbortController()
    this.#aborts.set(id, abort)
    try {
      const value = await this.#dispatch(name, argument, abort.signal)
      this.#post({ kind: 'result', id, value, error: undefined })
    } catch (error) {
      this.#post({ kind: 'result', id, value: undefined, error: errorToWire(error) })
    } finally {
      this.#aborts.delete(id)
      if (name === 'stop') this.#port.close()
    }
  }

  async #dispatch(name: RaftCallName, argument: unknown, signal: AbortSignal): Promise<unknown> {
    const driver = this.#driver
    if (driver === undefined) return undefined
    switch (name) {
      case 'stop':
        return driver.stop()
      case 'campaign':
        return driver.campaign()
      case 'readIndex':
        return driver.readIndex(signal)
      case 'transferLeadership':
        return driver.transferLeadership(argument as number | undefined, signal)
      case 'addLearner':
        return driver.addLearner(argument as Member, signal)
      case 'promote':
        return driver.promote(argument as number, signal)
      case 'removeMember':
        return driver.removeMember(argument as number, signal)
      case 'updateMember':
        return driver.updateMember(argument as Member, signal)
      case 'rotateKey':
        return driver.rotateKey(argument as Uint8Array)
      case 'snapshotNow':
        return driver.snapshotNow()
    }
  }

  #logger(bound: object): Logger {
    const at = (level: 'trace' | 'debug' | 'info' | 'warn' | 'error') => (facts: object, message: string) =>
      this.#post({ kind: 'log', level, facts: { ...bound, ...facts }, message })
    return {
      trace: at('trace'),
      debug: at('debug'),
      info: at('info'),
      warn: at('warn'),
      error: at('error'),
      child: (facts) => this.#logger({ ...bound, ...facts }),
    }
  }
}

if (parentPort !== null) new RaftThread(parentPort, workerData as Int32Array)
