/** Forwards queries to the upstream servers, from the host's namespace. Uses the client's transport, UDP or TCP. */
import { createSocket } from 'node:dgram'
import { connect } from 'node:net'
import { endsWithin, type Clock } from '../../shared/base/clock.ts'
import { RateLimit } from '../../shared/base/rate-limit.ts'
import { SilentServers } from './silent-servers.ts'

/** The next server is asked after this time. Three servers fit into a client's usual timeout of 5 s. */
const NEXT_SERVER_MS = 1_500
/** A server's response is accepted for this time, also after the next one was asked. Docker waits as long. */
const SERVER_TIMEOUT_MS = 4_000
/** Maximum number of servers that are asked for one query, as in resolv.conf(5). */
const SERVER_LIMIT = 3
/**
 * Maximum number of concurrent queries on this node. Beyond it, the container with the most queries loses its oldest
 * one, which gets SERVFAIL.
 */
const CONCURRENCY_LIMIT = 1_024
/**
 * Rate limit for one container. Further queries get SERVFAIL. Each query uses an entry of the host's
 * connection table for 30 s. It comes from the host's address, so the connection limits for containers do not apply.
 */
const RATE = { perSecond: 1_000, burst: 3_000, maxKeys: 4_096 }
const DNS_PORT = 53
const HEADER_BYTES = 12
/** SERVFAIL, NOTIMP and REFUSED say nothing about the name. As in the C library, the next server is asked. */
const FAILURE_CODES = [2, 4, 5]

export type DnsTransport = 'udp' | 'tcp'

interface Upstream {
  readonly address: string
  readonly port: number
  readonly source: string | undefined
}

interface Reply {
  readonly server: string
  readonly response: Buffer | undefined
}

interface Outcome {
  /** The server whose response is no failure, if there is one. */
  readonly server: string | undefined
  readonly response: Buffer | undefined
  /** The servers that were asked before it, and have not responded. */
  readonly silent: readonly string[]
}

export class Forwarder {
  readonly #clock: Clock
  /** Running queries by client, oldest first. */
  readonly #queries = new Map<string, Set<AbortController>>()
  readonly #rate: RateLimit
  readonly #silent: SilentServers
  #active = 0

  constructor(clock: Clock) {
    this.#clock = clock
    this.#rate = new RateLimit({ clock }, RATE)
    this.#silent = new SilentServers(clock)
  }

  /**
   * Asks the servers one after another, and returns the first response that is no failure, or else the last failure.
   * Returns undefined when none has responded,
   * when the client asks too often, or when the query was ended in favour of another client.
   *
   * @param servers addresses, each optionally with a port (`address:port`)
   * @param sourceFor returns the address from which to ask a server, if it needs a certain one
   */
  async forward(
    client: string,
    query: Buffer,
    servers: readonly string[],
    transport: DnsTransport,
    sourceFor?: (server: string) => string | undefined,
  ): Promise<Buffer | undefined> {
    if (!this.#rate.take(client)) return undefined
    if (this.#active >= CONCURRENCY_LIMIT && !this.#makeRoom(client)) return undefined
    const controller = this.#enter(client)
    try {
      const ask = (server: string) =>
        this.#ask(query, { ...parseServer(server), source: sourceFor?.(server) }, transport, controller.signal)
      const sorted = this.#silent.sort(client, servers.slice(0, SERVER_LIMIT))
      const { server, response, silent } = await this.#askInTurn(query, sorted, ask, controller.signal)
      if (controller.signal.aborted) return undefined
      if (server !== undefined) this.#silent.record(client, server, silent)
      return response
    } finally {
      this.#leave(client, controller)
      // Closes the sockets to the servers that have not responded.
      controller.abort()
    }
  }

  /** Asks each server when the one before it has failed or is late. */
  async #askInTurn(
    query: Buffer,
    servers: readonly string[],
    ask: (server: string) => Promise<Buffer | undefined>,
    signal: AbortSignal,
  ): Promise<Outcome> {
    const open = new Map<string, Promise<Reply>>()
    const unasked = [...new Set(servers)]
    const silent: string[] = []
    let failure: Buffer | undefined
    while (!signal.aborted && (unasked.length > 0 || open.size > 0)) {
      const next = unasked.shift()
      if (next !== undefined) {
        const pending = ask(next).then((response) => ({ server: next, response }))
        open.set(next, pending)
        silent.push(next)
      }
      const first = Promise.race(open.values())
      if (unasked.length > 0 && !(await endsWithin(this.#clock, NEXT_SERVER_MS, first))) continue
      const { server, response } = await first
      open.delete(server)
      if (!isResponseTo(query, response)) continue
      if (!isFailure(response)) return { server, response, silent: silent.slice(0, silent.indexOf(server)) }
      silent.splice(silent.indexOf(server), 1)
      failure = response
    }
    return { server: undefined, response: failure, silent }
  }

  #enter(client: string): AbortController {
    const controller = new AbortController()
    const queries = this.#queries.get(client) ?? new Set()
    this.#queries.set(client, queries.add(controller))
    this.#active += 1
    return controller
  }

  /** Removes a query. Does nothing when it was removed before. */
  #leave(client: string, controller: AbortController): void {
    const queries = this.#queries.get(client)
    if (queries?.delete(controller) !== true) return
    this.#active -= 1
    if (queries.size === 0) this.#queries.delete(client)
  }

  /**
   * Ends the oldest query of the client with the most queries. Returns false and ends nothing unless that client has at
   * least two queries more than the asking one.
   */
  #makeRoom(client: string): boolean {
    const [most, queries] = [...this.#queries].reduce((left, right) => (right[1].size > left[1].size ? right : left))
    const [oldest] = queries
    if (oldest === undefined || queries.size <= (this.#queries.get(client)?.size ?? 0) + 1) return false
    this.#leave(most, oldest)
    oldest.abort()
    return true
  }

  #ask(query: Buffer, upstream: Upstream, transport: DnsTransport, signal: AbortSignal): Promise<Buffer | undefined> {
    return transport === 'udp' ? this.#askUdp(query, upstream, signal) : this.#askTcp(query, upstream, signal)
  }

  /** Uses a new socket for each query: its random port makes forged responses harder. */
  #askUdp(query: Buffer, { address, port, source }: Upstream, signal: AbortSignal): Promise<Buffer | undefined> {
    return new Promise((resolve) => {
      const socket = createSocket(address.includes(':') ? 'udp6' : 'udp4')
      let settled = false
      const settle = (response: Buffer | undefined): void => {
        if (settled) return
        settled = true
        timer.clear()
        socket.close()
        resolve(response)
      }
      const timer = this.#clock.after(SERVER_TIMEOUT_MS, () => settle(undefined))
      signal.addEventListener('abort', () => settle(undefined), { once: true })
      socket.on('error', () => settle(undefined))
      socket.on('message', (response) => settle(response))
      if (source !== undefined) socket.bind(0, source)
      // On a connected socket, the kernel drops packets from other addresses and reports a refusal immediately.
      socket.connect(port, address, (unreachable?: Error) => {
        if (unreachable) settle(undefined)
        else if (!settled) socket.send(query, (failure) => failure && settle(undefined))
      })
    })
  }

  #askTcp(query: Buffer, { address, port, source }: Upstream, signal: AbortSignal): Promise<Buffer | undefined> {
    return new Promise((resolve) => {
      const socket = connect({ host: address, port, localAddress: source })
      const parts = new DnsFrameReader()
      const settle = (response: Buffer | undefined): void => {
        timer.clear()
        socket.destroy()
        resolve(response)
      }
      const timer = this.#clock.after(SERVER_TIMEOUT_MS, () => settle(undefined))
      signal.addEventListener('abort', () => settle(undefined), { once: true })
      socket.on('error', () => settle(undefined))
      socket.on('close', () => settle(undefined))
      socket.on('data', (chunk: Buffer) => {
        const [frame] = parts.push(chunk)
        if (frame !== undefined) settle(frame)
      })
      socket.on('connect', () => socket.write(toFrame(query)))
    })
  }
}

const isResponseTo = (query: Buffer, response: Buffer | undefined): response is Buffer =>
  response !== undefined && response.length >= HEADER_BYTES && response.readUInt16BE(0) === query.readUInt16BE(0)

const isFailure = (response: Buffer): boolean => FAILURE_CODES.includes(response.readUInt8(3) & 0x0f)

function parseServer(server: string): { address: string; port: number } {
  const match = /^(\d+\.\d+\.\d+\.\d+):(\d+)$/.exec(server)
  return match === null ? { address: server, port: DNS_PORT } : { address: match[1] ?? '', port: Number(match[2]) }
}

/** Adds the length before a message, as required over TCP (RFC 1035, 4.2.2). */
export function toFrame(message: Buffer): Buffer {
  const length = Buffer.alloc(2)
  length.writeUInt16BE(message.length)
  return Buffer.concat([length, message])
}

/** Splits a TCP stream into messages. Holds at most one incomplete message of 64 KiB. */
export class DnsFrameReader {
  #held = Buffer.alloc(0)

  push(chunk: Buffer): readonly Buffer[] {
    return [...this.read(chunk)]
  }

  /** Like `push`, but cuts each message only when it is needed. One chunk can have tens of thousands. */
  *read(chunk: Buffer): Generator<Buffer> {
    this.#held = Buffer.concat([this.#held, chunk])
    while (this.#held.length >= 2) {
      const end = 2 + this.#held.readUInt16BE(0)
      if (this.#held.length < end) break
      const frame = this.#held.subarray(2, end)
      this.#held = this.#held.subarray(end)
      yield frame
    }
  }
}
