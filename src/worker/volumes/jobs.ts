/** Runs the phases of the operations for which this node is the working node. */
import { OperationPhase, type Volume, type VolumeOperation } from '../../../proto/gen/objects.ts'
import type { OperationReport } from '../../../proto/gen/volumes.ts'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { dataLoss, hasClass, messageOf, notImplemented } from '../../shared/base/errors.ts'
import { isBug, type Faults } from '../../shared/base/faults.ts'
import { KeyedQueue } from '../../shared/base/lifecycle.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { StagedVolume } from '../../runtime/volume/index.ts'
import type { VolumeComponents } from './contract.ts'

/** Pauses between attempts. Together they outlast a restart of the other node's daemon. Then the operation fails. */
const RETRY_PAUSES_MS = [100, 400, 1_500, 3_000, 5_000, 10_000, 10_000, 15_000, 15_000]
/** Each report of progress is a write to the store. */
const PROGRESS_PERIOD_MS = 2_000

interface Job {
  readonly abort: AbortController
  report: OperationReport
  progressAtMs: number
}

export interface JobComponents extends Pick<VolumeComponents, 'disk' | 'extensions'> {
  readonly nodeId: string
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
  /** Called when a job has news, and when it has ended. */
  changed(): void
}

export class VolumeJobs {
  readonly #components: JobComponents
  /** By `<volume id>/<operation id>/<phase>`. A job stays until the store shows its result. */
  readonly #jobs = new Map<string, Job>()
  /** A job of a volume starts when the aborted one before it has ended. */
  readonly #queue = new KeyedQueue()
  /** The operation ids of the jobs that have not ended, by their promises. */
  readonly #running = new Map<Promise<void>, string>()

  constructor(components: JobComponents) {
    this.#components = components
  }

  /** Starts the jobs that the volumes need, and aborts all others. */
  follow(volumes: readonly Volume[]): void {
    const desired = new Set<string>()
    for (const volume of volumes) {
      const { operation } = volume
      if (operation?.nodeId !== this.#components.nodeId || operation.done) continue
      if (operation.phase === OperationPhase.STOPPING) continue
      const key = `${volume.id}/${operation.id}/${operation.phase}`
      desired.add(key)
      if (!this.#jobs.has(key)) this.#jobs.set(key, this.#start(volume, operation))
    }
    for (const [key, { abort }] of this.#jobs) {
      if (desired.has(key)) continue
      abort.abort(new Error('the operation has ended'))
      this.#jobs.delete(key)
    }
  }

  /** Returns true while a job may still write to the staged volume. */
  isWriting({ operationId }: StagedVolume): boolean {
    return this.#running.values().some((id) => id === operationId)
  }

  /** Returns the reports that the store does not show yet. */
  reports(volumes: readonly Volume[]): readonly OperationReport[] {
    return volumes.flatMap(({ id, operation }) => {
      const report = operation && this.#jobs.get(`${id}/${operation.id}/${operation.phase}`)?.report
      return report && (report.done || report.error !== '' || report.copiedBytes > operation.copiedBytes) ? report : []
    })
  }

  async stop(): Promise<void> {
    this.follow([])
    await Promise.all(this.#running.keys())
  }

  #start(volume: Volume, operation: VolumeOperation): Job {
    const { id: operationId, phase } = operation
    const report = { volumeId: volume.id, operationId, phase, done: false, copiedBytes: 0, dataId: '', error: '' }
    const job: Job = { abort: new AbortController(), report, progressAtMs: -Infinity }
    const running = this.#queue
      .run(volume.id, () => this.#runWithRetries(job, volume, operation))
      .then(
        (dataId) => void (job.report = { ...job.report, done: true, dataId }),
        (error: unknown) => void (job.report = { ...job.report, error: messageOf(error) }),
      )
      .then(() => {
        this.#running.delete(running)
        this.#components.changed()
      })
    this.#running.set(running, operationId)
    return job
  }

  async #runWithRetries(job: Job, volume: Volume, operation: VolumeOperation): Promise<string> {
    const { clock, logger, faults } = this.#components
    const { signal } = job.abort
    for (let attempt = 0; ; attempt += 1) {
      const startMs = clock.monotonicMs()
      try {
        return await this.#run(job, volume, operation)
      } catch (error) {
        signal.throwIfAborted()
        // The failure undoes the operation, so that the volume's tasks can start again.
        if (isBug(error))
          faults.note({ part: 'operation on a volume', object: { type: 'volume', id: volume.id } }, error)
        // A copy of many hours may lose its connection several times.
        if (clock.monotonicMs() - startMs > 10 * 60_000) attempt = 0
        const pauseMs = hasClass(error, 'unavailable') ? RETRY_PAUSES_MS[attempt] : undefined
        logger.warn(
          { volume: volume.name, error: messageOf(error), retryMs: pauseMs },
          'an operation on a volume fails',
        )
        if (pauseMs === undefined) throw error
        await sleep(clock, pauseMs, signal)
      }
    }
  }

  /** Returns the data id of the staged volume. */
  async #run(job: Job, volume: Volume, operation: VolumeOperation): Promise<string> {
    const { disk, extensions } = this.#components
    const { signal } = job.abort
    signal.throwIfAborted()
    const operator = extensions()
      .map((extension) => extension.operator?.(volume))
      .find((found) => found !== undefined)
    if (operator === undefined) throw notImplemented('operation-unknown', 'the node does not know this operation')
    const staged = await this.#stage(volume, operation)
    if (staged.sealed) return staged.dataId
    const request = { volume, operation, staged, signal, progress: (bytes: number) => this.#progress(job, bytes) }
    const isLast = operation.phase === OperationPhase.FINISHING
    await (isLast ? operator.finish(request) : operator.prepare(request))
    if (!isLast) for (const extension of extensions()) await extension.beforeStop?.(request)
    signal.throwIfAborted()
    await disk.flush(staged.dataId, { seal: isLast })
    return staged.dataId
  }

  async #stage({ name, labels }: Volume, { id, phase, driver }: VolumeOperation): Promise<StagedVolume> {
    const { disk } = this.#components
    const known = disk.staged().find((staged) => staged.operationId === id && staged.name === name)
    if (known !== undefined) return known
    if (phase !== OperationPhase.PREPARING) throw dataLoss('staged-volume-lost', `the copy of volume ${name} is gone`)
    return await disk.stage({ name, labels, driver: driver ?? { name: 'local', options: {} } }, id)
  }

  #progress(job: Job, copiedBytes: number): void {
    const nowMs = this.#components.clock.monotonicMs()
    if (copiedBytes <= job.report.copiedBytes || nowMs - job.progressAtMs < PROGRESS_PERIOD_MS) return
    job.progressAtMs = nowMs
    job.report = { ...job.report, copiedBytes: Math.floor(copiedBytes) }
    this.#components.changed()
  }
}
