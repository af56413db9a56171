/**
 * Forwards one container's log line by line, starting after the last forwarded line.
 *
 * The log file is the buffer. While the destination is unreachable, the container keeps writing to its log. Those lines
 * are sent later, unless rotation has deleted them. A line is sent twice only after a power failure, or if this process
 * is killed between sending the line and storing its position.
 */
import { closeSync, constants, openSync, readFileSync, writeSync } from 'node:fs'
import { dirname } from 'node:path'
import { computeBackoffMs, type BackoffSchedule } from '../../shared/base/backoff.ts'
import { sleepUnlessAborted, type Clock } from '../../shared/base/clock.ts'
import { untilDiskResponds } from '../../shared/base/disk-gate.ts'
import { messageOf, systemErrorCode } from '../../shared/base/errors.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { closeAll, openLogFiles } from './files.ts'
import { LogFollower, type OnContainerEnd, type PlacedBatch } from './follow.ts'
import { LineReader } from './lines.ts'
import { MessageAssembly } from './messages.ts'
import type { LogMessage, LogTarget } from './targets/contract.ts'

/** How far a log has been forwarded. It is stored beside the log, and the next daemon continues from there. */
interface LogPosition {
  /** Inode of a log file. */
  readonly inode: number
  /** Offset in that file, in bytes. */
  readonly offset: number
  /** Number of lines after the offset that were forwarded as well. */
  readonly lines: number
}

/**
 * The file always has this length and is written in one call. After a crash it holds either the old or the new
 * position.
 */
const POSITION_BYTES = 64

/** Reads the stored position. Returns undefined when nothing was forwarded yet. */
function readPosition(path: string): LogPosition | undefined {
  try {
    const [inode, offset, lines] = readFileSync(path, 'latin1').trim().split(' ').map(Number)
    return inode === undefined ||
      offset === undefined ||
      lines === undefined ||
      [inode, offset, lines].some((value) => !Number.isSafeInteger(value))
      ? undefined
      : { inode, offset, lines }
  } catch (error) {
    if (systemErrorCode(error) === 'ENOENT') return undefined
    throw error
  }
}

class PositionFile {
  readonly #fd: number

  constructor(path: string) {
    this.#fd = openSync(path, constants.O_WRONLY | constants.O_CREAT, 0o600)
  }

  /** The file is not synced. After a power failure, the last lines may be sent twice. */
  write({ inode, offset, lines }: LogPosition): void {
    writeSync(this.#fd, `${`${inode} ${offset} ${lines}`.padEnd(POSITION_BYTES - 1)}\n`, 0, 'latin1')
  }

  close(): void {
    closeSync(this.#fd)
  }
}

const RETRY_BACKOFF: BackoffSchedule = { firstMs: 250, maxMs: 10_000 }

export interface ForwardingOptions {
  readonly logPath: string
  readonly placePath: string
  readonly maxFiles: number
  /** An open connection to the destination. If undefined, the connection is opened when there is something to send. */
  readonly target: LogTarget | undefined
  readonly open: () => Promise<LogTarget>
  /** Forwarding starts after this promise has resolved. */
  readonly after: Promise<void>
  readonly clock: Clock
  readonly logger: Logger
}

export class LogForwarder {
  readonly #options: ForwardingOptions
  readonly #stop = new AbortController()
  readonly #assembly = new MessageAssembly()
  #target: LogTarget | undefined
  #follower: LogFollower | undefined
  /** Position after the last line that was read. Its message may not be complete, and then it is not sent yet. */
  #reached: LogPosition | undefined
  /** Resolves when all lines of an exited container are sent, or when the forwarder was stopped. */
  readonly done: Promise<void>

  constructor(options: ForwardingOptions, onEnd: OnContainerEnd) {
    this.#options = options
    this.#target = options.target
    this.done = this.#run(onEnd).catch((error: unknown) => {
      options.logger.warn({ log: options.logPath, reason: messageOf(error) }, 'log forwarding stopped')
    })
  }

  /** True while a rotated file still has to be sent. That file must not be compressed. */
  get behind(): boolean {
    return this.#follower?.behind ?? false
  }

  /** Stops forwarding. The next forwarder continues with the remaining lines. */
  async stop(): Promise<void> {
    this.#stop.abort()
    // Closing the connection ends a send that hangs.
    this.#target?.close()
    await this.done
  }

  #stopped(): boolean {
    return this.#stop.signal.aborted
  }

  async #run(onEnd: OnContainerEnd): Promise<void> {
    const { logPath, placePath, maxFiles, after } = this.#options
    const containersDirectory = dirname(dirname(placePath))
    await after
    if (this.#stopped()) {
      this.#target?.close()
      return
    }
    const follower = new LogFollower(logPath, maxFiles, new LineReader(), onEnd, this.#stop.signal)
    this.#follower = follower
    const place = readPosition(placePath)
    const places = new PositionFile(placePath)
    try {
      await this.#begin(follower, place)
      let skipped = place?.lines ?? 0
      for await (const batch of follower.placedBatches()) {
        if (batch.inode !== place?.inode || batch.offset !== place.offset) skipped = 0
        await untilDiskResponds(containersDirectory)
        await this.#sendAll(batch, skipped, places)
        if (this.#stopped()) return
        if (batch.lines.length > 0) skipped = 0
      }
      for (const message of this.#assembly.rest()) if (!(await this.#send(message))) return
      await untilDiskResponds(containersDirectory)
      if (this.#reached) places.write(this.#reached)
    } finally {
      this.#target?.close()
      places.close()
      await follower.close()
    }
  }

  /**
   * Starts at the file of the last forwarded line. If rotation has deleted that file, starts at the oldest remaining
   * one.
   */
  async #begin(follower: LogFollower, place: LogPosition | undefined): Promise<void> {
    const files = await openLogFiles(this.#options.logPath, this.#options.maxFiles)
    try {
      const known = files.find(({ inode }) => inode === place?.inode)
      if (place && !known)
        this.#options.logger.warn(
          { log: this.#options.logPath },
          'log rotation dropped lines before they were forwarded',
        )
      await follower.beginAt(known ?? files.find(({ compressed }) => !compressed), known && place ? place.offset : 0)
    } finally {
      await closeAll(files)
    }
  }

  async #sendAll({ lines, inode, offset }: PlacedBatch, skipped: number, places: PositionFile): Promise<void> {
    if (lines.length === 0 && this.#assembly.empty) places.write({ inode, offset, lines: skipped })
    for (const [index, line] of lines.entries()) {
      if (index < skipped) continue
      const message = this.#assembly.add(line)
      if (message && !(await this.#send(message))) return
      this.#reached = { inode, offset, lines: index + 1 }
      // Do not store a position inside a partial line: its start would be lost if this process exited now.
      if (this.#assembly.empty) places.write(this.#reached)
    }
  }

  /** Retries until the destination has accepted the message. Returns false when the forwarder was stopped before. */
  async #send(message: LogMessage): Promise<boolean> {
    const { open, clock, logger, logPath } = this.#options
    for (let attempts = 1; !this.#stopped(); attempts += 1) {
      try {
        this.#target ??= await open()
        await this.#target.send(message)
        return true
      } catch (error) {
        this.#target?.close()
        this.#target = undefined
        if (attempts === 1 && !this.#stopped())
          logger.warn({ log: logPath, reason: messageOf(error) }, 'cannot forward a log; retrying')
      }
      await sleepUnlessAborted(clock, computeBackoffMs(RETRY_BACKOFF, attempts), this.#stop.signal)
    }
    return false
  }
}
