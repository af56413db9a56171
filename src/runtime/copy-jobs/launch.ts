/** Gives a job and its directories to a helper, and passes its bytes on. */
import { addAbortListener } from 'node:events'
import { closeSync } from 'node:fs'
import { Socket } from 'node:net'
import { PassThrough, Readable } from 'node:stream'
import pLimit from 'p-limit'
import { drained } from '../../shared/base/streams.ts'
import { openAlone, type FileOwners } from '../confined/index.ts'
import { decompress } from '../layers/compression.ts'
import { openSocketPair } from '../layers/linux/syscalls.ts'
import { Helper } from './helper.ts'
import { toError, type Report } from './reports.ts'
import type { CopyJobName, CopyJobRequest, CopyJobResult, DirectoryField } from './table.ts'

/** A helper needs a tenth of a second to start. So it waits this long for the next job of its subject. */
const IDLE_MS = 2_000
/** A helper needs some 50 MB. Further ones end with their job. */
const MAX_IDLE = 4
/**
 * Further jobs wait. Each kind has its own slots, so that slow clients or builds never delay the start of a container.
 */
const clientSlots = pLimit(32)
const buildSlots = pLimit(8)
const SLOTS = {
  statArchive: clientSlots,
  getArchive: clientSlots,
  putArchive: clientSlots,
  copyIntoImage: buildSlots,
  unpackIntoImage: buildSlots,
  copyDirectory: pLimit(8),
}
const QUEUED_BYTES = 2 << 20

export interface CopyJobOptions {
  /** Names the container or the build. Only jobs of the same subject share a helper. */
  readonly subject?: string
  /** The owners of the job's directories. They determine the helper's privileges. */
  readonly owners: FileOwners
  /** An archive, compressed or not. */
  readonly upload?: Readable | undefined
  readonly signal?: AbortSignal | undefined
}

type Request = Readonly<Partial<Record<DirectoryField, string>>>

/**
 * Runs a job of table.ts in a sandbox.
 *
 * @throws the job's error; the upload's error; internal `program-failed`, `file-job-lost`; the signal's reason
 */
export function runCopyJob<Name extends CopyJobName>(
  name: Name,
  request: CopyJobRequest<Name>,
  options: CopyJobOptions,
): Promise<CopyJobResult<Name>> {
  // The upload may fail before the job reads it. `decompress` then finds the error in the stream.
  options.upload?.on('error', () => undefined)
  const job = new CopyJob(options)
  const { signal } = options
  const whileQueued = signal && addAbortListener(signal, () => job.result.reject(signal.reason))
  void SLOTS[name](() => {
    whileQueued?.[Symbol.dispose]()
    return job.run(name, request)
  })
  return job.result.promise as Promise<CopyJobResult<Name>>
}

class CopyJob {
  readonly result = Promise.withResolvers<unknown>()
  readonly #ended = Promise.withResolvers<undefined>()
  readonly #failure = new AbortController()
  readonly #options: CopyJobOptions
  #archive: PassThrough | undefined

  constructor(options: CopyJobOptions) {
    this.#options = options
  }

  /** Resolves when the helper has let go of the directories. Never rejects. */
  async run(name: CopyJobName, request: Request): Promise<void> {
    try {
      const last = await this.#withHelper((helper) => this.#converse(helper, name, request))
      if (last.kind !== 'result') throw toError(last)
      this.result.resolve(last.result)
      this.#archive?.end()
    } catch (error) {
      this.result.reject(error)
      this.#archive?.destroy(error as Error)
    } finally {
      this.#ended.resolve(undefined)
    }
  }

  async #withHelper<T>(work: (helper: Helper) => Promise<T>): Promise<T> {
    const { owners, signal } = this.#options
    const subject = this.#options.subject?.concat(JSON.stringify(owners))
    const failed = AbortSignal.any([this.#failure.signal, ...(signal ? [signal] : [])])
    failed.throwIfAborted()
    const helper = takeIdle(subject) ?? (await Helper.start(owners))
    using _listener = addAbortListener(failed, () => void helper.stop(failed.reason))
    try {
      const result = await work(helper)
      keepIdle(subject, helper)
      return result
    } catch (error) {
      await helper.stop()
      throw error
    }
  }

  /** Returns the job's last report. */
  async #converse(
    helper: Helper,
    name: CopyJobName,
    request: Request,
  ): Promise<Exclude<Report, { kind: 'alive' | 'reading' | 'device' }>> {
    using opened = new DisposableStack()
    const bytes = opened.adopt(sendOrder(helper, name, request), (each) => each.destroy())
    const allRead = new Promise((resolve) => bytes.once('close', resolve))
    for (;;) {
      const report = await helper.readReport()
      if (report.kind === 'alive') continue
      if (report.kind === 'reading') this.#upload(bytes).catch((error: unknown) => this.#failure.abort(error))
      else if (report.kind === 'device') helper.respondToDeviceRequest(report)
      else if (report.kind === 'result' && report.hasArchive) this.#offerArchive(report.result as object, bytes)
      else {
        if (this.#archive) await allRead
        return report
      }
    }
  }

  async #upload(bytes: Socket): Promise<void> {
    const { stream } = await decompress(this.#options.upload ?? Readable.from([]))
    for await (const chunk of stream as AsyncIterable<Buffer>) {
      if (!bytes.writable) return
      if (!bytes.write(chunk)) await drained(bytes)
    }
    bytes.end()
  }

  #offerArchive(result: object, bytes: Socket): void {
    // The caller unmounts the directory when the archive closes, so that must wait for the helper.
    const destroy = (error: Error | null, done: (error: Error | null) => void): void => {
      this.#failure.abort()
      bytes.destroy()
      void this.#ended.promise.then(() => done(error))
    }
    // A reader that comes after a failure still finds the error in the stream.
    this.#archive = bytes.pipe(new PassThrough({ destroy }), { end: false }).on('error', () => undefined)
    this.result.resolve({ ...result, archive: this.#archive })
  }
}

/** Returns the socket for the job's upload or archive. */
function sendOrder(helper: Helper, name: CopyJobName, request: Request): Socket {
  using opened = new DisposableStack()
  const fds = new Map<DirectoryField, number>()
  if (request.source !== undefined) fds.set('source', opened.adopt(openAlone(request.source, 'read'), closeSync))
  if (request.target !== undefined) fds.set('target', opened.adopt(openAlone(request.target, 'write'), closeSync))
  const { reader, writer } = openSocketPair(QUEUED_BYTES)
  opened.adopt(reader, closeSync)
  // If the helper stops reading, its report has the real error. The socket closes by itself after its other end.
  const bytes = new Socket({ fd: writer }).on('error', () => undefined)
  helper.send({ name, request, directories: [...fds.keys()] }, [reader, ...fds.values()])
  return bytes
}

const idle = new Map<string | undefined, { readonly helper: Helper; readonly timer: NodeJS.Timeout }>()

function takeIdle(subject: string | undefined): Helper | undefined {
  const found = idle.get(subject)
  if (found === undefined) return undefined
  idle.delete(subject)
  clearTimeout(found.timer)
  if (found.helper.isRunning) return found.helper
  void found.helper.stop()
  return undefined
}

function keepIdle(subject: string | undefined, helper: Helper): void {
  if (subject === undefined || idle.has(subject) || idle.size >= MAX_IDLE) void helper.stop()
  else idle.set(subject, { helper, timer: setTimeout(() => void takeIdle(subject)?.stop(), IDLE_MS) })
}
