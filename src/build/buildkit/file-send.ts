/**
 * Sends the files of a built image to the client, as a folder or an archive: `docker build --output DIRECTORY`.
 * file-sync.ts is the opposite direction.
 */
import { createReadStream, readlinkSync, type Stats } from 'node:fs'
import { join } from 'node:path'
import protobuf from 'protobufjs/minimal.js'
import { BytesMessage, Packet, Packet_Type } from '../../../proto/gen/buildkit_session.ts'
import { failedPrecondition } from '../../base/errors.ts'
import { folderTar } from '../../runtime/snapshot/index.ts'
import { walk } from '../../runtime/tree/index.ts'
import { MODE } from './file-sync.ts'
import type { Session, SessionCall } from './session.ts'

const PART_BYTES = 64 << 10

const openCall = (session: Session, signal: AbortSignal): SessionCall =>
  session.open('/moby.filesync.v1.FileSend/DiffCopy', { 'buildkit-attachable-exporter-id': ['0'] }, signal)
const packet = (fields: Partial<Packet>): Uint8Array => Packet.encode(Packet.fromPartial(fields)).finish()

/** Sends the files one by one. @throws failed-precondition `client-refused` if the client cannot write them */
export async function sendFolder(session: Session, folder: string, signal: AbortSignal): Promise<void> {
  const entries = await entriesOf(folder)
  const call = openCall(session, signal)
  await deliver(call, announcements(folder, entries))
  for await (const message of call.messages) {
    const { type, id, data } = Packet.decode(message)
    if (type === Packet_Type.ERROR)
      throw failedPrecondition('client-refused', `the client could not receive the files: ${data.toString()}`)
    if (type === Packet_Type.REQUEST) await deliver(call, contentOf(join(folder, entries[id]?.path ?? ''), id))
    if (type !== Packet_Type.FINISHED) continue
    call.send(packet({ type: Packet_Type.FINISHED }))
    call.end()
  }
}

/** Sends the files as one archive. */
export async function sendArchive(session: Session, folder: string, signal: AbortSignal): Promise<void> {
  const call = openCall(session, signal)
  await deliver(call, archiveOf(folder))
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
  readonly path: string
  readonly stats: Stats
}

/**
 * Returns the entries in the order that clients require: a folder's content directly follows the folder. Skips devices,
 * pipes and sockets, which clients do not accept.
 */
async function entriesOf(folder: string): Promise<readonly Entry[]> {
  const entries: Entry[] = []
  await walk(folder, (path, stats) => {
    if (stats.isFile() || stats.isDirectory() || stats.isSymbolicLink()) entries.push({ path: path.slice(1), stats })
  })
  return entries
}

async function* announcements(folder: string, entries: readonly Entry[]): AsyncGenerator<Uint8Array> {
  for (const entry of entries) yield packet({ type: Packet_Type.STAT, stat: Buffer.from(statOf(folder, entry)) })
  yield packet({ type: Packet_Type.STAT })
}

/** Encodes fsutil's `Stat`. File types use Go's mode bits. */
function statOf(folder: string, { path, stats }: Entry): Uint8Array {
  const kind = stats.isDirectory() ? MODE.folder : stats.isSymbolicLink() ? MODE.link : 0
  const special =
    (stats.mode & 0o4000 ? MODE.setUser : 0) +
    (stats.mode & 0o2000 ? MODE.setGroup : 0) +
    (stats.mode & 0o1000 ? MODE.sticky : 0)
  const writer = protobuf.Writer.create()
    .uint32(10)
    .string(path)
    .uint32(16)
    .uint32(kind + special + (stats.mode & 0o777))
  if (stats.isFile()) writer.uint32(40).int64(stats.size)
  writer.uint32(48).int64(Math.floor(stats.mtimeMs) * 1e6)
  if (stats.isSymbolicLink()) writer.uint32(58).string(readlinkSync(join(folder, path)))
  return writer.finish()
}

async function* contentOf(path: string, id: number): AsyncGenerator<Uint8Array> {
  for await (const data of createReadStream(path, { highWaterMark: PART_BYTES }) as AsyncIterable<Buffer>)
    yield packet({ type: Packet_Type.DATA, id, data })
  yield packet({ type: Packet_Type.DATA, id })
}

async function* archiveOf(folder: string): AsyncGenerator<Uint8Array> {
  for await (const data of folderTar(folder) as AsyncIterable<Buffer>) yield BytesMessage.encode({ data }).finish()
}
