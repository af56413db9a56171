/**
 * Complete Raft nodes with the production core, driver and log. They share a fake clock and network, and each has a
 * fake disk.
 */
import { seededRandom, type Random } from '../../src/shared/base/random.ts'
import { silentLogger } from '../../src/shared/base/logger.ts'
import type {
  AppliedEntry,
  Member,
  RaftStart,
  RaftTimings,
  RaftTuning,
  StateMachine,
} from '../../src/manager/raft/contract.ts'
import type { RaftDriver } from '../../src/manager/raft/driver/index.ts'
import { isLeaderReady } from '../../src/manager/raft/driver/status.ts'
import type { Conditions } from '../kit/memory-network.ts'
import { createLocalRaftNode } from '../kit/local-raft.ts'
import { MemoryNetwork } from '../kit/memory-network.ts'
import { SimClock } from './clock.ts'
import { SimDisk } from './disk.ts'
import { Stoppable } from './pause.ts'
import { Planted, type Plant } from './plants.ts'

export interface AppliedValue {
  readonly index: number
  readonly term: number
  readonly value: string
}

/** A list of the applied values. It is the simplest state that shows every loss, duplicate and reordering. */
export class ListMachine implements StateMachine {
  applied: AppliedValue[] = []
  /** Only the values. The list grows until a snapshot replaces it. */
  values: string[] = []
  lastIndex = 0
  restores = 0

  apply(entries: readonly AppliedEntry[]): void {
    for (const entry of entries) {
      if (entry.index !== this.lastIndex + 1) throw new Error(`entry ${entry.index} follows ${this.lastIndex}`)
      this.lastIndex = entry.index
      if (entry.data.length > 0) {
        const value = Buffer.from(entry.data.buffer, entry.data.byteOffset, entry.data.length).toString('latin1')
        this.applied.push({ index: entry.index, term: entry.term, value })
        this.values.push(value)
      }
    }
  }

  async snapshot(): Promise<AsyncIterable<Uint8Array>> {
    const bytes = encodeList(this.applied)
    return (async function* () {
      for (let at = 0; at < bytes.length || at === 0; at += SNAPSHOT_CHUNK_BYTES)
        yield bytes.subarray(at, at + SNAPSHOT_CHUNK_BYTES)
    })()
  }

  async restore(chunks: AsyncIterable<Uint8Array>, index: number): Promise<void> {
    const parts: Uint8Array[] = []
    for await (const chunk of chunks) parts.push(chunk)
    this.applied = decodeList(Buffer.concat(parts))
    this.values = this.applied.map((item) => item.value)
    this.lastIndex = index
    this.restores += 1
  }
}

/** Small, so that a snapshot has many chunks and can be interrupted between them. */
const SNAPSHOT_CHUNK_BYTES = 4096

/** Writes index, term and length before each value. */
function encodeList(list: readonly AppliedValue[]): Buffer {
  const bytes = Buffer.allocUnsafe(list.reduce((sum, item) => sum + 9 + item.value.length, 0))
  let at = 0
  for (const { index, term, value } of list) {
    bytes.writeUInt32LE(index, at)
    bytes.writeUInt32LE(term, at + 4)
    bytes.writeUInt8(value.length, at + 8)
    at += 9 + bytes.write(value, at + 9, 'latin1')
  }
  return bytes
}

function decodeList(bytes: Buffer): AppliedValue[] {
  const list: AppliedValue[] = []
  for (let at = 0; at < bytes.length;) {
    const end = at + 9 + bytes.readUInt8(at + 8)
    list.push({
      index: bytes.readUInt32LE(at),
      term: bytes.readUInt32LE(at + 4),
      value: bytes.toString('latin1', at + 9, end),
    })
    at = end
  }
  return list
}

export interface SimNode {
  readonly member: Member
  readonly disk: SimDisk
  readonly machineState: Stoppable
  machine: ListMachine
  driver: RaftDriver
  /** False after a crash. */
  alive: boolean
  started: boolean
  life: number
  /** When this node's group was recovered; 0 for the original group. */
  recoveredAtMs: number
  fatal: Error | undefined
  removed: boolean
  /** The list that the checkers last saw, and how much of it they checked. */
  seen: { list: readonly AppliedValue[]; count: number }
}

/** Returns true if the node has started and has not crashed. */
export function isRunning(node: SimNode): boolean {
  return node.alive && node.started && node.fatal === undefined
}

export interface SimOptions {
  readonly seed: number
  readonly conditions?: Conditions
  readonly diskLatencyMs?: (random: Random, raftId: number) => number
  readonly clockRate?: (raftId: number) => number
  readonly tuning?: Partial<RaftTuning>
  readonly timings?: RaftTimings
  readonly segmentBytes?: number
  /** Bytes of entries in one message; the driver's default when absent. */
  readonly maxMessageBytes?: (raftId: number) => number | undefined
  readonly plant?: Plant
}

const KEY = new Uint8Array(32).fill(7)

export function memberNumber(raftId: number): Member {
  return { raftId, nodeId: `node${raftId}`, address: `10.0.0.${raftId}:2377`, raftPort: 7000 + raftId }
}

export class SimCluster {
  readonly clock = new SimClock({ quick: true })
  readonly random: Random
  readonly network: MemoryNetwork
  readonly nodes = new Map<number, SimNode>()
  readonly #options: SimOptions
  readonly #machines = new Map<number, Stoppable>()

  constructor(options: SimOptions) {
    this.#options = options
    this.random = seededRandom(options.seed)
    this.network = new MemoryNetwork(this.clock, options.conditions)
  }

  /** Starts a node with a new disk, or with `disk`. */
  async start(
    raftId: number,
    start: RaftStart,
    disk?: SimDisk,
    recoveredAtMs = this.nodes.get(raftId)?.recoveredAtMs ?? 0,
  ): Promise<SimNode> {
    const latency = this.#options.diskLatencyMs ?? (() => 1)
    const machineState = this.#machines.get(raftId) ?? new Stoppable()
    this.#machines.set(raftId, machineState)
    const own =
      disk ??
      new SimDisk({
        clock: machineState.clock(this.clock),
        random: this.random,
        latencyMs: () => latency(this.random, raftId),
      })
    const member = memberNumber(raftId)
    const life = (this.nodes.get(raftId)?.life ?? 0) + 1
    const machine = new ListMachine()
    const node: SimNode = {
      member,
      disk: own,
      machineState,
      machine,
      driver: undefined as never,
      alive: true,
      started: false,
      life,
      recoveredAtMs,
      fatal: undefined,
      removed: false,
      seen: { list: machine.applied, count: 0 },
    }
    const clock = machineState.clock(this.clock.skewed(this.#options.clockRate?.(raftId) ?? 1, () => node.alive))
    const planted = new Planted(this.#options.plant)
    node.driver = createLocalRaftNode(
      {
        self: member,
        start,
        keys: { current: KEY },
        segmentBytes: this.#options.segmentBytes ?? 64 << 10,
        ...(this.#options.tuning === undefined ? {} : { tuning: this.#options.tuning }),
        ...(this.#options.timings === undefined ? {} : { timings: this.#options.timings }),
      },
      {
        clock,
        random: seededRandom(this.random.below(2 ** 31)),
        logger: silentLogger,
        disk: planted.disk(own.mount()),
        transport: machineState.transport(this.network.transport(member, recoveredAtMs)),
        stateMachine: machine,
        events: {
          onFatal: (error) => {
            node.fatal = error
          },
          onRemoved: () => {
            node.removed = true
          },
        },
        defer: (action) => queueMicrotask(action),
      },
    )
    this.nodes.set(raftId, node)
    planted.driver(node.driver)
    const started = node.driver.start()
    let state: 'pending' | 'started' | 'failed' = 'pending'
    started.then(
      () => {
        state = 'started'
        node.started = true
        planted.started(node.driver)
        const maxMessageBytes = this.#options.maxMessageBytes?.(raftId)
        if (maxMessageBytes !== undefined) Object.assign(node.driver.core.options, { maxMessageBytes })
      },
      () => {
        state = 'failed'
      },
    )
    await this.clock.runUntil(() => state !== 'pending', 60_000)
    if ((state as string) === 'failed') {
      node.alive = false
      await started
    }
    return node
  }

  /** Kills a node's process, or cuts its power. With `unheard`, its messages in flight are lost too. */
  crash(raftId: number, power: boolean, unheard = false): void {
    const node = this.nodes.get(raftId)
    if (node?.alive !== true) return
    node.alive = false
    node.machineState.reset()
    this.network.detach(raftId, unheard)
    if (power) node.disk.crash()
    else node.disk.kill()
  }

  async restart(raftId: number): Promise<SimNode> {
    const node = this.nodes.get(raftId)
    if (node === undefined) throw new Error(`no node ${raftId}`)
    return this.start(
      raftId,
      node.driver.settings.start.mode === 'join' ? node.driver.settings.start : { mode: 'restart' },
      node.disk,
    )
  }

  /** Simulates `swarm init --force-new-cluster` on a stopped node. */
  async recover(raftId: number): Promise<SimNode> {
    return this.start(raftId, { mode: 'force-new-cluster' }, this.nodes.get(raftId)?.disk, this.clock.wallMs())
  }

  /** Starts `count` nodes and makes them voters of one cluster. */
  async form(count: number): Promise<void> {
    await this.start(1, { mode: 'bootstrap' })
    await this.clock.runUntil(() => this.leader() !== undefined, 10_000)
    for (let raftId = 2; raftId <= count; raftId += 1) {
      await this.start(raftId, { mode: 'join', peers: [memberNumber(1)] })
      await this.settle(this.driver(1).addLearner(memberNumber(raftId)), 10_000)
      await this.settle(this.driver(1).promote(raftId), 10_000)
    }
  }

  driver(raftId: number): RaftDriver {
    const node = this.nodes.get(raftId)
    if (node === undefined) throw new Error(`no node ${raftId}`)
    return node.driver
  }

  alive(): readonly SimNode[] {
    return [...this.nodes.values()].filter(isRunning)
  }

  /** The live leader of the highest term that is ready to serve. */
  leader(): SimNode | undefined {
    let best: SimNode | undefined
    for (const node of this.nodes.values()) {
      if (!isRunning(node) || !isLeaderReady(node.driver.core)) continue
      if (best === undefined || node.driver.core.term > best.driver.core.term) best = node
    }
    return best
  }

  /** Moves time until the promise settles; rejects when it has not within `limitMs`. */
  async settle<T>(promise: Promise<T>, limitMs: number): Promise<T> {
    let settled = false
    promise.then(
      () => {
        settled = true
      },
      () => {
        settled = true
      },
    )
    if (!(await this.clock.runUntil(() => settled, limitMs))) throw new Error(`not settled after ${limitMs} ms`)
    return promise
  }
}
