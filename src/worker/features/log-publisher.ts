/**
 * Sends log lines of tasks to the manager that subscribed. Lines are combined for a short time. If the reader is slow,
 * reading the log waits. Each task of a subscription is finally reported as finished, even if it is not on this node.
 */
import type { LogBatch, LogLine, LogSubscription } from '../../../proto/gen/dispatcher.ts'
import type { Task } from '../../../proto/gen/objects.ts'
import type { Clock, Timer } from '../../shared/base/clock.ts'
import { messageOf } from '../../shared/base/errors.ts'
import type { TaskController } from '../executor/contract.ts'
import type { CreateWorkerFeature } from './contract.ts'

export interface LogSource {
  readonly task: Task
  readonly controller: TaskController
}

type Send = (batch: LogBatch) => Promise<boolean>

interface OpenSubscription {
  readonly abort: AbortController
  /** Number of tasks whose logs are still being read. */
  readers: number
}

const MERGE_MS = 20
/** A batch is sent immediately when it has this many lines or bytes. */
const MAX_LINES = 500
const MAX_BYTES = 256 * 1_024
/** Limit for subscriptions of one session. Further ones are refused. */
const MAX_SUBSCRIPTIONS = 200

export const taskLogs: CreateWorkerFeature = ({ clock, nodeId, tasks }) => {
  const publisher = new LogPublisher(clock, nodeId, (taskId) => tasks.runner(taskId))
  return {
    received(frame, reply) {
      if (frame.$case === 'logSubscription')
        publisher.subscribe(frame.value, (value) => reply({ $case: 'logs', value }))
    },
    sessionEnded: () => publisher.cancelAll(),
  }
}

export class LogPublisher {
  readonly #clock: Clock
  readonly #nodeId: string
  readonly #source: (taskId: string) => LogSource | undefined
  readonly #subscriptions = new Map<string, OpenSubscription>()

  constructor(clock: Clock, nodeId: string, source: (taskId: string) => LogSource | undefined) {
    this.#clock = clock
    this.#nodeId = nodeId
    this.#source = source
  }

  /** Starts a subscription. If the id is already known, adds tasks to it. */
  subscribe(subscription: LogSubscription, send: Send): void {
    const id = subscription.subscriptionId
    if (subscription.cancel) {
      this.#subscriptions.get(id)?.abort.abort()
      this.#subscriptions.delete(id)
      return
    }
    const options = subscription.options
    if (options === undefined || (!this.#subscriptions.has(id) && this.#subscriptions.size >= MAX_SUBSCRIPTIONS)) {
      void send({
        ...emptyBatch(id),
        finishedTaskIds: subscription.taskIds,
        error: 'too many log subscriptions on this node',
      })
      return
    }
    const open = this.#subscriptions.get(id) ?? { abort: new AbortController(), readers: 0 }
    for (const taskId of subscription.taskIds) {
      this.#subscriptions.set(id, open)
      open.readers += 1
      void this.#follow(taskId, options, new LineBatcher(this.#clock, id, send), open.abort.signal).finally(() => {
        open.readers -= 1
        // The manager sends no cancellation when all tasks have finished.
        if (open.readers === 0 && this.#subscriptions.get(id) === open) this.#subscriptions.delete(id)
      })
    }
  }

  cancelAll(): void {
    for (const { abort } of this.#subscriptions.values()) abort.abort()
    this.#subscriptions.clear()
  }

  async #follow(
    taskId: string,
    options: NonNullable<LogSubscription['options']>,
    out: LineBatcher,
    signal: AbortSignal,
  ): Promise<void> {
    const source = this.#source(taskId)
    let error = ''
    try {
      if (source === undefined) error = `task ${taskId} is not on node ${this.#nodeId}`
      else {
        for await (const entry of source.controller.logs(options, signal)) {
          // A cancelled read may end with half a line.
          if (signal.aborted) break
          await out.add({
            taskId,
            serviceId: source.task.serviceId,
            nodeId: this.#nodeId,
            timestampS: Number(entry.timestampNs / 1_000_000_000n),
            timestampNanos: Number(entry.timestampNs % 1_000_000_000n),
            stream: entry.stream === 'stdout' ? 1 : 2,
            data: entry.data,
            attributes: { ...entry.attributes },
          })
        }
      }
    } catch (thrown) {
      error = signal.aborted ? '' : messageOf(thrown)
    }
    if (!signal.aborted) await out.finish(taskId, error)
  }
}

function emptyBatch(subscriptionId: string): LogBatch {
  return { subscriptionId, lines: [], finishedTaskIds: [], error: '', acceptedTaskIds: [] }
}

/** Collects the lines of one task into batches. */
class LineBatcher {
  readonly #clock: Clock
  readonly #id: string
  readonly #send: Send
  #lines: LogLine[] = []
  #bytes = 0
  #timer: Timer | undefined

  constructor(clock: Clock, id: string, send: Send) {
    this.#clock = clock
    this.#id = id
    this.#send = send
  }

  async add(line: LogLine): Promise<void> {
    this.#lines.push(line)
    this.#bytes += line.data.length
    if (this.#lines.length >= MAX_LINES || this.#bytes >= MAX_BYTES) await this.#flush()
    else this.#timer ??= this.#clock.after(MERGE_MS, () => void this.#flush())
  }

  async finish(taskId: string, error: string): Promise<void> {
    await this.#flush()
    await this.#send({ ...emptyBatch(this.#id), finishedTaskIds: [taskId], error })
  }

  async #flush(): Promise<void> {
    this.#timer?.clear()
    this.#timer = undefined
    const lines = this.#lines
    this.#lines = []
    this.#bytes = 0
    if (lines.length > 0) await this.#send({ ...emptyBatch(this.#id), lines })
  }
}
