/**
 * Sends HTTP requests at a fixed rate until standard input ends, and then prints the results as JSON.
 *
 *     node load-client.ts <requests per second> <keep-alive connections> <most pending requests> <url> …
 *
 * Some requests use a new connection, and the others use keep-alive. Slow responses do not lower the rate. No request
 * is retried. The client writes HTTP itself: with `node:https`, it needs more CPU time than it gets beside a cluster.
 * Every response must have a `Content-Length`.
 */
import { connect, type Socket } from 'node:net'
import { connect as connectTls, createSecureContext } from 'node:tls'

/** How the requests of a client ended. */
export interface LoadResult {
  readonly responses: number
  /** How long the client has sent requests. */
  readonly seconds: number
  readonly slowestMs: number
  /** Requests that were not sent because too many were outstanding. */
  readonly skipped: number
  /** Counts by error message. */
  readonly failures: Readonly<Record<string, number>>
  /** Counts by response body. */
  readonly bodies: Readonly<Record<string, number>>
  /** The first failed requests, to find them in a packet capture. */
  readonly losses: readonly Loss[]
}

export interface Loss {
  readonly at: string
  readonly afterMs: number
  readonly remote: string
  readonly localPort: number
  readonly reason: string
}

const TICK_MS = 10
const TIMEOUT_MS = 15_000
const MAX_LOSSES = 20

const [rate = '500', kept = '10', maxOutstanding = '100', ...urls] = process.argv.slice(2)
const perTick = (Number(rate) * TICK_MS) / 1_000
const isTls = urls[0]?.startsWith('https:') === true
const requestsPerNewConnection = isTls ? 5 : 2
// One context for all connections: a new one costs more than the handshake.
const tls = { rejectUnauthorized: false, secureContext: createSecureContext({ ecdhCurve: 'X25519' }) }
const failures: Record<string, number> = {}
const bodies: Record<string, number> = {}
const losses: Loss[] = []
let responses = 0
let outstanding = 0
let asked = 0
let due = 0
let skipped = 0
let slowestMs = 0

function count(counts: Record<string, number>, key: string): void {
  counts[key] = (counts[key] ?? 0) + 1
}

/** A connection with at most one open request. */
class Connection {
  readonly socket: Socket
  readonly #url: URL
  readonly #isKept: boolean
  readonly #onFree: (connection: Connection) => void
  #askedMs: number | undefined
  #received = ''
  #localPort = 0

  /** Calls `onFree` after each response, and when the connection has closed. */
  constructor(url: URL, isKept: boolean, onFree: (connection: Connection) => void) {
    this.#url = url
    this.#isKept = isKept
    this.#onFree = onFree
    const address = { host: url.hostname, port: Number(url.port) || (isTls ? 443 : 80) }
    this.socket = isTls ? connectTls({ ...address, ...tls }) : connect(address)
    this.socket.setNoDelay().setTimeout(TIMEOUT_MS, () => this.socket.destroy(new Error('no response in time')))
    this.socket.on('connect', () => (this.#localPort = this.socket.localPort ?? 0))
    this.socket.on('data', (bytes: Buffer) => this.#receive(bytes.toString('latin1')))
    this.socket.on('error', (error) => this.#finish(error.message))
    this.socket.on('end', () => this.socket.destroy())
    this.socket.on('close', () => {
      this.#finish('closed without a response')
      onFree(this)
    })
  }

  ask(askedMs: number): void {
    this.#askedMs = askedMs
    const { pathname, host } = this.#url
    const connection = this.#isKept ? 'keep-alive' : 'close'
    this.socket.write(`GET ${pathname} HTTP/1.1\r\nHost: ${host}\r\nConnection: ${connection}\r\n\r\n`)
  }

  #receive(text: string): void {
    this.#received += text
    const [, status, head = '', body = ''] = /^HTTP\/1.1 (\d+)(.*?)\r\n\r\n(.*)$/s.exec(this.#received) ?? []
    if (body.length !== Number(/^content-length: *(\d+)/im.exec(head)?.[1])) return
    this.#received = ''
    count(bodies, body)
    this.#finish(status === '200' ? undefined : `status ${status ?? ''}`)
    if (!this.#isKept || /^connection: *close/im.test(head)) this.socket.destroy()
    else this.#onFree(this)
  }

  #finish(failure: string | undefined): void {
    if (this.#askedMs === undefined) return
    const afterMs = Math.round(performance.now() - this.#askedMs)
    this.#askedMs = undefined
    outstanding -= 1
    slowestMs = Math.max(slowestMs, afterMs)
    if (failure === undefined) {
      responses += 1
      return
    }
    const reason = `${this.#isKept ? 'kept' : 'new'} connection: ${failure}`
    count(failures, reason)
    const loss = { at: new Date().toISOString(), afterMs, remote: this.#url.href, localPort: this.#localPort, reason }
    if (losses.length < MAX_LOSSES) losses.push(loss)
  }
}

/** The kept connections to one URL. They are used in turn, so that none is idle for long. */
class Pool {
  readonly url: URL
  readonly #all = new Set<Connection>()
  #idle: Connection[] = []
  /** The start times of the requests that wait for a connection. */
  readonly #waiting: number[] = []

  constructor(url: string) {
    this.url = new URL(url)
  }

  ask(askedMs: number): void {
    this.#waiting.push(askedMs)
    this.#serve()
  }

  #free(connection: Connection): void {
    if (connection.socket.destroyed) this.#all.delete(connection)
    else this.#idle.push(connection)
    this.#serve()
  }

  #serve(): void {
    this.#idle = this.#idle.filter(({ socket }) => !socket.destroyed)
    if (this.#waiting.length === 0 || (this.#idle.length === 0 && this.#all.size >= Number(kept))) return
    const connection = this.#idle.shift() ?? new Connection(this.url, true, (free) => this.#free(free))
    this.#all.add(connection)
    connection.ask(this.#waiting.shift()!)
  }
}

const pools = urls.map((url) => new Pool(url))
const startMs = performance.now()
let lastTick = startMs
const timer = setInterval(() => {
  const now = performance.now()
  due += ((now - lastTick) / TICK_MS) * perTick
  lastTick = now
  while (due >= 1) {
    due -= 1
    if (outstanding >= Number(maxOutstanding)) {
      skipped += 1
      continue
    }
    asked += 1
    outstanding += 1
    const pool = pools[asked % pools.length]!
    if (asked % requestsPerNewConnection === 0) new Connection(pool.url, false, () => undefined).ask(now)
    else pool.ask(now)
  }
}, TICK_MS)

process.stdin.resume()
process.stdin.on('end', () => {
  clearInterval(timer)
  const finish = setInterval(() => {
    if (outstanding > 0) return
    clearInterval(finish)
    const seconds = (lastTick - startMs) / 1_000
    const result: LoadResult = { responses, seconds, slowestMs, skipped, failures, bodies, losses }
    process.stdout.write(JSON.stringify(result), () => process.exit())
  }, TICK_MS)
})
