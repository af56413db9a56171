/**
 * Floods: input that is cheap to send and may be expensive to receive. The cases of `ports.ts` look for wrong
 * behaviour, and these look for work that is out of proportion to the bytes sent.
 */
import { CAService } from '../../proto/gen/ca.ts'
import { DispatcherService } from '../../proto/gen/dispatcher.ts'
import {
  Flag,
  frame,
  FrameType,
  grpcCall,
  grpcHeaders,
  headerBlock,
  ping,
  PREFACE,
  resetStream,
  Setting,
  settings,
} from '../kit/http2-frames.ts'
import { DNS_QUERIES } from './corpus.ts'

export interface Flood {
  readonly name: string
  readonly connections: number
  /** The ALPN protocol for TLS, or '' for none. If absent, the bytes are sent without TLS. */
  readonly alpn?: string
  /** Returns what each connection sends. Each part is a write, and so a TLS record. */
  parts(): readonly Buffer[]
  /** True if the client resets each connection as soon as it has sent its parts. */
  readonly resets?: boolean
  /** Number of valid requests on each connection that the server is meant to serve. */
  readonly served?: number
}

/** With `BYTES` on each, a flood has 1 MiB. */
const CONNECTIONS = 16
const BYTES = 64 * 1024
/** More than any port keeps open for strangers. */
const CROWD = 600
const MAX_FRAME_BYTES = 16_380

/** Concatenates `unit(0)`, `unit(1)` and so on, until there are `BYTES`. */
function repeat(unit: (index: number) => Buffer | string): Buffer {
  const units: Buffer[] = []
  for (let length = 0; length < BYTES; length += units.at(-1)?.length ?? 0) units.push(Buffer.from(unit(units.length)))
  return Buffer.concat(units)
}

const bytewise = (bytes: Buffer): readonly Buffer[] => Array.from(bytes, (byte) => Buffer.of(byte))

function flood(name: string, alpn: string | undefined, parts: Flood['parts']): Flood {
  return { name, connections: CONNECTIONS, parts, ...(alpn !== undefined && { alpn }) }
}

export const TCP_FLOODS: readonly Flood[] = [
  { name: 'idle connections', connections: CROWD, parts: () => [] },
  { name: 'reset connections', connections: CROWD, parts: () => [], resets: true },
]

/** A TLS record of the handshake with one byte. Source: RFC 8446, section 5.1. */
const handshakeRecord = (byte: number): Buffer => Buffer.of(22, 3, 1, 0, 1, byte)
/** The start of a ClientHello of 65,535 bytes. */
const LONG_HELLO = [1, 0, 255, 255]

export function tlsFloods(alpn: string): readonly Flood[] {
  return [
    ...TCP_FLOODS,
    { name: 'idle connections after the handshake', connections: CROWD, alpn, parts: () => [] },
    flood('a handshake in tiny records', undefined, () => [repeat((index) => handshakeRecord(LONG_HELLO[index] ?? 3))]),
  ]
}

function grpcFlood(name: string, frames: () => readonly Buffer[]): Flood {
  return flood(name, 'h2', () => [Buffer.concat([PREFACE, settings(), ...frames()])])
}

function beginCall(stream: number, path: string, ...more: readonly (readonly [string, string])[]): Buffer {
  return frame(FrameType.headers, Flag.endHeaders, stream, headerBlock([...grpcHeaders(path), ...more]))
}

/** Messages without content. The first byte of each says whether it is compressed. */
function emptyMessages(compressed: 0 | 1): Buffer {
  const messages = Buffer.alloc(MAX_FRAME_BYTES, Buffer.of(compressed, 0, 0, 0, 0))
  return repeat(() => frame(FrameType.data, 0, 1, messages))
}

function compressedFlood(path: string): Flood {
  return grpcFlood('empty compressed messages', () => [beginCall(1, path, ['grpc-encoding', 'gzip']), emptyMessages(1)])
}

/** Stores a header of 4,000 bytes in the table of HPACK, and then repeats it with one byte. Source: RFC 7541. */
function repeatedHeaders(path: string): Buffer {
  const stored = Buffer.concat([Buffer.of(0x40), headerBlock([['x', 'y'.repeat(4_000)]]).subarray(1)])
  const repeated = Buffer.alloc(100, 0x80 | 62)
  return repeat((index) => {
    const block = Buffer.concat([headerBlock(grpcHeaders(path)), index === 0 ? stored : repeated])
    return frame(FrameType.headers, Flag.endHeaders | Flag.endStream, 2 * index + 1, block)
  })
}

const JOIN = CAService.issueCertificate.path
const ROOT = CAService.getRootCaCertificate.path
/** The start of a message of 8,000 bytes. */
const LONG_MESSAGE = [0, 0, 0, 0x1f, 0x40]

export const STRANGER_GRPC_FLOODS: readonly Flood[] = [
  compressedFlood(JOIN),
  grpcFlood('empty messages', () => [beginCall(1, JOIN), emptyMessages(0)]),
  grpcFlood('a message in tiny frames', () => [
    beginCall(1, JOIN),
    repeat((index) => frame(FrameType.data, 0, 1, Buffer.of(LONG_MESSAGE[index] ?? 0))),
  ]),
  grpcFlood('empty frames', () => [beginCall(1, JOIN), repeat(() => frame(FrameType.data, 0, 1))]),
  grpcFlood('reset calls', () => [
    repeat((index) => Buffer.concat([beginCall(2 * index + 1, JOIN), resetStream(2 * index + 1)])),
  ]),
  grpcFlood('whole calls', () => [repeat((index) => Buffer.concat(grpcCall(2 * index + 1, ROOT, Buffer.alloc(0))))]),
  grpcFlood('unknown methods', () => [repeat((index) => beginCall(2 * index + 1, '/'))]),
  grpcFlood('repeated headers', () => [repeatedHeaders(JOIN)]),
  grpcFlood('headers without end', () => [
    frame(FrameType.headers, 0, 1, headerBlock(grpcHeaders(JOIN))),
    repeat(() => frame(FrameType.continuation, 0, 1)),
  ]),
  grpcFlood('pings', () => [repeat(ping)]),
  grpcFlood('settings', () => [repeat(() => settings([[Setting.initialWindowSize, 1]]))]),
  flood('frames in tiny records', 'h2', () =>
    bytewise(Buffer.concat([PREFACE, settings(), repeat(ping)]).subarray(0, 3_000)),
  ),
  { ...grpcFlood('idle calls', () => [1, 3, 5, 7].map((stream) => beginCall(stream, JOIN))), connections: CROWD },
]

export const WORKER_GRPC_FLOODS: readonly Flood[] = [compressedFlood(DispatcherService.heartbeat.path)]

/** @param target a method and a path that the server has, such as `GET /metrics` */
export function httpFloods(alpn: string | undefined, target: string, host = 'x'): readonly Flood[] {
  const head = `${target} HTTP/1.1\r\nHost: ${host}\r\n`
  const unfinished = Buffer.from(`${head}Content-Length: 100\r\n\r\n`)
  return [
    flood('pipelined requests', alpn, () => [repeat(() => `${head}\r\n`)]),
    flood('tiny headers', alpn, () => [Buffer.from(head), repeat(() => 'a:\r\n')]),
    flood('tiny chunks', alpn, () => [
      Buffer.from(`${head}Transfer-Encoding: chunked\r\n\r\n`),
      repeat(() => '1\r\nx\r\n'),
    ]),
    flood('a header byte by byte', alpn, () => bytewise(Buffer.from(`${head}a: ${'b'.repeat(3_000)}`))),
    { ...flood('unfinished requests', alpn, () => [unfinished]), connections: CROWD },
  ]
}

const [QUERY = Buffer.alloc(0)] = DNS_QUERIES
const FRAMED_QUERY = Buffer.concat([Buffer.of(0, QUERY.length), QUERY])

export const DNS_FLOODS: readonly Flood[] = [
  ...TCP_FLOODS,
  flood('empty queries', undefined, () => [Buffer.alloc(BYTES)]),
  flood('malformed queries', undefined, () => [repeat(() => Buffer.of(0, 12, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0))]),
  { ...flood('pipelined queries', undefined, () => [repeat(() => FRAMED_QUERY)]), served: BYTES / FRAMED_QUERY.length },
]
