/**
 * Sends the files of a built image to the client, as a directory or an archive: `docker build --output DIRECTORY`.
 * file-sync.ts is the opposite direction.
 */
import { createReadStream, type Stats } from 'node:fs'
import protobuf from 'protobufjs/minimal.js'
import { BytesMessage, Packet, Packet_Type } from '../../../../proto/gen/buildkit_session.ts'
import { failedPrecondition, invalidArgument } from '../../../shared/base/errors.ts'
import { directoryTar } from '../../../runtime/layers/index.ts'
import { openFileInRoot, readLink, walk, withRoot } from '../../../runtime/tree/index.ts'
import { MODE } from './file-sync.ts'
import type { Session, SessionCall } from './session.ts'

const PART_BYTES = 64 << 10

const openCall = (session: Session, signal: AbortSignal): SessionCall =>
  session.open('/moby.filesync.v1.FileSend/DiffCopy', { 'buildkit-attachable-exporter-id': ['0'] }, signal)
const packet = (fields: Partial<Packet>): Uint8Array => Packet.encode(Packet.fromPartial(fields)).finish()

/** Sends the files one by one. @throws failed-precondition `client-refused` if the client cannot write them */
export async function sendDirectory(session: Session, directory: string, signal: AbortSignal): Promise<void> {
  const entries = await readEntries(directory)
  const call = openCall(session, signal)
  await deliver(call, announcements(entries))
  for await (const message of call.messages) {
    const { type, id, data } = Packet.decode(message)
    if (type === Packet_Type.ERROR)
      throw failedPrecondition('client-refused', `the client could not receive the files: ${data.toString()}`)
    if (type === Packet_Type.REQUEST) await deliver(call, readContent(openEntry(directory, entries[id]), id))
    if (type !== Packet_Type.FINISHED) continue
    call.send(packet({ type: Packet_Type.FINISHED }))
    call.end()
  }
}

/** Sends the files as one archive. */
export async function sendArchive(session: Session, directory: string, signal: AbortSignal): Promise<void> {
  const call = openCall(session, signal)
  await deliver(call, packArchive(directory))
  call.end()
  // The client ends the call after it has written the whole archive.
  await ended(call)
}

/** Sends messages. If the client stops reading, throws the reason from the client's status. */
async function deliver(call: SessionCall, messages: AsyncIterable<Uint8Array>): Promise<void> {
  try {
    await call.sendAll(messages)
  } catch (error) {
    await ended(call)
    throw error
  }
}

async function ended({ messages }: SessionCall): Promise<void> {
  for await (const _unused of messages) {
    // Skip all messages: only the status at the end matters.
  }
}

interface Entry {
  /** Each character stands for one byte (latin1), because a file name need not be valid UTF-8. */
  readonly path: string
  readonly stats: Stats
  /** Target of a symbolic link. */
  readonly link: string | undefined
}

/**
 * Returns the entries in the order that clients require: a directory's content directly follows the directory. Skips
 * devices, pipes and sockets, which clients do not accept.
 */
async function readEntries(directory: string): Promise<readonly Entry[]> {
  const entries: Entry[] = []
  await walk(directory, (_text, stats, { path, fd }) => {
    const link = stats.isSymbolicLink() ? readLink(fd).toString('latin1') : undefined
    if (stats.isFile() || stats.isDirectory() || link !== undefined) entries.push({ path: path.slice(1), stats, link })
  })
  return entries
}

async function* announcements(entries: readonly Entry[]): AsyncGenerator<Uint8Array> {
  for (const entry of entries) yield packet({ type: Packet_Type.STAT, stat: Buffer.from(toStat(entry)) })
  yield packet({ type: Packet_Type.STAT })
}

/** Encodes fsutil's `Stat`. File types use Go's mode bits. */
function toStat({ path, stats, link }: Entry): Uint8Array {
  const kind = stats.isDirectory() ? MODE.directory : stats.isSymbolicLink() ? MODE.link : 0
  const special =
    (stats.mode & 0o4000 ? MODE.setUser : 0) +
    (stats.mode & 0o2000 ? MODE.setGroup : 0) +
    (stats.mode & 0o1000 ? MODE.sticky : 0)
  const writer = protobuf.Writer.create()
    .uint32(10)
    .bytes(Buffer.from(path, 'latin1'))
    .uint32(16)
    .uint32(kind + special + (stats.mode & 0o777))
  if (stats.isFile()) writer.uint32(40).int64(stats.size)
  writer.uint32(48).int64(Math.floor(stats.mtimeMs) * 1e6)
  if (link !== undefined) writer.uint32(58).bytes(Buffer.from(link, 'latin1'))
  return writer.finish()
}

/** Opens a file that the client asks for. @throws invalid-argument `not-a-file` */
function openEntry(directory: string, entry: Entry | undefined): number {
  if (entry?.stats.isFile() !== true)
    throw invalidArgument('not-a-file', 'the client asks for the content of an entry that is not a file')
  return withRoot(directory, (root) => openFileInRoot(root, Buffer.from(entry.path, 'latin1')))
}

async function* readContent(fd: number, id: number): AsyncGenerator<Uint8Array> {
  for await (const data of createReadStream('', { fd, highWaterMark: PART_BYTES }) as AsyncIterable<Buffer>)
    yield packet({ type: Packet_Type.DATA, id, data })
  yield packet({ type: Packet_Type.DATA, id })
}

async function* packArchive(directory: string): AsyncGenerator<Uint8Array> {
  for await (const data of directoryTar(directory) as AsyncIterable<Buffer>)
    yield BytesMessage.encode({ data }).finish()
}
