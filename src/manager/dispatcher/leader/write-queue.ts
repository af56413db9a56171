/**
 * Collects reports of sessions into few store transactions. One transaction is in progress at a time, and further
 * reports wait and are merged.
 *
 * A batch is acknowledged when all of it is committed. While the store cannot commit, the queue keeps its content and
 * retries. Senders limit their unacknowledged reports, so the size of the queue depends on their number.
 */
import type { RelayStatuses, TaskStatusUpdate } from '../../../../proto/gen/dispatcher.ts'
import { hasCode, messageOf } from '../../../shared/base/errors.ts'
import type { Clock, Timer } from '../../../shared/base/clock.ts'
import type { Logger } from '../../../shared/base/logger.ts'
import type { Store } from '../../store/contract.ts'
import { writeNode, writeStatus, type NodeWrite } from './writes.ts'

/** Together below the store's limit of 200 changes per transaction. */
const MAX_STATUSES = 150
const MAX_NODES = 40
/** Collects reports that arrive at nearly the same time. During a commit more are collected. */
const MERGE_MS = 2
/** Pause after a failed commit. */
const RETRY_MS = 200

interface StatusItem {
  readonly nodeId: string
  readonly update: TaskStatusUpdate
  /** Set on the last item of a batch. */
  readonly done?: () => void
}

export class WriteQueue {
  readonly #components: { readonly store: Store; readonly clock: Clock; readonly logger: Logger }
  readonly #nodes = new Map<string, NodeWrite>()
  #statuses: StatusItem[] = []
  #timer: Timer | undefined
  #writing = false
  #running = true
  readonly #abort = new AbortController()

  constructor(components: { readonly store: Store; readonly clock: Clock; readonly logger: Logger }) {
    this.#components = components
  }

  addNode(nodeId: string, write: NodeWrite): void {
    // Any other state ends an announced restart.
    this.#nodes.set(nodeId, {
      ...this.#nodes.get(nodeId),
      ...(write.state === undefined ? {} : { restartGraceMs: 0 }),
      ...write,
    })
    this.#arm()
  }

  /** Calls `done` when the whole batch is committed. */
  addStatuses(batch: RelayStatuses, done: () => void): void {
    const items: StatusItem[] = batch.nodes.flatMap((node) =>
      node.updates.map((update) => ({ nodeId: node.nodeId, update })),
    )
    const last = items.pop()
    if (last === undefined) {
      done()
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
      await this.#commitInParts(statuses, nodes)
      for (const item of statuses) item.done?.()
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

  /**
   * Commits the reports, in parts if they exceed a transaction. Drops a single report that is too large, because it
   * would block all others.
   */
  async #commitInParts(
    statuses: readonly StatusItem[],
    nodes: readonly (readonly [string, NodeWrite])[],
  ): Promise<void> {
    try {
      await this.#commit(statuses, nodes)
    } catch (error) {
      if (!hasCode(error, 'transaction-too-large')) throw error
      if (statuses.length + nodes.length <= 1) {
        const nodeId = statuses[0]?.nodeId ?? nodes[0]?.[0]
        this.#components.logger.warn({ nodeId }, 'dropping a report that is too large for the store')
        return
      }
      const statusCut = Math.floor(statuses.length / 2)
      const nodeCut = Math.ceil(nodes.length / 2)
      await this.#commitInParts(statuses.slice(0, statusCut), nodes.slice(0, nodeCut))
      await this.#commitInParts(statuses.slice(statusCut), nodes.slice(nodeCut))
    }
  }

  async #commit(statuses: readonly StatusItem[], nodes: readonly (readonly [string, NodeWrite])[]): Promise<void> {
    const { store, clock, logger } = this.#components
    const nowMs = clock.wallMs()
    const refused: StatusItem[] = []
    await store.update((view) => {
      refused.length = 0
      for (const [nodeId, write] of nodes) writeNode(view, nodeId, write, nowMs)
      for (const item of statuses) {
        if (writeStatus(view, item.nodeId, item.update, nowMs) === 'not-its-task') refused.push(item)
      }
    }, this.#abort.signal)
    for (const item of refused) {
      logger.warn(
        { nodeId: item.nodeId, taskId: item.update.taskId },
        'refused a status report for a task of another node',
      )
    }
  }
}
