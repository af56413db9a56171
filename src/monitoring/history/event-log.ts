/**
 * Keeps a node's events for `docker events --since`, as lines of JSON in a few files.
 *
 * Nothing is synced, and a corrupt line costs only itself. On a full disk, the newest events stay in memory.
 */
import { createReadStream } from 'node:fs'
import { appendFile, mkdir, readdir, rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { EVENT_STACK, type EngineEvent } from '../../shared/api-types/events.ts'
import type { Clock, Timer } from '../../shared/base/clock.ts'
import { ignoreErrno, messageOf, unlessMalformed } from '../../shared/base/errors.ts'
import { SerialQueue } from '../../shared/base/lifecycle.ts'
import type { Logger } from '../../shared/base/logger.ts'

/** The oldest file is deleted for a new one. Together they hold about 30,000 events. */
const FILES = 8
const FILE_BYTES = 2_000_000
/** One write takes all events of this time. `kill -9` loses them. */
const WRITE_DELAY_MS = 250
/** The oldest unwritten events are dropped at this limit. */
const MAX_UNWRITTEN = 2_000
/** As many as dockerd keeps of all events. */
const MAX_EXEC_EVENTS = 256
/** An event has all labels of its container, and a deployer or an image can make those a megabyte. */
const MAX_ATTRIBUTES_LENGTH = 16_000
/**
 * The attributes that are kept if an event's attributes are too large. They identify the event, and decide who may see
 * it.
 */
const MAIN_ATTRIBUTE =
  /^(name|image|exitCode|signal|com\.docker\.(stack\.namespace|swarm\.(node|service|task)\.(id|name)))$/
const MAX_MAIN_LENGTH = 1_000

interface EventFile {
  readonly number: number
  readonly bytes: number
  readonly writtenAtMs: number
}

export class EventLog {
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #directory: string
  readonly #fileBytes: number
  readonly #writes = new SerialQueue()
  /** Oldest first. */
  #files: readonly EventFile[] = []
  #unwritten: EngineEvent[] = []
  /** These stay in memory: health checks would push out all other events, and a command may have a password. */
  readonly #execs: EngineEvent[] = []
  #timer: Timer | undefined
  #isStopped = false

  constructor(
    components: { readonly clock: Clock; readonly logger: Logger },
    directory: string,
    fileBytes = FILE_BYTES,
  ) {
    this.#clock = components.clock
    this.#logger = components.logger
    this.#directory = directory
    this.#fileBytes = fileBytes
  }

  async start(): Promise<void> {
    await this.#writes.run(async () => {
      const names = (await readdir(this.#directory).catch(ignoreErrno('ENOENT', 'ENOTDIR'))) ?? []
      const numbers = names.flatMap((name) => /^(\d+)\.jsonl$/.exec(name)?.[1] ?? []).map(Number)
      for (const number of numbers.sort((a, b) => a - b)) {
        const found = await stat(this.#path(number)).catch(ignoreErrno('ENOENT'))
        if (found) this.#files = [...this.#files, { number, bytes: found.size, writtenAtMs: Infinity }]
      }
    })
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    await this.flush()
  }

  add(event: EngineEvent): void {
    const isExec = event.Action.startsWith('exec_')
    const list = isExec ? this.#execs : this.#unwritten
    if (list.push(shorten(event)) > (isExec ? MAX_EXEC_EVENTS : MAX_UNWRITTEN)) list.shift()
    if (!isExec && !this.#isStopped) this.#timer ??= this.#clock.after(WRITE_DELAY_MS, () => void this.flush())
  }

  /** Returns exactly the events that were added before this call, oldest first. Some may be older than `sinceMs`. */
  read(sinceMs: number): AsyncIterable<EngineEvent> {
    const files = this.#files.filter(({ bytes, writtenAtMs }) => bytes > 0 && writtenAtMs >= sinceMs)
    return interleave(this.#readAll(files, [...this.#unwritten]), [...this.#execs])
  }

  /** Writes the waiting events. Never rejects: after a failure, the next event causes another attempt. */
  async flush(): Promise<void> {
    this.#timer?.clear()
    this.#timer = undefined
    await this.#writes
      .run(() => this.#write())
      .catch((error: unknown) => this.#logger.debug({ reason: messageOf(error) }, 'events are not written'))
  }

  #path(number: number): string {
    return join(this.#directory, `${number}.jsonl`)
  }

  async #write(): Promise<void> {
    const events = new Set(this.#unwritten)
    if (events.size === 0) return
    const { number } = await this.#makeRoom()
    // The first line break ends a line that a crash or a full disk has torn.
    const lines = [...events].map((event) => `\n${JSON.stringify({ ...event, stack: event[EVENT_STACK] })}`)
    await appendFile(this.#path(number), lines.join(''), { mode: 0o600 })
    const { size } = await stat(this.#path(number))
    const writtenAtMs = Math.max(this.#files.at(-1)?.writtenAtMs ?? 0, this.#clock.wallMs())
    this.#files = this.#files.with(-1, { number, bytes: size, writtenAtMs })
    this.#unwritten = this.#unwritten.filter((event) => !events.has(event))
  }

  /** Returns the file to append to. */
  async #makeRoom(): Promise<EventFile> {
    await mkdir(this.#directory, { recursive: true, mode: 0o700 })
    const last = this.#files.at(-1)
    if (last !== undefined && last.bytes < this.#fileBytes) return last
    for (const { number } of this.#files.slice(0, 1 - FILES)) await rm(this.#path(number), { force: true })
    const file = { number: (last?.number ?? 0) + 1, bytes: 0, writtenAtMs: 0 }
    this.#files = [...this.#files.slice(1 - FILES), file]
    return file
  }

  async *#readAll(files: readonly EventFile[], unwritten: readonly EngineEvent[]): AsyncGenerator<EngineEvent> {
    for (const { number, bytes } of files) {
      const input = createReadStream(this.#path(number), { end: bytes - 1 })
      try {
        for await (const line of createInterface({ input })) yield* parseEvent(line)
      } catch (error) {
        this.#logger.debug({ number, reason: messageOf(error) }, 'a file of events cannot be read')
      } finally {
        input.destroy()
      }
    }
    yield* unwritten
  }
}

function shorten(event: EngineEvent): EngineEvent {
  const all = Object.entries(event.Actor.Attributes)
  if (all.reduce((sum, [key, value]) => sum + key.length + value.length, 0) <= MAX_ATTRIBUTES_LENGTH) return event
  const main = all.filter(([key, value]) => MAIN_ATTRIBUTE.test(key) && value.length <= MAX_MAIN_LENGTH)
  return { ...event, Actor: { ...event.Actor, Attributes: Object.fromEntries(main) } }
}

type StoredEvent = EngineEvent & { readonly stack?: string }

/** Returns no event for a corrupt line. */
function parseEvent(line: string): readonly EngineEvent[] {
  if (line === '') return []
  return (
    unlessMalformed(() => {
      const { stack, ...event } = JSON.parse(line) as StoredEvent
      const isWhole = event.timeNano > 0 && event.Action.length > 0 && typeof event.Actor.ID === 'string'
      if (!isWhole || typeof event.Actor.Attributes !== 'object') return []
      return [{ ...event, ...(stack !== undefined && { [EVENT_STACK]: stack }) }]
    }) ?? []
  )
}

/** Merges by time. Within one millisecond, a container starts before an exec, and dies after it. */
async function* interleave(events: AsyncIterable<EngineEvent>, execs: EngineEvent[]): AsyncGenerator<EngineEvent> {
  for await (const event of events) {
    const isEarlier = ({ timeNano }: EngineEvent): boolean =>
      timeNano < event.timeNano || (timeNano === event.timeNano && event.Action !== 'start')
    while (execs[0] !== undefined && isEarlier(execs[0])) yield* execs.splice(0, 1)
    yield event
  }
  yield* execs
}
