/**
 * Sends and receives a snapshot over a separate connection. The sender sends the metadata, the receiver responds with
 * the offset that it needs, the sender sends chunks, and the receiver confirms the end.
 */
import { once } from 'node:events'
import { hasClass, invalidArgument, messageOf, unavailable } from '../../../shared/base/errors.ts'
import { SnapshotAck, SnapshotFrame } from '../../../../proto/gen/raft.ts'
import type { Message } from '../core/index.ts'
import type { SnapshotSink } from './contract.ts'
import type { RaftSocket } from './sockets.ts'
import { FrameReader, asBuffer, framed, fromWire, toWire } from './wire.ts'

/** A stream without progress for this long is closed. Longer than the slowest sync of a receiver. */
const IDLE_MS = 30_000
const NOTHING = Buffer.alloc(0)

/** Yields the bodies of a socket's frames. Reads only as fast as they are consumed. */
async function* readBodies(socket: RaftSocket, first: readonly Buffer[], reader: FrameReader): AsyncGenerator<Buffer> {
  yield* first
  for await (const chunk of socket) yield* reader.push(chunk as Buffer)
}

/**
 * Sends a snapshot over a socket on which the hello message was already sent.
 *
 * @throws unavailable `snapshot-broken`, `snapshot-refused` if the connection closes or the peer rejects the snapshot
 */
export async function sendSnapshotOver(
  socket: RaftSocket,
  message: Message,
  open: (from: number) => AsyncIterable<Uint8Array>,
  signal: AbortSignal,
): Promise<void> {
  const stop = (): void => {
    socket.destroy(signal.reason as Error)
  }
  signal.addEventListener('abort', stop, { once: true })
  socket.setTimeout(IDLE_MS, () => socket.destroy(new Error('the peer is not reading the snapshot')))
  try {
    const write = async (frame: Partial<SnapshotFrame>): Promise<void> => {
      const body = SnapshotFrame.encode({
        message: undefined,
        chunk: NOTHING,
        offset: 0,
        last: false,
        ...frame,
      }).finish()
      if (!socket.write(framed(body))) await once(socket, 'drain', { signal })
    }
    const responses = readBodies(socket, [], new FrameReader(1 << 20))
    await write({ message: toWire(message) })
    let offset = (await nextAck(responses)).offset
    for await (const chunk of open(offset)) {
      signal.throwIfAborted()
      await write({ chunk: asBuffer(chunk), offset })
      offset += chunk.length
    }
    await write({ offset, last: true })
    if (!(await nextAck(responses)).done) throw unavailable('snapshot-refused', 'the peer did not accept the snapshot')
  } finally {
    signal.removeEventListener('abort', stop)
    socket.destroy()
  }
}

async function nextAck(responses: AsyncGenerator<Buffer>): Promise<SnapshotAck> {
  const next = await responses.next()
  if (next.done === true) throw unavailable('snapshot-broken', 'the connection closed during the snapshot transfer')
  const ack = SnapshotAck.decode(next.value)
  if (ack.error !== '') throw unavailable('snapshot-refused', `the peer refused the snapshot: ${ack.error}`)
  return ack
}

function parseFrame(body: Buffer): SnapshotFrame {
  try {
    return SnapshotFrame.decode(body)
  } catch (error) {
    throw invalidArgument('snapshot-malformed', `a part of the snapshot is malformed: ${messageOf(error)}`)
  }
}

/** Receives a snapshot after the hello message. */
export async function receiveSnapshotFrom(
  socket: RaftSocket,
  rest: readonly Buffer[],
  reader: FrameReader,
  openSnapshot: (message: Message) => Promise<SnapshotSink>,
  /** Called with the reason when the sender sends something that no correct member would send. */
  onRefused: (why: string) => void,
): Promise<void> {
  const respond = (ack: Partial<SnapshotAck>): void => {
    socket.write(framed(SnapshotAck.encode({ offset: 0, done: false, error: '', ...ack }).finish()))
  }
  socket.setTimeout(IDLE_MS, () => socket.destroy())
  let sink: SnapshotSink | undefined
  let offset = 0
  try {
    for await (const body of readBodies(socket, rest, reader)) {
      const frame = parseFrame(body)
      if (sink === undefined) {
        if (frame.message === undefined)
          throw invalidArgument('snapshot-malformed', 'the stream does not begin with a snapshot message')
        sink = await openSnapshot(fromWire(frame.message))
        offset = sink.offset
        respond({ offset })
      } else if (frame.offset !== offset) {
        throw invalidArgument(
          'snapshot-out-of-order',
          `a part of the snapshot begins at byte ${frame.offset}, expected ${offset}`,
        )
      } else if (frame.last) {
        await sink.finish()
        sink = undefined
        respond({ done: true })
        return
      } else {
        await sink.write(frame.chunk)
        offset += frame.chunk.length
      }
    }
  } catch (error) {
    // If the connection broke, the sender did nothing wrong.
    if (socket.destroyed) return
    if (hasClass(error, 'invalid-argument')) onRefused(error.message)
    respond({ error: messageOf(error) })
  } finally {
    await sink?.suspend()
    socket.end()
  }
}
