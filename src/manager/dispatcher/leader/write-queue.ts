/**
 * Writes the reports of sessions to the store, in rounds. Further reports wait during a round, and are merged.
 *
 * A batch is acknowledged when all of it has had its turn. While the store cannot commit, the queue keeps its content
 * and retries. Senders limit their unacknowledged reports, so the size of the queue depends on their number.
 *
 * Each report has a transaction of its own. If that fails for a task, the acknowledgement names the task, and its agent
 * sends the status again. Unlike this queue, the agent outlasts the leader.
 */
import type { RelayStatuses, TaskStatusUpdate } from '../../../../proto/gen/dispatcher.ts'
import { Bulkhead } from '../../../shared/base/bulkhead.ts'
import type { Clock, Timer } from '../../../shared/base/clock.ts'
import { hasCode, messageOf } from '../../../shared/base/errors.ts'
import type { FaultObject } from '../../../shared/base/faults.ts'
import type { Logger } from '../../../shared/base/logger.ts'
import { whenAllEnded } from '../../loop/round-loop.ts'
import type { Store, WriteView } from '../../store/contract.ts'
import { writeBareEnd } from '../../task-rules/last-resort.ts'
import { writeNode, writeStatus, type NodeWrite } from './writes.ts'

/** Limits of a round. Together they fit into one entry. */
const MAX_STATUSES = 150
const MAX_NODES = 40
/** Collects reports that arrive at nearly the same time. During a commit more are collected. */
const MERGE_MS = 2
/** Pause after a failed commit. */
const RETRY_MS = 200
/** The store's refusals of what a hostile node has reported. Repeating such a report would be useless. */
const REFUSALS = ['transaction-too-large', 'number-out-of-range']

interface StatusItem {
  readonly nodeId: string
  readonly update: TaskStatusUpdate
  /** The tasks of its batch whose statuses could not be written. */
  readonly unwritten: Set<string>
  /** Set on the last item of a batch. */
  readonly done?: (unwrittenTaskIds: readonly string[]) => void
}

interface WriteQueueComponents {
  readonly store: Store
  readonly clock: Clock
  readonly logger: Logger
}

export class WriteQueue {
  readonly #components: WriteQueueComponents
  readonly #bulkhead: Bulkhead
  readonly #nodes = new Map<string, NodeWrite>()
  /** The writes that have failed, and wait for their retry. */
  readonly #failedNodes = new Map<string, NodeWrite>()
  #statuses: StatusItem[] = []
  #timer: Timer | undefined
  #writing = false
  #running = true
  readonly #abort = new AbortController()

  constructor(components: WriteQueueComponents) {
    this.#components = components
    this.#bulkhead = new Bulkhead(components.store, { part: 'writing of statuses', retry: (each) => this.#retry(each) })
  }

  addNode(nodeId: string, write: NodeWrite): void {
    this.#nodes.set(nodeId, {
      ...this.#failedNodes.get(nodeId),
      ...this.#nodes.get(nodeId),
      // Any other state ends an announced restart.
      ...(write.state === undefined ? {} : { restartGraceMs: 0 }),
      ...write,
    })
    this.#arm()
  }

  /** Calls `done` when the whole batch is committed, except for the statuses that it names. */
  addStatuses(batch: RelayStatuses, done: (unwrittenTaskIds: readonly string[]) => void): void {
    const unwritten = new Set<string>()
    const items: StatusItem[] = batch.nodes.flatMap((node) =>
      node.updates.map((update) => ({ nodeId: node.nodeId, update, unwritten })),
    )
    const last = items.pop()
    if (last === undefined) {
      done([])
      return
    }
    for (const item of items) this.#statuses.push(item)
    this.#statuses.push({ ...last, done })
    this.#arm()
  }

  stop(): void {
    this.#running = false
    this.#timer?.clear()
    this.#abort.abort()
    this.#bulkhead.clear()
  }

  /** The agent retries the status of a task, unless the task was removed. */
  #retry({ type, id }: FaultObject): void {
    if (type === 'node') this.addNode(id, {})
    else if (this.#components.store.view((view) => view.get('task', id)) === undefined) this.#bulkhead.forget(id)
  }

  #arm(delayMs = MERGE_MS): void {
    if (this.#timer !== undefined || this.#writing || !this.#running) return
    this.#timer = this.#components.clock.after(delayMs, () => {
      this.#timer = undefined
      void this.#write()
    })
  }

  async #write(): Promise<void> {
    if (this.#writing || !this.#running) return
    this.#writing = true
    const statuses = this.#statuses.splice(0, MAX_STATUSES)
    const nodes = [...this.#nodes].slice(0, MAX_NODES)
    for (const [nodeId] of nodes) this.#nodes.delete(nodeId)
    let retryMs = 0
    try {
      await whenAllEnded([
        ...nodes.map(([nodeId, write]) => this.#writeNode(nodeId, write)),
        ...statuses.map((item) => this.#writeStatus(item)),
      ])
      for (const { done, unwritten } of statuses) done?.([...unwritten])
    } catch (error) {
      if (hasCode(error, 'not-leader')) this.#running = false
      else if (!this.#abort.signal.aborted)
        this.#components.logger.warn({ error: messageOf(error) }, 'cannot write statuses; retrying')
      this.#statuses = [...statuses, ...this.#statuses]
      for (const [nodeId, write] of nodes) this.#nodes.set(nodeId, { ...write, ...this.#nodes.get(nodeId) })
      retryMs = RETRY_MS
    }
    this.#writing = false
    if (this.#statuses.length > 0 || this.#nodes.size > 0) this.#arm(retryMs)
  }

  async #writeNode(id: string, write: NodeWrite): Promise<void> {
    const nowMs = this.#components.clock.wallMs()
    if (await this.#commit({ type: 'node', id }, (view) => writeNode(view, id, write, nowMs))) {
      this.#failedNodes.delete(id)
      return
    }
    this.#failedNodes.set(id, write)
    if (this.#nodes.has(id)) this.addNode(id, {})
  }

  async #writeStatus({ nodeId, update, unwritten }: StatusItem): Promise<void> {
    const { store, clock, logger } = this.#components
    const { taskId } = update
    const isSettled = await this.#commit({ type: 'task', id: taskId }, (view) => {
      if (writeStatus(view, nodeId, update, clock.wallMs()) === 'not-its-task')
        logger.warn({ nodeId, taskId }, 'refused a status report for a task of another node')
    })
    if (isSettled) return
    unwritten.add(taskId)
    await store.attempt((view) => writeBareEnd(view, nodeId, update), this.#abort.signal)
  }

  /** Returns false if the report must be repeated, because of a fault. */
  async #commit(object: FaultObject, write: (view: WriteView) => void): Promise<boolean> {
    const { store, logger } = this.#components
    const failure = await store.attempt(write, this.#abort.signal)
    const isRefused = REFUSALS.some((code) => hasCode(failure?.error, code))
    if (isRefused) logger.warn({ object, reason: messageOf(failure?.error) }, 'dropping a report that cannot be stored')
    if (failure === undefined || isRefused) {
      this.#bulkhead.forget(object.id)
      return true
    }
    if (!this.#abort.signal.aborted) this.#bulkhead.fail(object, failure.error)
    return false
  }
}
