/**
 * Turns a hostile archive into an archive whose headers were all written here.
 *
 * Two readers of one archive can disagree about where a file ends, and then see different entries. So GNU tar gets
 * exactly the entries that our parser has read and checked, and no record that the parser does not know.
 */
import { invalidArgument } from '../base/errors.ts'
import {
  badArchive,
  decimal,
  KEPT_ATTRIBUTE,
  LONGEST_MAP,
  TarParser,
  type SparseDetails,
  type TarHeader,
} from './parser.ts'
import { TAR_END, tarHeader, tarPadding, type TarMember } from './writer.ts'

const BLOCK = 512
const OTHER_TYPES: Readonly<Record<string, TarMember['type']>> = { 3: 'character-device', 4: 'block-device', 6: 'pipe' }

/** Formats a byte string for a message. */
export const quotePath = (path: string): string => JSON.stringify(Buffer.from(path, 'latin1').toString())

export class TarRewriter {
  readonly #parser = new TarParser(undefined, 'latin1')
  readonly #onEntry: ((header: TarHeader) => void) | undefined
  readonly #change: (member: TarMember) => TarMember | undefined
  /** The entry whose content is being read. */
  #member: TarMember | undefined
  /** Present until the map of a sparse file is known. */
  #sparse: SparseStart | undefined

  /**
   * @param onEntry called for each entry, with names as byte strings
   * @param change returns the entry that is written instead, with the same content; undefined to leave it out
   */
  constructor(onEntry?: (header: TarHeader) => void, change = (member: TarMember): TarMember | undefined => member) {
    this.#change = change
    this.#onEntry = onEntry
  }

  /**
   * Returns the next parts of the new archive.
   *
   * @throws invalid-argument `bad-archive`; errors of `onEntry`
   */
  feed(chunk: Buffer): Buffer[] {
    return this.#parser.feed(chunk).flatMap((event) => {
      if (event.kind === 'entry') return this.#begin(event.header)
      return event.kind === 'data' ? this.#content(event.chunk) : this.#end()
    })
  }

  /** Returns the end of the new archive. @throws invalid-argument `bad-archive` */
  finish(): Buffer {
    if (!this.#parser.complete && this.#parser.missingPadding === 0)
      throw invalidArgument('bad-archive', 'unexpected EOF: the archive ends within a file')
    return TAR_END
  }

  #begin(header: TarHeader): Buffer[] {
    this.#onEntry?.(header)
    const { typeFlag, uid, gid, mtime, device, attributes, sparse } = header.details()
    const type = header.type === 'other' ? OTHER_TYPES[typeFlag] : header.type
    if (type === undefined)
      throw badArchive(`${quotePath(header.path)} has the unknown type ${JSON.stringify(typeFlag)}`)
    this.#member = this.#change({
      path: innerPath(header.path),
      type,
      size: type === 'file' ? header.size : 0,
      mode: header.mode & 0o7777,
      mtimeSeconds: mtime,
      owner: { uid, gid },
      linkPath: type === 'symlink' ? header.linkPath : type === 'hardlink' ? innerPath(header.linkPath) : '',
      device,
      // tar would read a name only up to a zero byte.
      attributes: [...attributes].filter(([name]) => KEPT_ATTRIBUTE.test(name) && !name.includes('\0')),
    })
    this.#sparse = undefined
    if (this.#member === undefined) return []
    this.#sparse = type === 'file' && sparse !== undefined ? new SparseStart(this.#member, sparse) : undefined
    return this.#sparse === undefined ? [tarHeader(this.#member)] : []
  }

  #content(chunk: Buffer): Buffer[] {
    if (this.#sparse === undefined) return this.#member?.type === 'file' ? [chunk] : []
    const start = this.#sparse.add(chunk)
    if (start !== undefined) this.#sparse = undefined
    return start ?? []
  }

  #end(): Buffer[] {
    const rest = this.#sparse === undefined ? [] : this.#sparse.add(Buffer.alloc(0))
    if (rest === undefined) throw badArchive('the map of a sparse file is incomplete')
    // A map takes whole blocks, so replacing it does not change the padding.
    return [...rest, tarPadding(this.#member?.size ?? 0)]
  }
}

/** Returns a path relative to the directory, because tar takes all names as they are. */
function innerPath(path: string): string {
  if (path.split('/').includes('..'))
    throw invalidArgument('bad-archive', `cannot unpack ${quotePath(path)}: it leads out of the directory`)
  return path.replace(/^\/+/, '') || '.'
}

/** Reads the map of a sparse file in any format, and writes it in GNU's format 1.0. */
class SparseStart {
  readonly #member: TarMember
  readonly #sparse: SparseDetails
  /** The numbers at the start of the content: the count of parts, then the map. */
  readonly #numbers: number[] = []
  #line = ''
  #readBytes = 0

  constructor(member: TarMember, sparse: SparseDetails) {
    this.#member = member
    this.#sparse = sparse
  }

  /** Returns the new header, the new map and the rest of the chunk, or undefined if the map needs more content. */
  add(chunk: Buffer): Buffer[] | undefined {
    const data = this.#sparse.map === undefined ? this.#readMap(chunk) : chunk
    if (data === undefined) return undefined
    const map = this.#sparse.map ?? this.#numbers.slice(1)
    const dataBytes = this.#member.size - this.#readBytes
    checkMap(map, dataBytes, this.#sparse.size)
    const text = Buffer.from(`${[map.length / 2, ...map].join('\n')}\n`)
    const padding = tarPadding(text.length)
    const size = text.length + padding.length + dataBytes
    return [tarHeader({ ...this.#member, size, sparseSize: this.#sparse.size }), text, padding, data]
  }

  /**
   * Reads one number a line, up to the end of a block. Returns the remaining bytes, or undefined if the map continues.
   */
  #readMap(chunk: Buffer): Buffer | undefined {
    for (let at = 0; ; at += 1, this.#readBytes += 1) {
      const isComplete = this.#numbers.length > 2 * (this.#numbers[0] ?? 0)
      if (isComplete && this.#readBytes % BLOCK === 0) return chunk.subarray(at)
      const byte = chunk[at]
      if (byte === undefined) return undefined
      if (this.#readBytes > LONGEST_MAP) throw badArchive('a sparse file has too many parts')
      if (isComplete) continue
      if (byte === 0x0a) this.#numbers.push(decimal(this.#line))
      this.#line = byte === 0x0a ? '' : this.#line + String.fromCharCode(byte)
    }
  }
}

/** Checks that tar will read exactly the file's data. It starts each part at a new block. */
function checkMap(map: readonly number[], dataBytes: number, size: number): void {
  let end = 0
  let total = 0
  let isValid = map.length % 2 === 0
  for (let at = 0; at < map.length; at += 2) {
    const [offset = 0, length = 0] = map.slice(at, at + 2)
    isValid &&= offset >= end && (length === 0 || total % BLOCK === 0)
    end = offset + length
    total += length
  }
  if (!isValid || total !== dataBytes || end > size) throw badArchive('the map of a sparse file does not fit its data')
}
