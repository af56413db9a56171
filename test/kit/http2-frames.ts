/** Builds HTTP/2 frames that no library would send (RFC 9113, RFC 7541). */
export const PREFACE = Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n')

export const FrameType = {
  data: 0,
  headers: 1,
  priority: 2,
  resetStream: 3,
  settings: 4,
  pushPromise: 5,
  ping: 6,
  goAway: 7,
  windowUpdate: 8,
  continuation: 9,
} as const
export const Flag = { endStream: 1, ack: 1, endHeaders: 4 } as const
export const Setting = { headerTableSize: 1, initialWindowSize: 4, maxFrameSize: 5 } as const

export function frame(type: number, flags: number, stream: number, payload: Uint8Array = Buffer.alloc(0)): Buffer {
  const head = Buffer.alloc(9)
  head.writeUIntBE(payload.length, 0, 3)
  head.writeUInt8(type, 3)
  head.writeUInt8(flags, 4)
  head.writeUInt32BE(stream, 5)
  return Buffer.concat([head, payload])
}

export function settings(values: readonly (readonly [id: number, value: number])[] = []): Buffer {
  const payload = Buffer.alloc(values.length * 6)
  for (const [at, [id, value]] of values.entries()) {
    payload.writeUInt16BE(id, at * 6)
    payload.writeUInt32BE(value, at * 6 + 2)
  }
  return frame(FrameType.settings, 0, 0, payload)
}

export const settingsAck = (): Buffer => frame(FrameType.settings, Flag.ack, 0)
export const ping = (): Buffer => frame(FrameType.ping, 0, 0, Buffer.alloc(8))
export const resetStream = (stream: number): Buffer =>
  frame(FrameType.resetStream, 0, stream, Buffer.from([0, 0, 0, 8]))

/** Literals without indexing and without Huffman codes: a header block that needs no table. */
export function headerBlock(headers: readonly (readonly [name: string, value: string])[]): Buffer {
  return Buffer.concat(headers.flatMap(([name, value]) => [Buffer.from([0]), text(name), text(value)]))
}

function text(value: string): Buffer {
  const bytes = Buffer.from(value)
  return Buffer.concat([integer(bytes.length), bytes])
}

/** Encodes an HPACK integer with a 7-bit prefix. */
function integer(value: number): Buffer {
  if (value < 127) return Buffer.from([value])
  const bytes = [127]
  let rest = value - 127
  for (; rest >= 128; rest >>>= 7) bytes.push((rest & 127) | 128)
  return Buffer.from([...bytes, rest])
}

export function grpcHeaders(path: string): readonly (readonly [string, string])[] {
  return [
    [':method', 'POST'],
    [':scheme', 'http'],
    [':path', path],
    [':authority', 'swarm-manager'],
    ['te', 'trailers'],
    ['content-type', 'application/grpc'],
  ]
}

/** Frames an uncompressed gRPC message. */
export function grpcMessage(body: Uint8Array): Buffer {
  const head = Buffer.alloc(5)
  head.writeUInt32BE(body.length, 1)
  return Buffer.concat([head, body])
}

/** A whole call on one stream. */
export function grpcCall(stream: number, path: string, body: Uint8Array): readonly Buffer[] {
  return [
    frame(FrameType.headers, Flag.endHeaders, stream, headerBlock(grpcHeaders(path))),
    frame(FrameType.data, Flag.endStream, stream, grpcMessage(body)),
  ]
}
