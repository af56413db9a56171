/**
 * One manager's part of a log request: asks the agents that have their session here, and forwards their lines.
 *
 * When an agent reconnects to this manager, the logs of a followed task continue where they stopped. If it connects to
 * another manager, they start again, and request.ts drops the repeated lines.
 */
import type { LogBatch, LogLine, LogOptions, LogSubscription } from '../../../proto/gen/dispatcher.ts'
import { resourceExhausted } from '../../shared/base/errors.ts'
import type { Channel } from '../dispatcher/channel.ts'
import type { SessionLogs } from '../dispatcher/session-logs.ts'
import type { Store } from '../store/contract.ts'
import { RepeatFilter } from './line-order.ts'

interface SubscribedTask {
  readonly id: string
  readonly nodeId: string
  readonly serviceId: string
  asked: boolean
  finished: boolean
  readonly repeats: RepeatFilter
}

interface Subscription {
  readonly id: string
  readonly options: LogOptions
  readonly channel: Channel<LogSubscription, LogBatch>
  readonly tasks: Map<string, SubscribedTask>
}

/** Limit of simultaneous subscriptions. Further ones are refused. */
const MAX_SUBSCRIPTIONS = 1_000

const batch = (subscriptionId: string, parts: Partial<LogBatch>): LogBatch => ({
  subscriptionId,
  lines: [],
  finishedTaskIds: [],
  error: '',
  acceptedTaskIds: [],
  ...parts,
})

/** The end of the year 9999. Clients cannot read a later time. */
const LATEST_S = 253_402_300_799

/** Returns the line with its true origin and a valid time. A hostile worker could name another service or node. */
function checkedLine(line: LogLine, { nodeId, serviceId }: SubscribedTask): LogLine {
  const timestampS = Math.min(Math.max(line.timestampS, 0), LATEST_S)
  return { ...line, nodeId, serviceId, timestampS, timestampNanos: Math.min(line.timestampNanos, 999_999_999) }
}

export class SessionSide {
  readonly #store: Store
  readonly #sessions: SessionLogs
  readonly #subscriptions = new Map<string, Subscription>()
  readonly #unsubscribe: (() => void)[]

  constructor(components: { readonly store: Store; readonly sessions: SessionLogs }) {
    this.#store = components.store
    this.#sessions = components.sessions
    this.#unsubscribe = [
      components.sessions.onBatch((nodeId, received) => this.#received(nodeId, received)),
      components.sessions.onSession((nodeId, open) => this.#sessionChanged(nodeId, open)),
    ]
  }

  stop(): void {
    for (const unsubscribe of this.#unsubscribe) unsubscribe()
    for (const subscription of this.#subscriptions.values()) subscription.channel.close()
    this.#subscriptions.clear()
  }

  /** Handles a broker's stream. The first frame contains the options, and later frames add tasks. */
  serve(channel: Channel<LogSubscription, LogBatch>): void {
    let own: Subscription | undefined
    channel.onClosed(() => {
      if (own !== undefined) this.#cancel(own)
    })
    channel.onFrame((frame) => {
      if (own === undefined) {
        if (
          this.#subscriptions.size >= MAX_SUBSCRIPTIONS ||
          frame.options === undefined ||
          this.#subscriptions.has(frame.subscriptionId)
        ) {
          channel.close(resourceExhausted('too-many-log-subscriptions', 'too many log subscriptions on this manager'))
          return
        }
        own = { id: frame.subscriptionId, options: frame.options, channel, tasks: new Map() }
        this.#subscriptions.set(own.id, own)
      }
      this.#add(own, frame.taskIds)
    })
  }

  #add(subscription: Subscription, taskIds: readonly string[]): void {
    const fresh: SubscribedTask[] = []
    for (const id of taskIds) {
      if (subscription.tasks.has(id)) continue
      const { nodeId = '', serviceId = '' } = this.#store.view((view) => view.get('task', id)) ?? {}
      const task: SubscribedTask = { id, nodeId, serviceId, asked: false, finished: false, repeats: new RepeatFilter() }
      subscription.tasks.set(id, task)
      fresh.push(task)
    }
    const accepted = this.#ask(subscription, fresh)
    subscription.channel.send(batch(subscription.id, { acceptedTaskIds: accepted }))
  }

  /** Requests the logs of tasks. Returns the ids of the tasks on nodes with a session here. */
  #ask(subscription: Subscription, tasks: readonly SubscribedTask[]): readonly string[] {
    const accepted: string[] = []
    for (const [nodeId, nodeTasks] of Map.groupBy(tasks, (task) => task.nodeId)) {
      if (nodeId === '' || !this.#sessions.hasSession(nodeId)) continue
      for (const [resumeMs, group] of Map.groupBy(nodeTasks, (task) => task.repeats.lastMs)) {
        const options = resumeMs === 0 ? subscription.options : { ...subscription.options, sinceMs: resumeMs, tail: -1 }
        const taskIds = group.map((task) => task.id)
        if (!this.#sessions.send(nodeId, { subscriptionId: subscription.id, cancel: false, taskIds, options })) continue
        for (const task of group) {
          task.repeats.resume()
          task.asked = true
        }
        accepted.push(...taskIds)
      }
    }
    return accepted
  }

  /** Handles lines from a node. Lines of other nodes' tasks are ignored. */
  #received(nodeId: string, received: LogBatch): void {
    const subscription = this.#subscriptions.get(received.subscriptionId)
    if (subscription === undefined) return
    const own = (taskId: string): SubscribedTask | undefined => {
      const task = subscription.tasks.get(taskId)
      return task?.nodeId === nodeId ? task : undefined
    }
    const lines = received.lines.flatMap((reported) => {
      const task = own(reported.taskId)
      if (task === undefined) return []
      const line = checkedLine(reported, task)
      return task.repeats.isNew(line) ? [line] : []
    })
    const finished = received.finishedTaskIds.filter((taskId) => own(taskId) !== undefined)
    for (const taskId of finished) {
      const task = own(taskId)
      if (task !== undefined) task.finished = true
    }
    if (lines.length === 0 && finished.length === 0) return
    subscription.channel.send(batch(subscription.id, { lines, finishedTaskIds: finished, error: received.error }))
  }

  #sessionChanged(nodeId: string, open: boolean): void {
    for (const subscription of this.#subscriptions.values()) {
      const unfinished = [...subscription.tasks.values()].filter((task) => task.nodeId === nodeId && !task.finished)
      if (unfinished.length === 0) continue
      if (open) {
        const acceptedTaskIds = this.#ask(subscription, unfinished)
        subscription.channel.send(batch(subscription.id, { acceptedTaskIds }))
      } else if (!subscription.options.follow) {
        const lost = unfinished.filter((task) => task.asked)
        for (const task of lost) task.finished = true
        const error = `node ${nodeId} disconnected before it had sent all logs`
        if (lost.length > 0)
          subscription.channel.send(batch(subscription.id, { finishedTaskIds: lost.map((task) => task.id), error }))
      }
    }
  }

  #cancel(subscription: Subscription): void {
    if (this.#subscriptions.get(subscription.id) !== subscription) return
    this.#subscriptions.delete(subscription.id)
    const nodes = new Set(
      [...subscription.tasks.values()].filter((task) => task.asked && !task.finished).map((task) => task.nodeId),
    )
    for (const nodeId of nodes) {
      this.#sessions.send(nodeId, { subscriptionId: subscription.id, cancel: true, taskIds: [], options: undefined })
    }
  }
}
