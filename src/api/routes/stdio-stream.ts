/**
 * Sends standard output and errors over one connection. With a terminal, the data is sent as it is. Otherwise, each
 * chunk has a header of 8 bytes.
 */
import { finished, type Duplex, type Writable } from 'node:stream'
import { once } from 'node:events'
import { invalidArgument } from '../../shared/base/errors.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import type { AttachedStreams } from '../../engine/contract.ts'
import type { ApiVersion, RouteContext } from '../route.ts'
import { DetachFilter } from './detach-keys.ts'

/** Clients before API 1.42 only know this media type, and use it for both formats. */
const RAW_STREAM = 'application/vnd.docker.raw-stream'
const MULTIPLEXED_STREAM = 'application/vnd.docker.multiplexed-stream'

const FIRST_WITH_MULTIPLEXED_TYPE = 42
export const HEAD_BYTES = 8

export function streamType(tty: boolean, version: ApiVersion): string {
  return !tty && version >= FIRST_WITH_MULTIPLEXED_TYPE ? MULTIPLEXED_STREAM : RAW_STREAM
}

/**
 * Writes the header `[stream, 0, 0, 0, length as 4 bytes, big-endian]`.
 * @returns the position after it
 */
export function writeHead(target: Buffer, at: number, stream: 'stdout' | 'stderr', length: number): number {
  target.writeUInt32BE(stream === 'stdout' ? 0x01000000 : 0x02000000, at)
  return target.writeUInt32BE(length, at + 4)
}

/** Returns a chunk with its header. */
export function frame(stream: 'stdout' | 'stderr', data: Buffer): Buffer {
  const framed = Buffer.allocUnsafe(HEAD_BYTES + data.length)
  data.copy(framed, writeHead(framed, 0, stream, data.length))
  return framed
}

/**
 * Writes a chunk. Resolves with true when the client can receive more, and with false when the connection is closed.
 */
async function writeOut(out: Writable, data: Buffer, signal: AbortSignal): Promise<boolean> {
  if (out.destroyed || out.writableEnded) return false
  if (out.write(data)) return true
  // eslint-disable-next-line essaim/no-discarded-errors -- every error means that the client is gone
  try {
    await once(out, 'drain', { signal })
    return true
  } catch {
    return false
  }
}

/**
 * Writes a chunk. Resolves with true when the kernel has accepted all of it, so that the buffer can be reused. Resolves
 * with false when the connection is closed.
 */
export function flushed(out: Writable, data: Buffer, signal: AbortSignal): Promise<boolean> {
  if (out.destroyed || out.writableEnded || signal.aborted) return Promise.resolve(false)
  return new Promise((resolve) => {
    // After the connection has closed, `write` may never call back.
    const gone = (): void => resolve(false)
    signal.addEventListener('abort', gone, { once: true })
    out.write(data, (error) => {
      signal.removeEventListener('abort', gone)
      resolve(!error)
    })
  })
}

/**
 * Copies data in both directions until the container's output ends, the client sends its detach keys, or the connection
 * closes.
 *
 * @param detachKeys used only with a terminal
 * @param framed whether each chunk has a header that names its stream
 */
export async function pump(
  streams: AttachedStreams,
  connection: Duplex,
  signal: AbortSignal,
  detachKeys: readonly number[],
  framed = !streams.tty,
): Promise<void> {
  connection.on('error', () => undefined)
  const gone = whenSettled(once(connection, 'close', { signal }))
  const { stdin } = streams
  if (stdin) {
    const filter = new DetachFilter(streams.tty ? detachKeys : [])
    const detach = (): void => {
      streams.close()
      connection.end()
    }
    // Closing the streams may close the container's input, so wait until it has received the input that preceded the
    // detach keys.
    filter.once('detach', () => finished(stdin, { readable: false }, detach))
    filter.on('error', () => undefined)
    stdin.on('error', () => undefined)
    connection.pipe(filter).pipe(stdin)
  } else connection.resume()
  void gone.then(() => streams.close())
  for await (const { stream, data } of streams.output) {
    if (!(await writeOut(connection, framed ? frame(stream, data) : data, signal))) break
  }
  streams.close()
  if (!connection.destroyed && !connection.writableEnded) connection.end()
}

/** Returns height and width of a resize request. @throws invalid-argument `bad-parameter` */
export function terminalSize({ query }: RouteContext): readonly [height: number, width: number] {
  const read = (name: string, text = ''): number => {
    if (/^\d+$/.test(text) && Number(text) < 2 ** 32) return Number(text)
    const problem = /^-?\d+$/.test(text) ? 'value out of range' : 'invalid syntax'
    throw invalidArgument('bad-parameter', `invalid resize ${name} "${text}": ${problem}`)
  }
  return [read('height', query.text('h')), read('width', query.text('w'))]
}

/** Copies data in both directions until the container's side closes. */
export async function joinConnections(client: Duplex, container: Duplex): Promise<void> {
  const closed = new Promise<void>((resolve) => void container.once('close', resolve))
  client.on('error', () => container.destroy()).once('close', () => container.destroy())
  // If the connection to the node breaks, close the client's connection with an error, not with a normal end.
  container.on('error', () => client.destroy()).once('close', () => container.readableEnded || client.destroy())
  if (client.destroyed) container.destroy()
  client.pipe(container)
  container.pipe(client)
  await closed
}
