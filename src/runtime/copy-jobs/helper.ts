/** Starts the helper process (process.ts) in its sandbox, and exchanges messages with it. */
import { closeSync } from 'node:fs'
import { join } from 'node:path'
import { receiveDescriptors, sendDescriptors } from '../../shared/base/descriptor-messages.ts'
import { internalError } from '../../shared/base/errors.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import {
  choosePrivileges,
  NODE_MIN_MEMORY_BYTES,
  NODE_MOUNTS,
  runConfined,
  type ConfinedProgram,
  type FileOwners,
  type SandboxPrivileges,
} from '../confined/index.ts'
import { openSocketPair } from '../layers/linux/syscalls.ts'
import type { Owner } from '../tree/index.ts'
import { createDevice, type DeviceToCreate } from './devices.ts'
import { readMessages } from './messages.ts'
import { toReport, type Report } from './reports.ts'
import type { CopyOrder } from './table.ts'

const PROGRAM = join(import.meta.dirname, import.meta.filename.endsWith('.ts') ? 'process.ts' : 'copy-job.js')
/** Enough for the names of the largest COPY. It includes memory that V8 only reserves. */
const MAX_MEMORY_BYTES = 4 * 2 ** 30
/** An error can quote the names of an archive's entry. A helper that sends a longer report is killed. */
const MAX_REPORT_LENGTH = 16 << 20
const SOCKET_BYTES = 64 << 10

const awaitedReports = new Set<Promise<unknown>>()

/** Resolves when each helper with a job has shown that it does not hang. */
export const awaitHelpers = (): Promise<unknown> => Promise.allSettled(awaitedReports)

export class Helper {
  readonly #stop = new AbortController()
  readonly #program: ConfinedProgram
  readonly #reports: AsyncIterator<unknown>
  readonly #socket: number
  readonly #owner: Owner

  /** @throws failed-precondition `program-missing`; the system's error */
  static async start(owners: FileOwners): Promise<Helper> {
    using privileges = await choosePrivileges(owners)
    return new Helper(privileges)
  }

  private constructor(privileges: SandboxPrivileges) {
    const { reader, writer } = openSocketPair(SOCKET_BYTES)
    const { NODE_COMPILE_CACHE } = process.env
    try {
      this.#program = runConfined({
        command: [process.execPath, '--v8-pool-size=1', PROGRAM],
        privileges,
        mounts: NODE_MOUNTS,
        env: { NODE_COMPILE_CACHE },
        proc: true,
        minMemoryBytes: NODE_MIN_MEMORY_BYTES,
        maxMemoryBytes: MAX_MEMORY_BYTES,
        socket: reader,
        signal: this.#stop.signal,
      })
    } catch (error) {
      closeSync(writer)
      throw error
    } finally {
      closeSync(reader)
    }
    this.#socket = writer
    this.#owner = privileges.kind === 'namespace' ? privileges.onHost : { uid: 0, gid: 0 }
    this.#reports = readMessages(this.#program.stdout, MAX_REPORT_LENGTH)
  }

  get isRunning(): boolean {
    return !this.#stop.signal.aborted && this.#program.stdin.writable
  }

  /** @throws the system's error */
  send(order: CopyOrder, fds: readonly number[]): void {
    sendDescriptors(this.#socket, fds)
    this.#write(order)
  }

  /**
   * Creates a device in the directory whose descriptor the helper has sent, and tells it the result.
   *
   * @throws internal `file-job-lost`
   */
  respondToDeviceRequest(request: DeviceToCreate): void {
    if (this.#program.stdin.writableLength > MAX_REPORT_LENGTH)
      throw internalError('file-job-lost', 'the process that copies the files does not read its responses')
    try {
      using opened = new DisposableStack()
      const [directory = -1] = receiveDescriptors(this.#socket, 1).map((fd) => opened.adopt(fd, closeSync))
      createDevice(directory, request, this.#owner)
      this.#write(null)
    } catch (error) {
      this.#write(toReport(error))
    }
  }

  #write(message: object | null): void {
    this.#program.stdin.write(`${JSON.stringify(message)}\n`)
  }

  /** @throws internal `program-failed`, `file-job-lost`; resource-exhausted `no-memory`; the reason of `stop` */
  async readReport(): Promise<Report> {
    const reading = this.#reports.next()
    awaitedReports.add(reading)
    const next = await reading.catch((error: unknown) => this.stop(error))
    awaitedReports.delete(reading)
    this.#stop.signal.throwIfAborted()
    if (next?.done === false) return next.value as Report
    await this.#program.ended
    throw internalError('file-job-lost', 'the process that copies the files has ended unexpectedly')
  }

  /** Kills the helper. Resolves when it has ended, and never rejects. */
  async stop(reason?: unknown): Promise<undefined> {
    if (!this.#stop.signal.aborted) closeSync(this.#socket)
    this.#stop.abort(reason)
    await whenSettled(this.#program.ended)
  }
}
