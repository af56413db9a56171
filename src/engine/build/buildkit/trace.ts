/**
 * Reports a build's progress to BuildKit's clients, as vertices. A vertex is one step in the client's display, with a
 * start, an end, output and progress figures.
 *
 * As in BuildKit, instructions that only change the configuration have no vertex. Messages are kept until the first
 * client reads.
 */
import {
  StatusResponse,
  Vertex,
  VertexLog,
  VertexStatus,
  VertexWarning,
  type Timestamp,
} from '../../../../proto/gen/buildkit.ts'
import type { Clock } from '../../../shared/base/clock.ts'
import { hasCode, messageOf } from '../../../shared/base/errors.ts'
import { newLocalId } from '../../../shared/base/ids.ts'
import { untilAborted } from '../../../shared/base/lifecycle.ts'
import type { ProgressMessage } from '../../../shared/api-types/images.ts'
import type { Instruction } from '../../../shared/dockerfile/index.ts'
import type { BuildReporter } from '../reporter.ts'

/** Takes a message, and resolves when the client can take more. */
export type TraceReader = (response: StatusResponse) => Promise<void>

/**
 * Limit for messages kept until a client reads. Beyond it, the oldest are dropped. One message holds at most one chunk
 * of a command's output.
 */
const MAX_KEPT = 1_000

/** Limit for the messages of one build in the history. Beyond it, only the starts and ends of steps are recorded. */
const MAX_RECORDED_BYTES = 1 << 20

/** State that the traces of a build and of its stages share. */
class Shared {
  readonly readers = new Set<TraceReader>()
  kept: StatusResponse[] | undefined = []
  readonly recorded: StatusResponse[] = []
  recordedBytes = 0
  readonly vertices = new Map<Instruction, Vertex>()
  /** Names of the stages so far. A stage based on another stage has no image to fetch. */
  readonly stages = new Set<string>()
  failedStep: Instruction | undefined
  ending: AbortSignal | undefined
  /** Microseconds since the epoch. */
  lastUs = 0
}

export class Trace implements BuildReporter {
  readonly maxConcurrentStages = Number.POSITIVE_INFINITY
  readonly #clock: Clock
  readonly #shared: Shared
  #step: Instruction | undefined
  #current: Vertex | undefined
  #cached = false

  constructor(clock: Clock, shared = new Shared()) {
    this.#clock = clock
    this.#shared = shared
  }

  /** The messages so far, for the history. */
  get recorded(): readonly StatusResponse[] {
    return this.#shared.recorded
  }

  /**
   * Sends the earlier and all later messages to the reader. The first reader gets the kept ones, others the recorded
   * ones.
   * @returns a function that removes the reader
   */
  async read(reader: TraceReader): Promise<() => void> {
    const kept = this.#shared.kept ?? [...this.#shared.recorded]
    this.#shared.kept = undefined
    this.#shared.readers.add(reader)
    for (const response of kept) await reader(response)
    return () => void this.#shared.readers.delete(reader)
  }

  /** The build waits until its client has taken each message. After `signal` aborts, it no longer waits. */
  stopWaitingOn(signal: AbortSignal): void {
    this.#shared.ending = signal
  }

  /** The instruction that failed first. */
  get failedStep(): Instruction | undefined {
    return this.#shared.failedStep
  }

  async stage<T>(run: (reporter: BuildReporter) => Promise<T>): Promise<T> {
    const trace = new Trace(this.#clock, this.#shared)
    try {
      return await run(trace)
    } catch (error) {
      const isCause = this.#shared.failedStep === undefined && this.#shared.ending?.aborted !== true
      this.#shared.failedStep ??= trace.#step
      // Clients show a step with this message as CANCELED.
      await trace.fail(isCause ? error : new Error('context canceled'))
      throw error
    }
  }

  /** Reports work that is not an instruction, such as loading the context. An instruction may run at the same time. */
  async within<T>(
    name: string,
    work: (status: (id: string, current: number, done: boolean) => void) => Promise<T>,
  ): Promise<T> {
    const started = this.#now()
    const vertex = { ...this.#vertex(name), started }
    await this.#sendStatus({ vertexes: [vertex] })
    try {
      const result = await work(
        (id, current, done) =>
          void this.#status({
            vertex: vertex.digest,
            id,
            current,
            started,
            ...(done ? { completed: this.#now() } : {}),
          }),
      )
      await this.#sendStatus({ vertexes: [{ ...vertex, completed: this.#now() }] })
      return result
    } catch (error) {
      await this.#sendStatus({ vertexes: [{ ...vertex, completed: this.#now(), error: messageOf(error) }] })
      throw error
    }
  }

  expect(steps: readonly Instruction[], stage: string): void {
    const shown = steps.filter((step) => this.#isShown(step))
    const prefix = stage === '' ? '' : `${stage} `
    for (const [index, step] of shown.entries())
      this.#shared.vertices.set(step, this.#vertex(`[${prefix}${index + 1}/${shown.length}] ${formatTitle(step)}`))
    if (stage !== '') this.#shared.stages.add(stage)
    void this.#sendStatus({ vertexes: shown.flatMap((step) => this.#shared.vertices.get(step) ?? []) })
  }

  #isShown(step: Instruction): boolean {
    if (step.is === 'FROM') return step.base !== 'scratch' && !this.#shared.stages.has(step.base.toLowerCase())
    return ['RUN', 'COPY', 'ADD', 'WORKDIR'].includes(step.is)
  }

  async begin(step: Instruction): Promise<void> {
    this.#step = step
    this.#cached = false
    const vertex = this.#shared.vertices.get(step)
    if (vertex !== undefined) await this.#start(vertex)
  }

  async cached(): Promise<void> {
    this.#cached = true
  }

  async done(): Promise<void> {
    await this.#complete({ cached: this.#cached })
  }

  async output(stream: 'stdout' | 'stderr', data: Buffer): Promise<void> {
    if (this.#current === undefined) return
    await this.#sendStatus({
      logs: [
        VertexLog.fromPartial({
          vertex: this.#current.digest,
          timestamp: this.#now(),
          stream: stream === 'stdout' ? 1 : 2,
          message: data,
        }),
      ],
    })
  }

  async transfer({ id = '', status = '', progressDetail }: ProgressMessage): Promise<void> {
    if (id === '' || !/^(?:Downloading|Download complete|Extracting|Pull complete)$/.test(status)) return
    const isExtracting = /^(?:Extracting|Pull complete)$/.test(status)
    await this.#status({
      id: isExtracting ? `extracting ${id}` : id,
      current: progressDetail?.current ?? 0,
      total: progressDetail?.total ?? 0,
      ...(status.endsWith('complete') ? { completed: this.#now() } : {}),
    })
  }

  async warn(text: string): Promise<void> {
    const vertex = this.#current ?? [...this.#shared.vertices.values()][0]
    if (vertex !== undefined)
      await this.#sendStatus({
        warnings: [VertexWarning.fromPartial({ vertex: vertex.digest, level: 1, short: Buffer.from(text) })],
      })
  }

  async emptyContinuation(text: string): Promise<void> {
    await this.warn(`Empty continuation line found in: ${text}`)
  }

  async built(imageId: string): Promise<void> {
    await this.#start(this.#vertex('exporting to image'))
    await this.#status({ id: `writing image ${imageId}`, started: this.#now(), completed: this.#now() })
  }

  async tagged(name: string): Promise<void> {
    await this.#status({ id: `naming to ${name}`, started: this.#now(), completed: this.#now() })
  }

  /** Reports that the whole build has succeeded. */
  async finish(): Promise<void> {
    await this.#complete({})
  }

  /** Reports that the build has failed. @returns the error message in BuildKit's words */
  async fail(error: unknown): Promise<string> {
    const message = hasCode(error, 'command-failed')
      ? `process "${String(error.facts['command'])}" did not complete successfully: exit code: ${String(error.facts['exitCode'])}`
      : messageOf(error)
    await this.#complete({ error: message })
    return message
  }

  // Only clients of the classic builder receive these events.
  async triggers(): Promise<void> {}
  async commandStarts(): Promise<void> {}
  async removed(): Promise<void> {}
  async stageBuilt(): Promise<void> {}

  #vertex(name: string): Vertex {
    return Vertex.fromPartial({ digest: `sha256:${newLocalId()}`, name })
  }

  async #start(vertex: Vertex): Promise<void> {
    await this.#complete({})
    this.#current = { ...vertex, started: this.#now() }
    await this.#sendStatus({ vertexes: [this.#current] })
  }

  async #complete(ending: { readonly cached?: boolean; readonly error?: string }): Promise<void> {
    const current = this.#current
    if (current === undefined) return
    this.#current = undefined
    await this.#sendStatus({ vertexes: [{ ...current, ...ending, completed: this.#now() }] })
  }

  async #status(status: Partial<VertexStatus>): Promise<void> {
    const vertex = status.vertex ?? this.#current?.digest
    if (vertex !== undefined)
      await this.#sendStatus({ statuses: [VertexStatus.fromPartial({ ...status, vertex, timestamp: this.#now() })] })
  }

  async #sendStatus(update: Partial<StatusResponse>): Promise<void> {
    const response = { vertexes: [], statuses: [], logs: [], warnings: [], ...update }
    this.#record(response)
    this.#shared.kept?.push(response)
    if ((this.#shared.kept?.length ?? 0) > MAX_KEPT) this.#shared.kept?.shift()
    const taken = Promise.all([...this.#shared.readers].map((reader) => reader(response)))
    await untilAborted(taken, this.#shared.ending).catch((error: unknown) => {
      if (this.#shared.ending?.aborted !== true) throw error
    })
  }

  #record(response: StatusResponse): void {
    const shared = this.#shared
    if (response.vertexes.length === 0) {
      if (shared.recordedBytes > MAX_RECORDED_BYTES) return
      shared.recordedBytes += StatusResponse.encode(response).pos
    }
    shared.recorded.push(response)
  }

  /** Returns the current time. Each result is later than the last, because clients sort vertices by time. */
  #now(): Timestamp {
    this.#shared.lastUs = Math.max(this.#clock.wallMs() * 1_000, this.#shared.lastUs + 1)
    return { seconds: Math.floor(this.#shared.lastUs / 1e6), nanos: Math.floor(this.#shared.lastUs % 1e6) * 1_000 }
  }
}

/** Returns the title of an instruction. FROM is shown without the name of the stage. */
function formatTitle(step: Instruction): string {
  const text = step.is === 'FROM' ? step.shown.replace(/\sas\s+\S+$/i, '') : step.shown
  return text
    .split('\n')
    .flatMap((line) => line.trim() || [])
    .join(' ')
}
