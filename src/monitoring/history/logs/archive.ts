/**
 * The node's archive of log files, as essaimd sees it. It only renames files, and leaves all other work to `tidy.ts`.
 */
import { mkdir, open, rename, rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { Clock } from '../../../shared/base/clock.ts'
import { readDate } from '../../../shared/base/dates.ts'
import { messageOf, systemErrorCode } from '../../../shared/base/errors.ts'
import type { Faults } from '../../../shared/base/faults.ts'
import type { Logger } from '../../../shared/base/logger.ts'
import { ReconcileLoop } from '../../../shared/base/reconcile-loop.ts'
import type { TaskLog } from '../../../engine/contract.ts'
import { SerialQueue } from '../../../shared/base/lifecycle.ts'
import type { ArchiveLimits, JobReport } from './contract.ts'
import { readJsonLines, type LogJobs } from './jobs.ts'
import { formatDirectoryName, formatSegmentName, listNames, measureRoom, readFirstNs } from './layout.ts'

/**
 * So many new bytes are compressed immediately. Less waits, so that a crash loop does not start a process each time.
 */
const PROMPT_BYTES = 2 ** 20
const SMALL_FILES_MS = 5 * 60_000
const FULL_DISK_MS = 10_000
const SHRINK_TIMEOUT_MS = 60_000
/** Without new files, only age deletes any. */
const IDLE_MS = 3_600_000

export interface ArchiveComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
  readonly jobs: LogJobs
}

export class LogArchive {
  readonly directory: string
  readonly #components: ArchiveComponents
  readonly #limits: ArchiveLimits
  readonly #loop: ReconcileLoop
  readonly #tidying = new SerialQueue()
  /** Bytes that were added since the last `tidy` job began. The previous essaimd may have left some. */
  #newBytes = 1
  #tidiedMs: number
  #isClosed = false

  constructor(components: ArchiveComponents, options: ArchiveLimits & { readonly directory: string }) {
    this.#components = components
    this.directory = options.directory
    this.#limits = { maxBytes: options.maxBytes, maxAgeMs: options.maxAgeMs }
    this.#tidiedMs = components.clock.monotonicMs()
    const failed = 'cannot compress or delete archived logs'
    this.#loop = new ReconcileLoop(components, {
      part: 'cleanup of the log archive',
      failed,
      round: (signal) => this.#maybeTidy(signal),
    })
  }

  start(): void {
    this.#loop.kick()
  }

  stop(): Promise<void> {
    return this.#loop.stop()
  }

  /** Moves a file of a task's log into the archive, if there is room. Never rejects. */
  async keep({ serviceId, serviceName, stack, slot, taskId }: TaskLog, file: string): Promise<void> {
    if (this.#isClosed || this.#limits.maxBytes === 0) return
    try {
      const encoding = file.endsWith('.gz') ? '.gz' : ''
      await using handle = await open(file)
      const firstNs = await readFirstNs(handle, encoding === '.gz')
      if (firstNs === undefined || (await measureRoom(file)) < 0) return
      const directory = join(this.directory, formatDirectoryName({ id: serviceId, name: serviceName, stack }))
      await mkdir(directory, { recursive: true, mode: 0o700 })
      await rename(file, join(directory, formatSegmentName({ firstNs, slot, taskId, encoding })))
      const { size } = await handle.stat()
      this.#newBytes += size
    } catch (error) {
      if (systemErrorCode(error) !== 'ENOENT')
        this.#components.logger.warn({ task: taskId, reason: messageOf(error) }, "cannot archive a task's log")
    }
  }

  /** Deletes all files, and keeps no more until `reopen`. The next cluster of this node must not see them. */
  async erase(): Promise<void> {
    this.#isClosed = true
    await rm(this.directory, { recursive: true, force: true, maxRetries: 3 }).catch((error: unknown) =>
      this.#components.logger.warn(
        { directory: this.directory, reason: messageOf(error) },
        'cannot delete the archived logs',
      ),
    )
  }

  reopen(): void {
    this.#isClosed = false
  }

  /** Deletes so many bytes of the oldest logs, because other work needs the space. */
  async shrink(yieldBytes: number): Promise<void> {
    if ((await listNames(this.directory)).length === 0) return
    await this.#tidying.run(() => this.#tidy({ ...this.#limits, yieldBytes }, AbortSignal.timeout(SHRINK_TIMEOUT_MS)))
  }

  async #maybeTidy(signal: AbortSignal): Promise<void> {
    if (!(await this.#isDue())) return
    this.#newBytes = 0
    this.#tidiedMs = this.#components.clock.monotonicMs()
    await this.#tidying.run(() => this.#tidy(this.#limits, signal))
  }

  async #tidy(limits: ArchiveLimits, signal: AbortSignal): Promise<void> {
    let last: JobReport = {}
    const { clock, jobs } = this.#components
    const date = readDate(clock)
    const job = jobs.start({ kind: 'tidy', directory: this.directory, limits: { ...limits, date } }, signal)
    for await (const report of readJsonLines<JobReport>(job.output)) {
      if (report.problem !== undefined) throw new Error(report.problem)
      last = { ...last, ...report }
    }
    if (last.done !== true) throw new Error('the process has exited unexpectedly')
    if (last.postponed) this.#newBytes += PROMPT_BYTES
  }

  async #isDue(): Promise<boolean> {
    if (this.#newBytes >= PROMPT_BYTES) return true
    const waitedMs = this.#components.clock.monotonicMs() - this.#tidiedMs
    if (waitedMs < FULL_DISK_MS || (await listNames(this.directory)).length === 0) return false
    return waitedMs >= (this.#newBytes > 0 ? SMALL_FILES_MS : IDLE_MS) || (await measureRoom(this.directory)) < 0
  }
}
