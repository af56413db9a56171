/**
 * Receives directories from the client with fsutil's protocol. The client announces all entries in order. We request
 * the content of files, and it arrives in parts.
 *
 * The client is not trusted. An entry is accepted only if its parent was announced earlier as a directory, and not as a
 * symbolic link. So nothing is written outside the destination, which is also sealed.
 */
import {
  chmodSync,
  closeSync,
  linkSync,
  lutimesSync,
  mkdirSync,
  openSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { readdir, rm } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import protobuf from 'protobufjs/minimal.js'
import { Packet, Packet_Type } from '../../../../proto/gen/buildkit_session.ts'
import { internalError, invalidArgument, resourceExhausted, systemErrorCode } from '../../../shared/base/errors.ts'
import { newLocalId } from '../../../shared/base/ids.ts'
import { readRecord } from '../../../shared/base/read-state.ts'
import { FileWriter, sealTree } from '../../../runtime/tree/index.ts'
import type { CallMetadata, Session, SessionCall } from './session.ts'

export interface DirectoryRequest {
  /** The client's name for the directory: `context`, `dockerfile`, or the name of a named context. */
  readonly directory: string
  /** Only these paths, and the targets of their links. If absent, all paths. */
  readonly paths?: readonly string[]
  /** Lines of a .dockerignore file. */
  readonly excluded?: readonly string[]
  /** A directory that nobody else changes. It is empty, or with `keep` may hold the files of an earlier call. */
  readonly destination: string
  /** Save the list of received files beside the directory. The next call then requests only changed files. */
  readonly keep?: boolean
  /** Receives the number of bytes transferred so far. */
  readonly progress?: (bytes: number) => void
  readonly signal: AbortSignal
}

/** An entry as the client announces it. `mode` has Go's bits, which differ from the kernel's for file types. */
export interface FileStat {
  readonly path: string
  readonly mode: number
  /** Bytes. */
  readonly size: number
  /** Nanoseconds since the epoch, exact to a microsecond. */
  readonly modifiedNs: number
  /** Symbolic link: its target. Hard link: the path of the earlier file. */
  readonly linkName: string
}

/** Go's mode bits. Source: Go, package io/fs. */
export const MODE = {
  directory: 2 ** 31,
  link: 2 ** 27,
  device: 2 ** 26,
  pipe: 2 ** 25,
  socket: 2 ** 24,
  setUser: 2 ** 23,
  setGroup: 2 ** 22,
  sticky: 2 ** 20,
  irregular: 2 ** 19,
} as const
const has = (mode: number, bit: number): boolean => Math.floor(mode / bit) % 2 === 1

/** An empty name, `.`, `..` or a zero byte. */
const BAD_PATH = /(?:^|\/)\.{0,2}(?:\/|$)|\0/
/** Progress is reported once for this many bytes. */
const PROGRESS_BYTES = 1 << 20
/** Clients send four files at a time. A transfer with more open files than this fails. */
const MAX_OPEN_FILES = 64

export interface Received {
  readonly bytes: number
  /** Changes whenever the content of the destination does. */
  readonly version: string
}

/** Describes the files that a transfer has left in its destination. */
interface SavedTransfer {
  readonly boot: string
  readonly version?: string
  readonly entries: readonly FileStat[]
}

/**
 * Receives the client's directory into the destination. Removes files that the client no longer has.
 * @throws invalid-argument `bad-context`; resource-exhausted `no-space`;
 * not-found for a directory that the client does not share
 */
export async function receiveDirectory(session: Session, request: DirectoryRequest): Promise<Received> {
  const metadata = encoded({
    'dir-name': [request.directory],
    ...(request.paths === undefined ? {} : { followpaths: request.paths }),
    ...(request.excluded === undefined ? {} : { 'exclude-patterns': request.excluded }),
  })
  const saved = request.keep === true ? await takeEntries(request.destination) : undefined
  using sealed = sealTree(request.destination, 'write')
  const call = session.open('/moby.filesync.v1.FileSync/DiffCopy', metadata, request.signal)
  const kept = new Map(saved?.entries.map((entry) => [entry.path, entry]))
  const receiver = new Receiver(call, { ...request, destination: sealed.path }, kept)
  try {
    for await (const batch of call.batches) await receiver.take(batch)
    const bytes = await receiver.finish()
    const version = (receiver.hasChanged ? undefined : saved?.version) ?? newLocalId()
    if (request.keep === true)
      saveEntries(
        request.destination,
        version === saved?.version ? undefined : { boot: bootId(), version, entries: receiver.entries },
      )
    return { bytes, version }
  } catch (cause) {
    throw systemErrorCode(cause) === 'ENOSPC'
      ? resourceExhausted('no-space', `write ${request.destination}: no space left on device`, { cause })
      : cause
  } finally {
    await receiver.close()
  }
}

const entriesFile = (destination: string): string => `${destination}.entries.json`

/**
 * Returns an id that changes with each boot. Received files are not synced, so a power failure may corrupt them. They
 * are therefore only reused within the same boot.
 */
const bootId = (): string => readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim()

/**
 * Returns the list that an earlier transfer saved, and renames its file until `saveEntries` is called. Without a valid
 * list, empties the destination. So after an interrupted transfer, the next one starts with an empty directory.
 */
async function takeEntries(destination: string): Promise<SavedTransfer | undefined> {
  const file = entriesFile(destination)
  const saved = readRecord(file, (text) => JSON.parse(text) as SavedTransfer).value
  if (saved) renameSync(file, `${file}.new`)
  if (saved?.boot === bootId()) return saved
  for (const name of await readdir(destination)) await rm(join(destination, name), { recursive: true, force: true })
  return undefined
}

/** Saves a new list. Without one, puts the old list back. */
function saveEntries(destination: string, saved: SavedTransfer | undefined): void {
  const file = entriesFile(destination)
  if (saved !== undefined) writeFileSync(`${file}.new`, JSON.stringify(saved), { mode: 0o600 })
  renameSync(`${file}.new`, file)
}

/** Encodes metadata. gRPC headers must be ASCII: other values are percent-encoded and marked as such. */
function encoded(metadata: CallMetadata): CallMetadata {
  return Object.fromEntries(
    Object.entries(metadata).flatMap(([name, values]) => {
      if (values.every((value) => /^[\x20-\x7e]*$/.test(value))) return [[name, values]]
      return [
        [name, values.map((value) => encodeURIComponent(value))],
        [`${name}-encoded`, ['1']],
      ]
    }),
  )
}

const packet = (fields: Partial<Packet>): Uint8Array => Packet.encode(Packet.fromPartial(fields)).finish()

class Receiver {
  readonly #call: SessionCall
  readonly #request: DirectoryRequest
  /** Files of an earlier transfer that the client has not announced again yet, by path. */
  readonly #kept: Map<string, FileStat>
  /** All entries that the destination will hold at the end. */
  readonly entries: FileStat[] = []
  hasChanged = false
  /** Number of announced entries. */
  #count = 0
  #bytes = 0
  #reportedBytes = 0
  #announced = false
  #finished = false
  /** Directories announced so far. The first is the destination itself. */
  readonly #directories = new Map<string, FileStat | undefined>([['.', undefined]])
  readonly #files = new Set<string>()
  /** Hard links. They are created after all files are complete. */
  readonly #links: { readonly path: string; readonly original: string }[] = []
  /** Files whose content is still arriving, by entry number. */
  readonly #expected = new Map<number, FileStat>()
  readonly #open = new Map<number, { readonly fd: number; readonly writer: FileWriter }>()

  constructor(call: SessionCall, request: DirectoryRequest, kept: Map<string, FileStat>) {
    this.#call = call
    this.#request = request
    this.#kept = kept
  }

  async take(messages: readonly Buffer[]): Promise<void> {
    for (const message of messages) {
      const { type, stat, id, data } = Packet.decode(message)
      if (type === Packet_Type.STAT && stat.length > 0) this.#add(readStat(stat))
      else if (type === Packet_Type.STAT) this.#announced = true
      else if (type === Packet_Type.DATA) await this.#write(id, data)
      else if (type === Packet_Type.ERROR)
        throw invalidArgument('bad-context', `the client could not send ${this.#request.directory}: ${data.toString()}`)
    }
    if (!this.#announced || this.#finished || this.#expected.size > 0) return
    this.#finished = true
    this.#call.send(packet({ type: Packet_Type.FINISHED }))
    this.#call.end()
  }

  async finish(): Promise<number> {
    if (!this.#finished)
      throw internalError('transfer-cut', `the client interrupted the transfer of ${this.#request.directory}`)
    this.hasChanged ||= this.#kept.size > 0
    // Remove files that the client no longer has. If the parent directory was removed or replaced, they are already
    // gone.
    for (const path of this.#kept.keys())
      if (this.#directories.has(dirname(path))) await rm(this.#pathOf(path), { recursive: true, force: true })
    for (const { path, original } of this.#links) linkSync(this.#pathOf(original), this.#pathOf(path))
    // Adding files changes a directory's modification time, so set it last. Inner directories come first.
    for (const stat of [...this.#directories.values()].reverse()) if (stat !== undefined) this.#setAttributes(stat)
    return this.#bytes
  }

  async close(): Promise<void> {
    for (const { fd, writer } of this.#open.values()) {
      await writer.settle()
      closeSync(fd)
    }
  }

  #pathOf(path: string): string {
    return `${this.#request.destination}/${path}`
  }

  #add(stat: FileStat): void {
    const id = this.#count
    this.#count += 1
    const { path, mode, linkName } = stat
    checkPath(path, this.#directories)
    const target = this.#pathOf(path)
    const isThere = this.#isKept(stat)
    this.entries.push(stat)
    if (has(mode, MODE.directory)) {
      if (!isThere) mkdirSync(target, { mode: 0o700 })
      this.#directories.set(path, stat)
    } else if (has(mode, MODE.link)) {
      if (isThere) return
      symlinkSync(linkName, target)
      this.#setAttributes(stat)
    } else if ([MODE.device, MODE.pipe, MODE.socket, MODE.irregular].some((bit) => has(mode, bit))) {
      // Skip devices, pipes and sockets.
    } else if (linkName !== '') {
      if (!this.#files.has(linkName))
        throw badEntry(path, `a link to ${JSON.stringify(linkName)}, which it did not send`)
      this.#links.push({ path, original: linkName })
    } else {
      this.#files.add(path)
      if (isThere) return
      this.#expected.set(id, stat)
      this.#call.send(packet({ type: Packet_Type.REQUEST, id }))
    }
  }

  /** Returns whether the entry already exists from an earlier transfer. Removes it if it has changed. */
  #isKept(stat: FileStat): boolean {
    const kept = this.#kept.get(stat.path)
    const isSame =
      kept?.mode === stat.mode &&
      kept.size === stat.size &&
      kept.modifiedNs === stat.modifiedNs &&
      kept.linkName === stat.linkName
    this.hasChanged ||= !isSame
    if (kept === undefined) return false
    this.#kept.delete(stat.path)
    const isDirectory = has(kept.mode, MODE.directory)
    if (isDirectory && has(stat.mode, MODE.directory)) return true
    // Always create hard links again: the file they name may have been replaced.
    const isHardLink = stat.linkName !== '' && !has(stat.mode, MODE.link)
    if (isSame && !isHardLink) return true
    rmSync(this.#pathOf(stat.path), { recursive: true, force: true })
    return false
  }

  /** Writes a part of a file. An empty part ends the file. */
  async #write(id: number, data: Buffer): Promise<void> {
    const stat = this.#expected.get(id)
    if (stat === undefined) throw invalidArgument('bad-context', `the client sent file ${id}, which was not asked for`)
    const { fd, writer } = this.#open.get(id) ?? this.#create(id, stat)
    if (data.length > 0) {
      await writer.add(data)
      this.#bytes += data.length
      if (this.#bytes - this.#reportedBytes < PROGRESS_BYTES) return
      this.#reportedBytes = this.#bytes
      this.#request.progress?.(this.#bytes)
      return
    }
    await writer.flush()
    this.#expected.delete(id)
    this.#open.delete(id)
    closeSync(fd)
    this.#setAttributes(stat)
  }

  #create(id: number, { path }: FileStat): { readonly fd: number; readonly writer: FileWriter } {
    if (this.#open.size === MAX_OPEN_FILES)
      throw invalidArgument('bad-context', `the client sends more than ${MAX_OPEN_FILES} files at the same time`)
    const fd = openSync(this.#pathOf(path), 'wx', 0o600)
    const file = { fd, writer: new FileWriter(fd) }
    this.#open.set(id, file)
    return file
  }

  /** Sets mode and modification time. The owner is root, as in every build context. */
  #setAttributes({ path, mode, modifiedNs }: FileStat): void {
    const target = this.#pathOf(path)
    const special =
      (has(mode, MODE.setUser) ? 0o4000 : 0) |
      (has(mode, MODE.setGroup) ? 0o2000 : 0) |
      (has(mode, MODE.sticky) ? 0o1000 : 0)
    if (!has(mode, MODE.link)) chmodSync(target, (mode & 0o777) | special)
    lutimesSync(target, modifiedNs / 1e9, modifiedNs / 1e9)
  }
}

function checkPath(path: string, directories: ReadonlyMap<string, unknown>): void {
  if (BAD_PATH.test(path)) throw badEntry(path, 'which is not a path inside the directory')
  if (!directories.has(dirname(path))) throw badEntry(path, 'whose directory it did not send')
}

function badEntry(path: string, why: string): Error {
  return invalidArgument('bad-context', `the client sent ${JSON.stringify(path)}, ${why}`)
}

/** Decodes the fields of fsutil's `Stat` that we use. */
export function readStat(bytes: Uint8Array): FileStat {
  const stat = { path: '', mode: 0, size: 0, modifiedNs: 0, linkName: '' }
  const reader = protobuf.Reader.create(bytes)
  while (reader.pos < reader.len) {
    const tag = reader.uint32()
    if (tag >>> 3 === 1) stat.path = reader.string()
    else if (tag >>> 3 === 2) stat.mode = reader.uint32()
    else if (tag >>> 3 === 5) stat.size = readInt64(reader)
    else if (tag >>> 3 === 6) stat.modifiedNs = readInt64(reader)
    else if (tag >>> 3 === 7) stat.linkName = reader.string()
    else reader.skipType(tag & 7)
  }
  return stat
}

/** Reads a 64-bit integer. `Number` would convert protobufjs' object through its decimal text, which is slow. */
function readInt64(reader: protobuf.Reader): number {
  const value = reader.int64() as protobuf.Long | number
  return typeof value === 'number' ? value : value.high * 2 ** 32 + (value.low >>> 0)
}
