/**
 * Sends the cases of one round, several at a time, and prints the result as one line of JSON. The argument is a `Round`
 * as JSON. The same round always sends the same bytes, before encryption.
 */
import { createSocket } from 'node:dgram'
import { connect, type Socket } from 'node:net'
import { duplexPair, Transform, type Duplex } from 'node:stream'
import { connect as connectTls } from 'node:tls'
import * as fc from 'fast-check'
import { PORTS, type Case, type PortFacts, type PortKind, type PortName } from './ports.ts'

export interface Place {
  readonly host?: string
  readonly port?: number
  readonly path?: string
  /** PEM texts. Absent for a client without a certificate. */
  readonly certificate?: string
  readonly key?: string
}

export interface Round {
  readonly port: PortName
  readonly seed: number
  readonly cases: number
  readonly place: Place
  readonly facts: PortFacts
}

export interface Outcome {
  /** Connections that got a response of any kind. */
  readonly responses: number
  /** Requests that got the status 500. No client may be able to cause it. */
  readonly serverErrors: readonly string[]
}

const CONCURRENCY = 8
/** Time until the attacker abandons a connection on which the server waits for more data. */
const TIMEOUT_MS = 250
const SHOWN_BYTES = 600
/** A stale version of a service gets status 500, as Docker does. */
const OUT_OF_SEQUENCE = 'update out of sequence'

function open(
  place: Place,
  { alpn, corruptedWireByte }: Case,
  onReady: () => void,
): { readonly socket: Socket; readonly wire: Socket } {
  const wire =
    place.path === undefined
      ? connect({ host: place.host ?? '', port: place.port ?? 0 })
      : connect({ path: place.path })
  if (alpn === undefined) {
    wire.once('connect', onReady)
    return { socket: wire, wire }
  }
  const own =
    place.certificate === undefined || place.key === undefined ? {} : { cert: place.certificate, key: place.key }
  const below = corruptedWireByte === undefined ? wire : spoiling(wire, corruptedWireByte)
  const socket = connectTls(
    { socket: below, rejectUnauthorized: false, ...own, ...(alpn === '' ? {} : { ALPNProtocols: [alpn] }) },
    onReady,
  )
  socket.once('close', () => wire.destroy())
  return { socket, wire }
}

/** Changes one byte of the data that is written to the socket. */
function spoiling(wire: Socket, at: number): Duplex {
  const [near, far] = duplexPair()
  let seen = 0
  const change = new Transform({
    transform(chunk: Buffer, _encoding, done) {
      const copy = Buffer.from(chunk)
      if (at >= seen && at < seen + copy.length) copy[at - seen] = (copy[at - seen] ?? 0) ^ 0x55
      seen += copy.length
      done(null, copy)
    },
  })
  far.pipe(change).pipe(wire)
  wire.pipe(far)
  for (const stream of [near, far, change]) stream.on('error', () => wire.destroy())
  return near
}

function speak(place: Place, each: Case): Promise<string> {
  return new Promise((resolve) => {
    let received = ''
    const { socket, wire } = open(place, each, () => {
      for (const part of each.parts) socket.write(part)
    })
    const end = (): void => {
      clearTimeout(timer)
      socket.destroy()
      wire.destroy()
      resolve(received)
    }
    const timer = setTimeout(end, TIMEOUT_MS)
    socket.on('data', (data: Buffer) => {
      if (received.length < SHOWN_BYTES) received += data.toString('latin1')
    })
    socket.on('end', end)
    socket.on('close', end)
    socket.on('error', () => undefined)
    wire.on('error', end)
  })
}

async function shout({ host = '', port = 0 }: Place, { parts }: Case): Promise<string> {
  const socket = createSocket('udp4')
  socket.on('error', () => undefined)
  for (const part of parts)
    await new Promise<void>((resolve) => socket.send(part.subarray(0, 1_400), port, host, () => resolve()))
  await new Promise<void>((resolve) => socket.close(() => resolve()))
  return ''
}

export async function attack({ port, seed, cases, place, facts }: Round): Promise<Outcome> {
  const kind: PortKind = PORTS[port]
  const all = await fc.sample(kind.cases(facts), { seed, numRuns: cases })
  const serverErrors: string[] = []
  let responses = 0
  const next = all[Symbol.iterator]()
  const worker = async (): Promise<void> => {
    for (let item = next.next(); item.done !== true; item = next.next()) {
      const received = await (kind.transport === 'udp' ? shout(place, item.value) : speak(place, item.value))
      if (received !== '') responses += 1
      if (/^HTTP\/1\.1 500/.test(received) && !received.includes(OUT_OF_SEQUENCE) && serverErrors.length < 3)
        serverErrors.push(`${Buffer.concat(item.value.parts).toString('latin1').slice(0, 1_500)} → ${received}`)
    }
  }
  await Promise.all(Array.from({ length: CONCURRENCY }, worker))
  return { responses, serverErrors }
}

if (import.meta.main) {
  const outcome = await attack(JSON.parse(process.argv[2] ?? '{}') as Round)
  process.stdout.write(`${JSON.stringify(outcome)}\n`)
}
