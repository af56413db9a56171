/** Runs one job in a new process (process.ts), and kills that process when it hangs. */
import { fork, type ChildProcess } from 'node:child_process'
import { join } from 'node:path'
import { PassThrough, type Duplex } from 'node:stream'
import pLimit from 'p-limit'
import type { Clock } from '../../shared/base/clock.ts'
import { deadlineExceeded, internalError } from '../../shared/base/errors.ts'
import { untilAborted } from '../../shared/base/lifecycle.ts'
import { guardSpawn } from '../../shared/base/program.ts'
import { readSpareMemory } from '../confined/index.ts'
import { toError, type Report } from '../copy-jobs/index.ts'
import type { JobName, JobStreams } from './table.ts'

const PROGRAM = join(import.meta.dirname, import.meta.filename.endsWith('.ts') ? 'process.ts' : 'file-job.js')
/** A job fails when one system call, or its wait for a free slot, takes this long. */
const REPORT_TIMEOUT_MS = 60_000
/** A process needs some 50 MB. It keeps its slot until it has ended, because a FUSE server can delay even SIGKILL. */
const slots = pLimit(32)
/** Users can ask for any number of plans. Their jobs wait in a separate queue, so that they delay no container. */
const planSlots = pLimit(4)
/** A limited job fails beyond this size. The records of the largest projects need less than half of it. */
const MAX_HEAP_MB = 384
/** The kernel sends the first, and Node.js the second when its heap is full. */
const NO_MEMORY_SIGNALS = ['SIGKILL', 'SIGABRT']

export interface JobProcessOptions extends JobStreams {
  readonly clock: Clock
}

/** The message that the process receives. */
export interface FileJobMessage {
  readonly name: JobName
  readonly request: unknown
  readonly isLimited?: boolean
}

export function runInProcess(message: FileJobMessage, options: JobProcessOptions): Promise<unknown> {
  const job = new JobProcess(options)
  const queue = message.name === 'compareSeed' ? planSlots : slots
  void queue(() => job.run(message))
  return untilAborted(job.result.promise, job.failed)
}

/** A job without a fixed limit gets the memory that the node can spare. */
function planHeapOptions({ isLimited }: FileJobMessage): string[] {
  if (isLimited) return [`--max-old-space-size=${MAX_HEAP_MB}`, '--max-semi-space-size=8']
  return [`--max-old-space-size=${Math.max(MAX_HEAP_MB, Math.floor(readSpareMemory() / 2 ** 20))}`]
}

class JobProcess {
  readonly result = Promise.withResolvers<unknown>()
  readonly failed: AbortSignal
  readonly #failure = new AbortController()
  readonly #options: JobProcessOptions
  #timer: ReturnType<Clock['after']> | undefined
  #archive: PassThrough | undefined

  constructor(options: JobProcessOptions) {
    this.#options = options
    this.failed = AbortSignal.any([this.#failure.signal, ...(options.signal ? [options.signal] : [])])
    this.#expectReport()
  }

  /** Resolves when the process has exited. Never rejects. */
  async run(job: FileJobMessage): Promise<void> {
    try {
      this.failed.throwIfAborted()
      const child = this.#start(job)
      const status = await new Promise((resolve, reject) => child.on('close', resolve).on('error', reject))
      if (status !== 0) {
        const why = NO_MEMORY_SIGNALS.includes(child.signalCode ?? '') ? ', probably for lack of memory' : ''
        throw internalError('file-job-lost', `the process for ${job.name} has ended unexpectedly${why}`)
      }
      this.#archive?.end()
    } catch (error) {
      this.#failure.abort(error)
    } finally {
      this.#timer?.clear()
    }
  }

  #start(job: FileJobMessage): ChildProcess {
    // The child's `alive` reports need libuv's pool. With only one thread in it, a hanging call stops the reports.
    const env = { ...process.env, UV_THREADPOOL_SIZE: '1' }
    const execArgv = planHeapOptions(job)
    const child = guardSpawn(fork(PROGRAM, { execArgv, env, stdio: ['ignore', 'ignore', 'ignore', 'ipc', 'pipe'] }))
    const bytes = child.stdio[4] as Duplex
    // Ignore errors of the pipe. If the child stops reading, its report has the real error.
    bytes.on('error', () => undefined)
    this.#options.upload?.on('error', (error) => this.#failure.abort(error)).pipe(bytes)
    this.failed.addEventListener('abort', () => {
      child.kill('SIGKILL')
      bytes.destroy()
      this.#archive?.destroy(this.failed.reason as Error)
    })
    child.on('message', (report: Report) => this.#receive(report, bytes))
    child.send(job)
    return child
  }

  #receive(report: Report, bytes: Duplex): void {
    this.#expectReport()
    if (report.kind === 'refused' || report.kind === 'failed') this.#failure.abort(toError(report))
    if (report.kind !== 'result') return
    if (report.hasArchive) {
      this.#archive = bytes.pipe(new PassThrough(), { end: false })
      // A reader that comes after a failure still finds the error in the stream.
      this.#archive.on('error', () => undefined).on('close', () => this.#failure.abort())
    }
    this.result.resolve(report.hasArchive ? { ...(report.result as object), archive: this.#archive } : report.result)
  }

  #expectReport(): void {
    this.#timer?.clear()
    this.#timer = this.#options.clock.after(REPORT_TIMEOUT_MS, () => {
      const message = `the file system of a volume has not responded for ${REPORT_TIMEOUT_MS / 1_000} seconds`
      this.#failure.abort(deadlineExceeded('file-system-hangs', message, { hint: 'check its server or plugin' }))
    })
  }
}
