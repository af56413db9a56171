/**
 * Reaches nodes that cannot be dialled, for example behind NAT. See docs/design/peer.md.
 *
 * Each node keeps an idle stream to each manager (`relay.listen`). A manager writes one byte to it for each connection
 * that it needs. The node then opens one (`relay.answer`), and treats it like a connection to its own port.
 */
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { computeBackoffMs, type BackoffSchedule } from '../base/backoff.ts'
import { bestEffort } from '../base/best-effort.ts'
import { sleepUnlessAborted, type Clock } from '../base/clock.ts'
import { messageOf, resourceExhausted, unavailable } from '../base/errors.ts'
import { untilAborted, whenSettled } from '../base/lifecycle.ts'
import type { Logger } from '../base/logger.ts'
import type { StreamName } from './calls/index.ts'
import type { Peers, StreamContext } from './contract.ts'

/** Time for a node to open the connection that was asked for. */
const RESPONSE_TIMEOUT_MS = 5_000
/** Relayed connections of one worker at a time, so that it cannot use up another node's connections. */
const MAX_RELAYED_PER_WORKER = 64
/** Connections that a node is opening for one manager at a time. Further requests are ignored, and time out. */
const MAX_RESPONSES_UNDER_WAY = 128
const RECONNECT_BACKOFF: BackoffSchedule = { firstMs: 250, maxMs: 10_000 }

/** The manager's side. */
export class Relay {
  readonly #listening = new Map<string, Socket>()
  /** Who waits for a connection of each node, oldest first. The connections are all alike, so they need no ids. */
  readonly #waiting = new Map<string, Set<(socket: Socket) => void>>()
  readonly #relayed = new Map<string, number>()

  constructor(peers: Pick<Peers, 'onStream'>) {
    peers.onStream('relay.listen', (_request, context) => this.#listen(context))
    peers.onStream('relay.answer', (_request, context) => this.#respond(context))
    peers.onStream('relay.connect', (request, context) => this.#connect(request, context))
  }

  reaches(nodeId: string): boolean {
    return this.#listening.has(nodeId)
  }

  /**
   * Returns a new connection that the node has opened.
   *
   * @throws unavailable `node-unreachable` if the node is not connected or does not respond
   */
  async open(nodeId: string, signal: AbortSignal): Promise<Socket> {
    signal.throwIfAborted()
    const line = this.#listening.get(nodeId)
    if (line === undefined || line.writableNeedDrain)
      throw unavailable('node-unreachable', `node ${nodeId} has no connection to this manager`)
    const { promise, resolve } = Promise.withResolvers<Socket>()
    const waiting = this.#waiting.get(nodeId) ?? new Set()
    this.#waiting.set(nodeId, waiting.add(resolve))
    line.write('+')
    try {
      return await untilAborted(promise, AbortSignal.any([signal, AbortSignal.timeout(RESPONSE_TIMEOUT_MS)]))
    } catch {
      void promise.then((late) => late.destroy())
      throw unavailable('node-unreachable', `node ${nodeId} does not respond to this manager`)
    } finally {
      waiting.delete(resolve)
      if (waiting.size === 0 && this.#waiting.get(nodeId) === waiting) this.#waiting.delete(nodeId)
    }
  }

  async #listen({ caller: { nodeId }, accept }: StreamContext): Promise<void> {
    const line = accept()
    this.#listening.get(nodeId)?.destroy()
    this.#listening.set(nodeId, line)
    await closed(line.once('end', () => line.destroy()).resume())
    if (this.#listening.get(nodeId) === line) this.#listening.delete(nodeId)
  }

  async #respond({ caller, accept }: StreamContext): Promise<void> {
    const waiting = this.#waiting.get(caller.nodeId)
    const [oldest] = waiting ?? []
    if (oldest === undefined) throw unavailable('not-awaited', 'the connection is no longer needed')
    const socket = accept()
    waiting?.delete(oldest)
    oldest(socket)
    await closed(socket)
  }

  /** Joins the caller with another node. A manager never dials for others: a node could name any address as its own. */
  async #connect(target: string, { caller, signal, accept }: StreamContext): Promise<void> {
    const count = this.#relayed.get(caller.nodeId) ?? 0
    if (caller.role === 'worker' && count >= MAX_RELAYED_PER_WORKER)
      throw resourceExhausted('relay-busy', `a worker can have ${MAX_RELAYED_PER_WORKER} relayed connections`)
    this.#relayed.set(caller.nodeId, count + 1)
    let far: Socket | undefined
    try {
      far = await this.open(target, signal)
      await join(accept(), far)
    } finally {
      far?.destroy()
      const left = (this.#relayed.get(caller.nodeId) ?? 1) - 1
      if (left > 0) this.#relayed.set(caller.nodeId, left)
      else this.#relayed.delete(caller.nodeId)
    }
  }
}

/** Copies in both directions until both have ended, or one connection breaks. */
async function join(left: Socket, right: Socket): Promise<void> {
  const copy = async (from: Socket, to: Socket): Promise<void> => {
    from.pipe(to)
    await closed(from)
    if (!from.readableEnded || !from.writableFinished) to.destroy()
  }
  await Promise.all([copy(left, right), copy(right, left)])
}

async function closed(socket: Socket): Promise<void> {
  if (!socket.destroyed) await whenSettled(once(socket, 'close'))
}

export interface RelayLinesComponents {
  readonly clock: Clock
  readonly logger: Logger
  /** Opens a stream to a manager, without a relay. The signal only stops the attempt. */
  open(managerId: string, name: StreamName, signal: AbortSignal): Promise<Socket>
  /** Serves a connection as if it had come to the node port. */
  accept(socket: Socket): void
}

/** The node's side: one idle stream to each manager. */
export class RelayLines {
  readonly #components: RelayLinesComponents
  readonly #lines = new Map<string, AbortController>()

  constructor(components: RelayLinesComponents) {
    this.#components = components
  }

  /** Keeps streams to exactly these managers. */
  follow(managerIds: readonly string[]): void {
    for (const [managerId, line] of this.#lines) {
      if (managerIds.includes(managerId)) continue
      line.abort()
      this.#lines.delete(managerId)
    }
    for (const managerId of managerIds) {
      if (this.#lines.has(managerId)) continue
      const line = new AbortController()
      this.#lines.set(managerId, line)
      void this.#keep(managerId, line.signal)
    }
  }

  async #keep(managerId: string, signal: AbortSignal): Promise<void> {
    const { clock, logger } = this.#components
    for (let attempts = 1; !signal.aborted; attempts += 1) {
      try {
        await this.#listen(managerId, await this.#components.open(managerId, 'relay.listen', signal), signal)
        attempts = 1
      } catch (error) {
        logger.debug({ managerId, error: messageOf(error) }, "cannot connect to a manager's node port")
      }
      await sleepUnlessAborted(clock, computeBackoffMs(RECONNECT_BACKOFF, attempts), signal)
    }
  }

  async #listen(managerId: string, line: Socket, signal: AbortSignal): Promise<void> {
    let underWay = 0
    line.on('data', ({ length }: Buffer) => {
      for (let left = length; left > 0 && underWay < MAX_RESPONSES_UNDER_WAY; left -= 1) {
        underWay += 1
        void bestEffort('accept a relayed connection', () =>
          this.#components.open(managerId, 'relay.answer', signal).then((socket) => this.#components.accept(socket)),
        ).finally(() => (underWay -= 1))
      }
    })
    line.once('end', () => line.destroy()).resume()
    await untilAborted(closed(line), signal).finally(() => line.destroy())
  }
}
