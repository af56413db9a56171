/**
 * Measures this node, stores the samples, and responds to the managers. On a manager, it also keeps the copy of all
 * nodes.
 */
import { rm } from 'node:fs/promises'
import type { Clock, Timer } from '../../../shared/base/clock.ts'
import { readDate } from '../../../shared/base/dates.ts'
import { messageOf, unavailable } from '../../../shared/base/errors.ts'
import { SerialQueue } from '../../../shared/base/lifecycle.ts'
import type { Faults } from '../../../shared/base/faults.ts'
import type { Logger } from '../../../shared/base/logger.ts'
import type { Peers } from '../../../shared/peer/index.ts'
import { DatabaseThread } from '../database-thread.ts'
import type { DiskRoom, MetricsDatabase } from './database.ts'
import { Sampler, type NodeReading } from './sampler.ts'
import { mergeMeasurements, SAMPLE_MS, type Sample } from './samples.ts'
import { MINUTE_MS, type SeriesLayer, type SeriesQuery, type Source } from './tiers.ts'

export interface RecorderComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
  readonly peers: Pick<Peers, 'onCall' | 'askAll'>
  /** Returns undefined outside a cluster. */
  node(): { readonly nodeId: string; readonly isManager: boolean } | undefined
  read(): Promise<NodeReading>
  room(): DiskRoom
}

const SAMPLES_PER_MINUTE = MINUTE_MS / SAMPLE_MS
/** The thread stays this long after a query, because an open dashboard soon asks again. */
const LINGER_MS = 25_000
/** Managers copy a minute one sample after its end, when all nodes have measured it. */
const COPY_AT = 1
/** While the disk hangs, older samples are dropped. */
const MAX_UNSAVED = 5 * SAMPLES_PER_MINUTE
/** Further queries are refused, so that they cannot crowd out the writes. */
const MAX_READS = 30
/** `docker info` warns after so many failures in a row. */
const LASTING_FAILURES = 3
/** Part of the daemon's time to stop. */
const LAST_SAVE_MS = 1_000

export class MetricsRecorder {
  sampler = new Sampler()
  readonly #components: RecorderComponents
  readonly #options: { readonly directory: string; readonly threadUrl: URL }
  #database: DatabaseThread<MetricsDatabase> | undefined
  #timer: Timer | undefined
  /** The last two minutes, for the managers' copies. */
  #recent: readonly Sample[] = []
  #unsaved: readonly Sample[] = []
  readonly #saves = new SerialQueue()
  #lingerUntilMs = 0
  #reads = 0
  /** The reasons of the failures since the last successful write. */
  #failures: readonly string[] = []

  constructor(components: RecorderComponents, options: { readonly directory: string; readonly threadUrl: URL }) {
    this.#components = components
    this.#options = options
    const { peers } = components
    peers.onCall('metrics.current', async (request) => this.sampler.report(request === 'totals'))
    peers.onCall('metrics.minute', async () => this.#lastMinute())
    peers.onCall('metrics.series', async (query) => {
      await this.#save()
      return this.read('own', this.#node().nodeId, query)
    })
  }

  /** Starts to measure, when the node's agent starts. */
  start(): void {
    if (this.#timer !== undefined) return
    this.#schedule()
    void this.#sample(0)
  }

  /** Stops measuring, and stores the last samples. */
  async stop(): Promise<void> {
    this.#timer?.clear()
    this.#timer = undefined
    this.sampler = new Sampler()
    this.#recent = []
    this.#failures = []
    const limit = this.#components.clock.after(LAST_SAVE_MS, () => void this.#database?.stop())
    await this.#save()
    limit.clear()
    await this.#database?.release()
  }

  /** Deletes all metrics, when the node leaves its cluster. */
  async erase(): Promise<void> {
    this.#unsaved = []
    await this.stop()
    await this.#database?.stop()
    await rm(this.#options.directory, { recursive: true, force: true })
  }

  warnings(): readonly string[] {
    const reason = this.#failures[LASTING_FAILURES - 1]
    return reason === undefined ? [] : [`Metrics are not recorded: ${reason}`]
  }

  /** @throws unavailable `metrics-failed`, `metrics-busy` */
  async read(source: Source, nodeId: string, query: SeriesQuery): Promise<readonly SeriesLayer[]> {
    this.#lingerUntilMs = this.#components.clock.monotonicMs() + LINGER_MS
    if (this.#reads >= MAX_READS) throw unavailable('metrics-busy', 'too many queries of metrics are waiting')
    this.#reads += 1
    return this.#open()
      .call('read', source, nodeId, query)
      .finally(() => (this.#reads -= 1))
  }

  /** All nodes measure at the same times of the clock, so that their samples can be added. */
  #schedule(): void {
    const { clock } = this.#components
    // A timer may fire a moment early. That must not cause a second sample.
    const tick = Math.ceil((clock.wallMs() + SAMPLE_MS / 10) / SAMPLE_MS)
    this.#timer = clock.after(tick * SAMPLE_MS - clock.wallMs(), () => {
      this.#schedule()
      void this.#tick(Math.round(clock.wallMs() / SAMPLE_MS))
    })
  }

  async #tick(tick: number): Promise<void> {
    const { clock, node } = this.#components
    await this.#sample((tick - 1) * SAMPLE_MS)
    if (tick % SAMPLES_PER_MINUTE === COPY_AT || this.#unsaved.length > SAMPLES_PER_MINUTE) {
      const isCopyDue = tick % SAMPLES_PER_MINUTE === COPY_AT && node()?.isManager === true
      // One start of the thread serves both.
      const copies = isCopyDue ? await this.#askMinutes((tick - COPY_AT) * SAMPLE_MS - MINUTE_MS) : []
      await this.#save()
      if (this.#timer !== undefined) await this.#write('copy', copies)
    }
    if (clock.monotonicMs() >= this.#lingerUntilMs) await this.#database?.release()
  }

  async #sample(startMs: number): Promise<void> {
    const { sampler } = this
    try {
      const measurements = sampler.measure(await this.#components.read())
      if (measurements.length === 0 || sampler !== this.sampler) return
      const sample = { nodeId: this.#node().nodeId, startMs, measurements }
      this.#recent = [...this.#recent, sample].slice(-2 * SAMPLES_PER_MINUTE)
      this.#unsaved = [...this.#unsaved, sample].slice(-MAX_UNSAVED)
    } catch (error) {
      this.#fail(error)
    }
  }

  #lastMinute(): Sample['measurements'] {
    const minute = Math.floor(this.#components.clock.wallMs() / MINUTE_MS) - 1
    const samples = this.#recent.filter(({ startMs }) => Math.floor(startMs / MINUTE_MS) === minute)
    return mergeMeasurements(samples.flatMap(({ measurements }) => measurements))
  }

  /** The time is the manager's, because a node must not choose which part of the copy it fills. */
  async #askMinutes(startMs: number): Promise<readonly Sample[]> {
    const { peers, logger } = this.#components
    const skip = (error: unknown): [] => (logger.debug({ reason: messageOf(error) }, 'metrics not copied'), [])
    const responses = await peers.askAll('metrics.minute', {}, { timeoutMs: SAMPLE_MS / 2 }).catch(skip)
    return responses.flatMap(({ nodeId, reply, error }) => {
      const measurements = error ? skip(error) : reply
      return measurements.length === 0 ? [] : { nodeId, startMs, measurements }
    })
  }

  /** Resolves when all samples so far are written or lost. A second attempt could add them twice. */
  #save(): Promise<void> {
    const save = (): Promise<void> => {
      const samples = this.#unsaved
      this.#unsaved = []
      return this.#write('own', samples)
    }
    return this.#saves.run(save)
  }

  async #write(source: Source, samples: readonly Sample[]): Promise<void> {
    if (samples.length === 0 || this.#components.node() === undefined) return
    try {
      await this.#open().call('add', source, samples, this.#components.room(), readDate(this.#components.clock))
      if (source === 'own') this.#failures = []
    } catch (error) {
      this.#fail(error)
    }
  }

  #fail(error: unknown): void {
    const { logger, room } = this.#components
    const reason = messageOf(error)
    if (this.#failures.length === 0) logger.warn({ reason }, 'metrics are not recorded')
    // A full disk has its own warning.
    this.#failures = room() === 'none' ? [reason] : [...this.#failures, reason].slice(-LASTING_FAILURES)
  }

  #node(): { readonly nodeId: string } {
    const node = this.#components.node()
    if (node === undefined) throw unavailable('not-in-swarm', 'this node is not part of a swarm')
    return node
  }

  #open(): DatabaseThread<MetricsDatabase> {
    const { directory, threadUrl } = this.#options
    return (this.#database ??= new DatabaseThread(this.#components, 'metrics', threadUrl, { path: directory }))
  }
}
