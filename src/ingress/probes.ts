/** Finds out whether servers accept connections. HAProxy knows that only for routes with a health check. */
import { connect } from 'node:net'
import type { Clock } from '../shared/base/clock.ts'
import { OVERLAY_SOURCE } from '../shared/networks/overlay-source.ts'

const CONNECT_TIMEOUT_MS = 2_000
/** Some applications log each connection, and every open dashboard asks every few seconds. */
const FRESH_MS = 10_000
/** For one call. The other servers keep their last result, and come first in the next call. */
const MAX_PROBES = 500

export type Reachability = 'accepts' | 'refuses' | 'silent'

export interface ProbedServer {
  /** `ADDRESS:PORT` */
  readonly server: string
  readonly isOnOverlay: boolean
}

/** Opens a connection, and closes it without sending anything. */
export function probeServer({ server, isOnOverlay }: ProbedServer): Promise<Reachability> {
  const colon = server.lastIndexOf(':')
  const socket = connect({
    host: server.slice(0, colon),
    port: Number(server.slice(colon + 1)),
    signal: AbortSignal.timeout(CONNECT_TIMEOUT_MS),
    ...(isOnOverlay && { localAddress: OVERLAY_SOURCE }),
  })
  return new Promise<Reachability>((resolve) => {
    socket.on('connect', () => resolve('accepts'))
    socket.on('error', (error: NodeJS.ErrnoException) => resolve(error.code === 'ECONNREFUSED' ? 'refuses' : 'silent'))
  }).finally(() => socket.destroy())
}

/** A machine outside may have the same address as a task. */
const keyOf = ({ server, isOnOverlay }: ProbedServer): string => `${server} ${isOnOverlay}`

export class ServerProbes {
  readonly #clock: Clock
  #results = new Map<string, { readonly atMs: number; readonly reachability: Promise<Reachability> }>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Returns those of the servers that accept no connections. Pass all servers: it forgets the others. */
  async listUnreachable<Server extends ProbedServer>(servers: readonly Server[]): Promise<readonly Server[]> {
    const nowMs = this.#clock.monotonicMs()
    const current = new Map(servers.map((server) => [keyOf(server), server]))
    const results = new Map([...this.#results].filter(([key]) => current.has(key)))
    const ageOf = (key: string): number => nowMs - (results.get(key)?.atMs ?? -Number.MAX_SAFE_INTEGER)
    const due = [...current].filter(([key]) => ageOf(key) >= FRESH_MS).sort(([a], [b]) => ageOf(b) - ageOf(a))
    for (const [key, server] of due.slice(0, MAX_PROBES))
      results.set(key, { atMs: nowMs, reachability: probeServer(server) })
    this.#results = results
    const found = await Promise.all(servers.map(async (server) => await results.get(keyOf(server))?.reachability))
    return servers.filter((_, index) => (found[index] ?? 'accepts') !== 'accepts')
  }
}
