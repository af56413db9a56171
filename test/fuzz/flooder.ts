/** Sends floods to a port, and prints a `Sent` as JSON for each. The argument is a `FloodOrder` as JSON. */
import assert from 'node:assert/strict'
import { connect, type Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect as connectTls } from 'node:tls'
import type { Place } from './attacker.ts'
import type { Flood } from './floods.ts'
import { floodsOf, type PortName } from './ports.ts'

export interface FloodOrder {
  readonly port: PortName
  readonly place: Place
  /** The name of one flood. By default, all floods of the port are sent. */
  readonly flood?: string
  /** True if the flooder goes on until it is killed. */
  readonly repeats?: boolean
}

export interface Sent {
  /** Connections that the server's kernel has accepted. */
  readonly connections: number
  /** Bytes that were written to them, after encryption. */
  readonly bytes: number
  /** Number of parts that the connections had to send. */
  readonly writes: number
}

/** Number of connections that are being opened at a time. */
const CONCURRENCY = 32
/** Time for opening a connection and writing to it. A server may stop reading. */
const SEND_TIMEOUT_MS = 5_000
/** How long the connections stay open after the last write, so that the server reads everything. */
const HOLD_MS = 500
/** Longer, so that the connections fill the port of a busy server too. */
const REPEATED_HOLD_MS = 3_000

/** Resolves when every connection is closed. */
async function sendFlood(place: Place, flood: Flood, holdMs: number): Promise<Sent> {
  const parts = flood.parts()
  const wires: Socket[] = []
  let connections = 0
  const sender = async (): Promise<void> => {
    while (wires.length < flood.connections) {
      const wire = connect({ host: place.host ?? '', port: place.port ?? 0, noDelay: true })
      wires.push(wire.once('connect', () => (connections += 1)))
      await send(wire, place, flood, parts)
    }
  }
  await Promise.all(Array.from({ length: CONCURRENCY }, sender))
  await sleep(holdMs)
  const bytes = wires.reduce((sum, wire) => sum + wire.bytesWritten, 0)
  for (const wire of wires) wire.destroy()
  return { connections, bytes, writes: connections * parts.length }
}

/** Resolves when the parts are written, the server has closed the connection, or the time is up. */
function send(wire: Socket, { certificate, key }: Place, flood: Flood, parts: readonly Buffer[]): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<undefined>()
  const timer = setTimeout(() => resolve(undefined), SEND_TIMEOUT_MS)
  const write = async (socket: Socket): Promise<void> => {
    for (const part of parts) if (socket.writable) await new Promise((written) => socket.write(part, written))
    if (flood.resets) wire.resetAndDestroy()
    resolve(undefined)
  }
  wire.on('error', () => undefined).once('close', () => resolve(undefined))
  wire.once('connect', () => {
    if (flood.alpn === undefined) return void write(wire.resume())
    const own = certificate === undefined || key === undefined ? {} : { cert: certificate, key }
    const protocols = flood.alpn === '' ? {} : { ALPNProtocols: [flood.alpn] }
    const secure = connectTls({ socket: wire, rejectUnauthorized: false, ...own, ...protocols })
    secure.on('error', () => resolve(undefined)).once('secureConnect', () => void write(secure.resume()))
  })
  return promise.finally(() => clearTimeout(timer))
}

if (import.meta.main) {
  const { port, place, flood, repeats = false } = JSON.parse(process.argv[2] ?? '{}') as FloodOrder
  const chosen = floodsOf(port).filter(({ name }) => name === (flood ?? name))
  assert.ok(chosen.length > 0, `${port} has no such flood`)
  const holdMs = repeats ? REPEATED_HOLD_MS : HOLD_MS
  do {
    for (const each of chosen) process.stdout.write(`${JSON.stringify(await sendFlood(place, each, holdMs))}\n`)
  } while (repeats)
}
