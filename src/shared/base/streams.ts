import type { Writable } from 'node:stream'
import { resourceExhausted } from './errors.ts'

/**
 * Resolves when the stream accepts more data, or is closed. Removes both of its listeners, because a large transfer
 * waits thousands of times. With `once` alone, each `drain` would leave a listener for `close` behind.
 */
export function drained(stream: Pick<Writable, 'once' | 'off' | 'closed'>): Promise<void> {
  if (stream.closed) return Promise.resolve()
  return new Promise((resolve) => {
    const done = (): void => {
      stream.off('drain', done)
      stream.off('close', done)
      resolve()
    }
    stream.once('drain', done)
    stream.once('close', done)
  })
}

/**
 * Reads a stream to its end.
 *
 * @throws the error of `tooLarge`; by default resource-exhausted `reply-too-large`
 */
export async function readAtMost(
  stream: AsyncIterable<Buffer>,
  maxBytes: number,
  tooLarge = (): Error => resourceExhausted('reply-too-large', `the reply has more than ${maxBytes} bytes`),
): Promise<Buffer> {
  const chunks: Buffer[] = []
  let bytes = 0
  for await (const chunk of stream) {
    bytes += chunk.length
    if (bytes > maxBytes) throw tooLarge()
    chunks.push(chunk)
  }
  return Buffer.concat(chunks)
}

/** The listeners are called each time this many bytes have been transferred. */
const BULK_BYTES = 4 << 20
const bulkListeners = new Set<() => void>()
let movedBytes = 0

/** Counts bytes of files or archives that pass through this process. */
export function countMoved(bytes: number): void {
  movedBytes += bytes
  if (movedBytes < BULK_BYTES) return
  movedBytes = 0
  for (const listener of bulkListeners) listener()
}

/**
 * Registers a listener that is called repeatedly while this process transfers large amounts of data.
 * `daemon/heap-growth.ts` uses it to tune the garbage collector.
 */
export function onBulkTransfer(listener: () => void): void {
  bulkListeners.add(listener)
}
