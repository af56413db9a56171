/**
 * Keeps the options, result and progress of the last builds, for `docker buildx history`.
 *
 * Each build has two files: its record, and its progress. They are not synced, so a power cut may lose or corrupt them.
 */
import { hash } from 'node:crypto'
import { mkdirSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { Metadata, status } from '@grpc/grpc-js'
import {
  BuildHistoryEventType,
  BuildHistoryRecord,
  BuildLog,
  type BuildHistoryEvent,
  type BuildHistoryRequest,
  type ControlServer,
  type StatusResponse,
  type Timestamp,
  type UpdateBuildHistoryRequest,
} from '../../../../proto/gen/buildkit.ts'
import { removeUnfinishedSync, writeDurablySync } from '../../../shared/base/durable-file.ts'
import { failedPrecondition, messageOf, notFound, notImplemented, hasClass } from '../../../shared/base/errors.ts'
import { readRecord } from '../../../shared/base/read-state.ts'
import { withoutCredentials } from '../../../shared/base/urls.ts'
import { streamed, unary, type BuildkitParts } from './calls.ts'
import { CallCancelled } from './failure.ts'
import type { FrontendAttributes } from './request.ts'
import type { Trace } from './trace.ts'

/** Beyond this number, the oldest builds are removed. buildx lists no more. */
const MAX_BUILDS = 50
const LOG_ENDING = '.log'

type Exported = Readonly<Record<string, string>>
type HistoryParts = Pick<BuildkitParts, 'clock' | 'logger' | 'historyDirectory'>

export class BuildHistory {
  readonly #parts: HistoryParts
  /** By the client's reference, the oldest first. */
  readonly #records = new Map<string, BuildHistoryRecord>()

  constructor(parts: HistoryParts) {
    this.#parts = parts
    try {
      for (const record of this.#load()) this.#records.set(record.ref, record)
    } catch (error) {
      parts.logger.warn({ error: messageOf(error) }, 'cannot read the history of builds')
    }
  }

  /** Runs a build and records it. If the record cannot be stored, the build still succeeds. */
  async record(
    ref: string,
    options: FrontendAttributes,
    trace: Trace,
    run: () => Promise<Exported>,
  ): Promise<Exported> {
    const frontendAttributes = Object.fromEntries(
      Object.entries(options).map(([name, value]) => [name, withoutCredentials(value)]),
    )
    const started = { ref, frontend: 'dockerfile.v0', frontendAttributes, createdAt: this.#now() }
    this.#records.set(ref, BuildHistoryRecord.fromPartial(started))
    try {
      const exporterResponse = await run()
      this.#complete({ ...started, exporterResponse }, trace)
      return exporterResponse
    } catch (error) {
      const message = withoutCredentials(messageOf(error))
      const isCancelled = error instanceof CallCancelled || hasClass(error, 'canceled')
      const code = isCancelled ? status.CANCELLED : status.UNKNOWN
      this.#complete({ ...started, error: { code, message } }, trace)
      throw error
    }
  }

  /** Returns the progress of a completed build, or undefined if there is none. */
  logOf(ref: string): readonly StatusResponse[] | undefined {
    if (this.#records.get(ref)?.completedAt === undefined) return undefined
    return BuildLog.decode(readFileSync(this.#pathOf(ref) + LOG_ENDING)).messages
  }

  handlers(): Pick<ControlServer, 'listenBuildHistory' | 'updateBuildHistory'> {
    const { logger, clock } = this.#parts
    const list = streamed(
      logger,
      async (_call, request: BuildHistoryRequest, write: (event: BuildHistoryEvent) => Promise<void>) => {
        for (const event of this.#list(request)) await write(event)
      },
    )
    return {
      listenBuildHistory(call) {
        // Clients compute from this how long a build has been running.
        const headers = new Metadata()
        headers.set('buildkit-current-timestamp', new Date(clock.wallMs()).toISOString())
        call.sendMetadata(headers)
        list(call)
      },
      updateBuildHistory: unary(logger, async (_call, request: UpdateBuildHistoryRequest) => this.#update(request)),
    }
  }

  /** Ignores filters, because buildx applies them again. */
  #list({ ref, activeOnly, earlyExit }: BuildHistoryRequest): readonly BuildHistoryEvent[] {
    if (!earlyExit) throw notImplemented('history-follow', 'the history of builds can be listed, but not followed')
    const { STARTED, COMPLETE } = BuildHistoryEventType
    return [...this.#records.values()]
      .filter((record) => (ref === '' || record.ref === ref) && !(activeOnly && record.completedAt))
      .map((record) => ({ type: record.completedAt ? COMPLETE : STARTED, record }))
  }

  #update({ ref, remove, pinned }: UpdateBuildHistoryRequest): object {
    const record = this.#records.get(ref)
    if (record === undefined) throw notFound('no-such-build', `no such build: ${ref}`)
    if (pinned) throw notImplemented('history-pin', 'builds cannot be pinned in the history')
    if (remove && record.completedAt === undefined) throw failedPrecondition('build-runs', `build ${ref} is running`)
    if (remove) this.#remove(ref)
    return {}
  }

  #complete(known: Partial<BuildHistoryRecord>, { recorded }: Trace): void {
    const steps = [...new Map(recorded.flatMap(({ vertexes }) => vertexes).map((each) => [each.digest, each])).values()]
    const record = BuildHistoryRecord.fromPartial({
      ...known,
      completedAt: this.#now(),
      totalSteps: steps.length,
      cachedSteps: steps.filter(({ cached }) => cached).length,
      completedSteps: steps.filter(({ completed }) => completed).length,
    })
    const path = this.#pathOf(record.ref)
    this.#records.set(record.ref, record)
    try {
      const completed = [...this.#records.values()].filter(({ completedAt }) => completedAt)
      for (const { ref } of completed.filter((each) => each !== record).slice(0, 1 - MAX_BUILDS)) this.#remove(ref)
      const messages = recorded.map(progressWithoutCredentials)
      writeDurablySync(path + LOG_ENDING, BuildLog.encode({ messages }).finish(), { synced: false })
      writeDurablySync(path, BuildHistoryRecord.encode(record).finish(), { synced: false })
    } catch (error) {
      this.#records.delete(record.ref)
      this.#parts.logger.warn({ error: messageOf(error) }, 'cannot store a build in the history')
    }
  }

  #remove(ref: string): void {
    this.#records.delete(ref)
    for (const ending of ['', LOG_ENDING]) rmSync(this.#pathOf(ref) + ending, { force: true })
  }

  /** Returns the stored records, the oldest first. Deletes files that are corrupt or belong to none. */
  #load(): readonly BuildHistoryRecord[] {
    const directory = this.#parts.historyDirectory
    mkdirSync(directory, { recursive: true, mode: 0o700 })
    removeUnfinishedSync(directory)
    const paths = readdirSync(directory).map((name) => join(directory, name))
    const records = paths.flatMap((path) => (path.endsWith(LOG_ENDING) ? [] : (readCompleted(path) ?? [])))
    const kept = new Set(records.flatMap(({ ref }) => [this.#pathOf(ref), this.#pathOf(ref) + LOG_ENDING]))
    for (const path of paths) if (!kept.has(path)) rmSync(path)
    return records.sort((left, right) => (left.createdAt?.seconds ?? 0) - (right.createdAt?.seconds ?? 0))
  }

  /** The reference is any text that the client has chosen. */
  #pathOf(ref: string): string {
    return join(this.#parts.historyDirectory, hash('sha256', ref))
  }

  #now(): Timestamp {
    const ms = Math.floor(this.#parts.clock.wallMs())
    return { seconds: Math.floor(ms / 1_000), nanos: (ms % 1_000) * 1e6 }
  }
}

function readCompleted(path: string): BuildHistoryRecord | undefined {
  const record = readRecord(path, (_, bytes) => BuildHistoryRecord.decode(bytes)).value
  return record?.completedAt && record
}

/** Misses a URL that a command has written in several parts. */
function progressWithoutCredentials({ vertexes, logs, ...rest }: StatusResponse): StatusResponse {
  return {
    ...rest,
    vertexes: vertexes.map((step) => ({
      ...step,
      name: withoutCredentials(step.name),
      error: withoutCredentials(step.error),
    })),
    // Output need not be text. Latin-1 keeps every byte.
    logs: logs.map((log) => ({
      ...log,
      message: Buffer.from(withoutCredentials(log.message.toString('latin1')), 'latin1'),
    })),
  }
}
