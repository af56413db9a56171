/**
 * Encodes a snapshot as a byte stream that can be split at any position. Each frame has a length and a content, and the
 * last frame is empty.
 */
import { dataLoss } from '../../shared/base/errors.ts'

const LENGTH_BYTES = 4

/** Size of the emitted chunks, below Raft's limit of 1 MiB. */
const SLICE_BYTES = 512 * 1024

/** A frame contains one transaction. A greater length means corruption. */
const MAX_FRAME_BYTES = 8 * 1024 * 1024

export async function* framed(contents: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void> {
  for await (const content of contents) yield* slices(frame(content))
  yield frame(new Uint8Array(0))
}

function frame(content: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(LENGTH_BYTES + content.length)
  new DataView(bytes.buffer).setUint32(0, content.length)
  bytes.set(content, LENGTH_BYTES)
  return bytes
}

function* slices(bytes: Uint8Array): Generator<Uint8Array, void> {
  for (let at = 0; at < bytes.length; at += SLICE_BYTES) yield bytes.subarray(at, at + SLICE_BYTES)
}

/**
 * Decodes the frames.
 *
 * @throws data-loss `snapshot-corrupt` if the stream ends early or a length is not plausible
 */
export async function* unframed(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void> {
  let rest: Uint8Array = new Uint8Array(0)
  for await (const chunk of chunks) {
    rest = rest.length === 0 ? chunk : concatenated(rest, chunk)
    for (;;) {
      const length = frameLength(rest)
      if (length === 0) return
      if (length === undefined || rest.length < LENGTH_BYTES + length) break
      yield rest.subarray(LENGTH_BYTES, LENGTH_BYTES + length)
      rest = rest.subarray(LENGTH_BYTES + length)
    }
  }
  throw corrupt('it is truncated')
}

function frameLength(bytes: Uint8Array): number | undefined {
  if (bytes.length < LENGTH_BYTES) return undefined
  const length = new DataView(bytes.buffer, bytes.byteOffset).getUint32(0)
  if (length > MAX_FRAME_BYTES) throw corrupt('a length is invalid')
  return length
}

function concatenated(left: Uint8Array, right: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(left.length + right.length)
  bytes.set(left)
  bytes.set(right, left.length)
  return bytes
}

function corrupt(why: string): Error {
  return dataLoss('snapshot-corrupt', `the snapshot is corrupt: ${why}`)
}
