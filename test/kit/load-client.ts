/**
 * Sends HTTP requests at a fixed rate until standard input ends, and then prints the results as JSON.
 *
 *     node load-client.ts <requests per second> <keep-alive connections> <url> …
 *
 * Some requests use a new connection, and the others use keep-alive. Slow responses do not lower the rate. No request is
 * retried.
 */
import * as http from 'node:http'
import * as https from 'node:https'
import { createSecureContext } from 'node:tls'

/** How the requests of a client ended. */
export interface LoadResult {
  readonly answered: number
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
/** Above this number, the machine is too busy for the rate, and more requests would only time out. */
const MAX_OUTSTANDING = 300
const MAX_LOSSES = 20

const [rate = '500', kept = '10', ...urls] = process.argv.slice(2)
const perTick = (Number(rate) * TICK_MS) / 1_000
const isTls = urls[0]?.startsWith('https:') === true
const { Agent, get } = isTls ? https : http
/** With a TLS handshake for every second request, two processors reach only 320 requests/s. */
const requestsPerNewConnection = isTls ? 5 : 2
// One context for all connections: a new one costs more than the handshake.
const tls = { rejectUnauthorized: false, secureContext: createSecureContext() }
const fresh = new Agent({ ...tls, keepAlive: false })
// Connections are used in turn, so that none is idle for long.
const keeping = new Agent({ ...tls, keepAlive: true, maxSockets: Number(kept), scheduling: 'fifo' })
const failures: Record<string, number> = {}
const bodies: Record<string, number> = {}
const losses: Loss[] = []
let answered = 0
let outstanding = 0
let asked = 0
let due = 0
let skipped = 0

function count(counts: Record<string, number>, key: string): void {
  counts[key] = (counts[key] ?? 0) + 1
}

function ask(url: string, agent: http.Agent): void {
  const kind = agent === fresh ? 'new connection' : 'kept connection'
  outstanding += 1
  const askedMs = performance.now()
  let localPort = 0
  let over = false
  const end = (failure?: string): void => {
    if (over) return
    over = true
    outstanding -= 1
    if (failure === undefined) {
      answered += 1
      return
    }
    const reason = `${kind}: ${failure}`
    count(failures, reason)
    if (losses.length >= MAX_LOSSES) return
    losses.push({
      at: new Date().toISOString(),
      afterMs: Math.round(performance.now() - askedMs),
      remote: url,
      localPort,
      reason,
    })
  }
  const call = get(url, { agent, timeout: TIMEOUT_MS }, (response) => {
    let body = ''
    response.setEncoding('utf8')
    response.on('data', (chunk: string) => (body += chunk))
    response.on('error', (error) => end(error.message))
    response.on('end', () => {
      count(bodies, body)
      end(response.statusCode === 200 ? undefined : `status ${response.statusCode ?? 0}`)
    })
  })
  call.on('socket', (socket) => {
    localPort = socket.localPort ?? 0
    if (localPort === 0) socket.once('connect', () => (localPort = socket.localPort ?? 0))
  })
  call.on('timeout', () => call.destroy(new Error('no answer in time')))
  call.on('error', (error) => end(error.message))
}

let lastTick = performance.now()
const timer = setInterval(() => {
  const now = performance.now()
  due += ((now - lastTick) / TICK_MS) * perTick
  lastTick = now
  while (due >= 1) {
    due -= 1
    if (outstanding >= MAX_OUTSTANDING) {
      skipped += 1
      continue
    }
    asked += 1
    const url = urls[asked % urls.length]
    if (url !== undefined) ask(url, asked % requestsPerNewConnection === 0 ? fresh : keeping)
  }
}, TICK_MS)

process.stdin.resume()
process.stdin.on('end', () => {
  clearInterval(timer)
  const finish = setInterval(() => {
    if (outstanding > 0) return
    clearInterval(finish)
    process.stdout.write(JSON.stringify({ answered, skipped, failures, bodies, losses } satisfies LoadResult))
    keeping.destroy()
  }, TICK_MS)
})
