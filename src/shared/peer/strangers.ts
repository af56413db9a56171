/**
 * Limits what clients can cost before they have authenticated themselves. Every TCP port that such a client can reach
 * has one of these. See docs/design/peer.md.
 */
import type { IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import type { Clock, Timer } from '../base/clock.ts'
import type { Logger } from '../base/logger.ts'
import { PendingConnections } from '../base/pending-connections.ts'
import { MAX_STRANGER_BYTES, STRANGER_CHECK_MS, STRANGER_LIFE_MS } from './limits.ts'
import { WarningLimit } from './warning-limit.ts'

export interface StrangersComponents {
  readonly clock: Clock
  readonly logger: Logger
}

export interface StrangersOptions {
  /** For the log, such as "control port". */
  readonly name: string
  /** Beyond it, the address with the most connections loses its oldest. */
  readonly maxConnections: number
}

export class Strangers {
  readonly #components: StrangersComponents
  readonly #name: string
  readonly #connections: PendingConnections<Socket>
  readonly #openedMs = new WeakMap<Socket, number>()
  /** Connections that have had their HTTP request. */
  readonly #spent = new WeakSet<Socket>()
  readonly #warnings: WarningLimit
  /** Runs only while there are strangers. */
  #checks: Timer | undefined

  constructor(components: StrangersComponents, { name, maxConnections }: StrangersOptions) {
    this.#components = components
    this.#name = name
    this.#connections = new PendingConnections(maxConnections)
    this.#warnings = new WarningLimit(components)
  }

  /** Limits a new connection until `known` is called for it. `socket` is the TCP socket, not the TLS socket on it. */
  add(socket: Socket): void {
    const { clock } = this.#components
    this.#openedMs.set(socket, clock.monotonicMs())
    const crowded = this.#connections.add(socket)
    if (crowded !== undefined) this.logRefusal(crowded, 'too many connections without authentication')
    this.#checks ??= clock.every(STRANGER_CHECK_MS, () => this.#check())
  }

  /** Lifts the limits of a connection whose client has authenticated itself. `socket` may be the TLS socket. */
  known(socket: Socket): void {
    this.#connections.known(socket)
  }

  /**
   * Returns true for a stranger's first HTTP request, unless it is chunked. Otherwise, closes the connection: Node.js
   * would begin thousands of pipelined requests at a time, and emit an event for each chunk of one byte. The caller's
   * response must say `Connection: close`.
   */
  takesRequest({ socket, headers }: IncomingMessage): boolean {
    if (socket.destroyed) return false
    const isAllowed = !this.#spent.has(socket) && headers['transfer-encoding'] === undefined
    this.#spent.add(socket)
    if (isAllowed) return true
    this.logRefusal(socket.remoteAddress, 'a pipelined or chunked request without authentication')
    socket.destroy()
    return false
  }

  /** Closes the connections of all strangers. */
  close(): void {
    this.#connections.destroyAll()
    this.#stopChecks()
  }

  /** Logs a refusal. `kind` identifies it for the rate limit if `reason` contains details that differ each time. */
  logRefusal(address: string | undefined, reason: string, kind = reason): void {
    if (!this.#warnings.take(`${address ?? ''} ${kind}`)) return
    this.#components.logger.warn({ address, reason }, `connection to the ${this.#name} refused`)
  }

  /** Polls, because TLS reads its socket in native code, and some of its records cause no event. */
  #check(): void {
    const nowMs = this.#components.clock.monotonicMs()
    for (const socket of this.#connections) {
      const hasSentTooMuch = socket.bytesRead > MAX_STRANGER_BYTES
      const ageMs = nowMs - (this.#openedMs.get(socket) ?? nowMs)
      if (hasSentTooMuch) this.logRefusal(socket.remoteAddress, 'too much data without authentication')
      if (hasSentTooMuch || ageMs > STRANGER_LIFE_MS) socket.destroy()
    }
    if (this.#connections.size === 0) this.#stopChecks()
  }

  #stopChecks(): void {
    this.#checks?.clear()
    this.#checks = undefined
  }
}
