/**
 * Reads the engine's multiplexed output. Each chunk has an 8-byte header: the stream, three zero bytes, and the length
 * as a big-endian number.
 */
import type { Readable } from 'node:stream'

const HEAD_BYTES = 8

export interface StreamFrame {
  /** 0 is stdin, 1 stdout, 2 stderr, 3 an error of the engine. */
  readonly stream: number
  readonly data: Buffer
}

/** Yields the chunks of a multiplexed stream. Chunks that arrive in parts are joined. */
export async function* demultiplex(source: Readable): AsyncGenerator<StreamFrame> {
  let pending: Buffer = Buffer.alloc(0)
  for await (const chunk of source as AsyncIterable<Buffer>) {
    pending = pending.length === 0 ? chunk : Buffer.concat([pending, chunk])
    while (pending.length >= HEAD_BYTES) {
      const length = pending.readUInt32BE(4)
      if (pending.length < HEAD_BYTES + length) break
      yield { stream: pending[0] ?? 1, data: pending.subarray(HEAD_BYTES, HEAD_BYTES + length) }
      pending = pending.subarray(HEAD_BYTES + length)
    }
  }
}
