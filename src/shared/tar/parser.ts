/**
 * Parses tar archives in chunks: POSIX ustar, pax and GNU long names, the formats that image tools write.
 *
 * It reads headers and passes the content through. Global pax headers are ignored, as in Docker.
 *
 * Source: POSIX.1-2017 "pax", GNU tar manual "Basic Tar Format".
 */
import { invalidArgument } from '../base/errors.ts'

export type TarEntryType = 'file' | 'directory' | 'symlink' | 'hardlink' | 'other'

export interface TarHeader {
  /** Path in the archive, without a leading `./` and a trailing `/`. */
  readonly path: string
  readonly type: TarEntryType
  /** Size of the content that follows, in bytes. */
  readonly size: number
  readonly linkPath: string
  readonly mode: number
  /**
   * Returns the entry's other fields. Parsed on demand, because only unpacking needs them.
   *
   * @throws invalid-argument `bad-archive`
   */
  details(): TarDetails
}

export interface TarDetails {
  /** Character of the type field, as POSIX and GNU define it: `3` is a character device, `S` a sparse file. */
  readonly typeFlag: string
  readonly uid: number
  readonly gid: number
  /** Seconds since the epoch, with fractions. */
  readonly mtime: number
  /** Device number, as stat(2) returns it. */
  readonly device: number
  /** Extended attributes by name; their values are byte strings. */
  readonly attributes: ReadonlyMap<string, string>
  /** Present for a sparse file, whose content holds only the parts between its holes. */
  readonly sparse: SparseDetails | undefined
}

export interface SparseDetails {
  /** Size of the file with its holes, in bytes. */
  readonly size: number
  /**
   * Offset and length of each part in turn. Undefined if the content starts with these numbers. For the old GNU format,
   * the list is complete at the entry's next event.
   */
  readonly map: readonly number[] | undefined
}

export type TarEvent =
  | { readonly kind: 'entry'; readonly header: TarHeader }
  | { readonly kind: 'data'; readonly chunk: Buffer }
  | { readonly kind: 'end' }

const BLOCK = 512
/** Length of a number in the map of an old GNU sparse file. */
const OLD_NUMBER_BYTES = 12

/**
 * Size limit for a pax or long-name record, which is held in memory. The kernel's longest path has 4 KiB, and
 * capabilities and labels are small.
 */
const LONGEST_EXTENSION = 1 << 20

/** Maximum number of digits of a pax record's length. */
const LONGEST_NUMBER = 16

/** Maximum length of a path or link target in bytes, the same as the kernel's limit. */
const LONGEST_PATH = 4_096

/**
 * Maximum number of entries. The largest images have a million files, and more than this limit would use up a
 * filesystem's inodes.
 */
const MOST_ENTRIES = 10_000_000

/** Maximum length of a sparse file's map, in bytes of the archive. It is held in memory. */
export const LONGEST_MAP = 4 << 20

type State = 'header' | 'content' | 'extension' | 'padding' | 'sparse' | 'finished'

interface Overrides {
  path?: string
  /** The real name of a sparse file. Its `path` is for readers that do not know sparse files. */
  sparsePath?: string
  linkPath?: string
  size?: number
  /** Other pax records. The values are byte strings. */
  readonly others: Map<string, string>
}

/** Encoding of names. `latin1` returns them as byte strings, because Linux allows names that are not UTF-8. */
export type NameEncoding = 'utf8' | 'latin1'

/** GNU tar and Go write extended attributes as pax records with this prefix. */
export const ATTRIBUTE_PREFIX = 'SCHILY.xattr.'

/**
 * Extended attributes that are copied, packed and unpacked. Others belong to the filesystem (`trusted.overlay.*`) or
 * the host (`security.selinux`).
 */
export const KEPT_ATTRIBUTE = /^(security\.capability$|user\.|system\.posix_acl_(access|default)$)/

export class TarParser {
  #state: State = 'header'
  #partial: Buffer = Buffer.alloc(0)
  /** Number of bytes until the current state ends. */
  #remaining = 0
  #padding = 0
  #extensionKind = ''
  #extension: Buffer[] = []
  #overrides: Overrides = { others: new Map() }
  /** Map of the last sparse file in the old GNU format. */
  #oldMap: number[] = []
  #zeroBlocks = 0
  readonly #maxEntries: number
  #entries = 0

  readonly #encoding: NameEncoding

  constructor(maxEntries = MOST_ENTRIES, encoding: NameEncoding = 'utf8') {
    this.#maxEntries = maxEntries
    this.#encoding = encoding
  }

  /** True after the end mark, or when the input ends between two entries. */
  get complete(): boolean {
    return this.#state === 'finished' || (this.#state === 'header' && this.#partial.length === 0)
  }

  /**
   * Number of padding bytes that are missing when the archive ends right after a file's content. Go's tar writers may
   * omit this padding, and its readers do not require it.
   */
  get missingPadding(): number {
    return this.#state === 'padding' ? this.#remaining : 0
  }

  get seenEntry(): boolean {
    return this.#entries > 0
  }

  /** @throws invalid-argument `bad-archive` */
  feed(chunk: Buffer): TarEvent[] {
    const events: TarEvent[] = []
    let rest = chunk
    while (rest.length > 0 && this.#state !== 'finished') rest = this.#step(rest, events)
    return events
  }

  #step(chunk: Buffer, events: TarEvent[]): Buffer {
    switch (this.#state) {
      case 'content':
      case 'extension':
        return this.#content(chunk, events)
      case 'padding': {
        const used = Math.min(this.#remaining, chunk.length)
        this.#remaining -= used
        if (this.#remaining === 0) this.#state = 'header'
        return chunk.subarray(used)
      }
      default:
        return this.#block(chunk, events)
    }
  }

  /** Collects a complete block, then parses it. */
  #block(chunk: Buffer, events: TarEvent[]): Buffer {
    const missing = BLOCK - this.#partial.length
    if (chunk.length < missing) {
      this.#partial = Buffer.concat([this.#partial, chunk])
      return chunk.subarray(chunk.length)
    }
    const block =
      this.#partial.length === 0 ? chunk.subarray(0, BLOCK) : Buffer.concat([this.#partial, chunk.subarray(0, missing)])
    this.#partial = Buffer.alloc(0)
    if (this.#state === 'sparse') {
      this.#oldMap.push(...parseOldMap(block, 0, 21))
      if (this.#oldMap.length * OLD_NUMBER_BYTES > LONGEST_MAP) throw badArchive('a sparse file has too many parts')
      if (block[504] === 0) this.#beginContent(events)
    } else this.#header(block, events)
    return chunk.subarray(missing)
  }

  #content(chunk: Buffer, events: TarEvent[]): Buffer {
    const part = chunk.subarray(0, this.#remaining)
    this.#remaining -= part.length
    if (this.#state === 'extension') this.#extension.push(Buffer.from(part))
    else events.push({ kind: 'data', chunk: part })
    if (this.#remaining === 0) this.#endContent(events)
    return chunk.subarray(part.length)
  }

  #endContent(events: TarEvent[]): void {
    if (this.#state === 'extension') this.#applyExtension()
    else events.push({ kind: 'end' })
    this.#remaining = this.#padding
    this.#state = this.#padding > 0 ? 'padding' : 'header'
  }

  #beginContent(events: TarEvent[]): void {
    this.#state = 'content'
    if (this.#remaining === 0) this.#endContent(events)
  }

  #header(block: Buffer, events: TarEvent[]): void {
    if (block.every((byte) => byte === 0)) {
      this.#zeroBlocks += 1
      if (this.#zeroBlocks === 2) this.#state = 'finished'
      return
    }
    // A single zero block is an error. Some readers would stop here and others continue, and they would see different
    // archives.
    if (this.#zeroBlocks === 1) throw badArchive('a header follows a block of zeros')
    checkSum(block)
    const typeFlag = String.fromCharCode(block[156] ?? 0)
    const size = numberField(block, 124, 12)
    if ('xgLK'.includes(typeFlag)) {
      this.#beginExtension(typeFlag, size)
      return
    }
    this.#entries += 1
    if (this.#entries > this.#maxEntries)
      throw invalidArgument('bad-archive', `the archive has more than ${this.#maxEntries} entries`)
    const header = this.#readHeader(block, typeFlag, size)
    this.#overrides = { others: new Map() }
    this.#remaining = header.size
    this.#padding = computePadding(header.size)
    events.push({ kind: 'entry', header })
    // Old GNU sparse files continue their map in further blocks.
    if (typeFlag === 'S' && block[482] !== 0) this.#state = 'sparse'
    else this.#beginContent(events)
  }

  #beginExtension(kind: string, size: number): void {
    if (size > LONGEST_EXTENSION) throw badArchive('an extended header is too long')
    this.#extensionKind = kind
    this.#extension = []
    this.#remaining = size
    this.#padding = computePadding(size)
    this.#state = 'extension'
    if (size === 0) this.#endContent([])
  }

  #applyExtension(): void {
    const content = Buffer.concat(this.#extension)
    this.#extension = []
    if (this.#extensionKind === 'L') this.#overrides.path = cString(content, 0, content.length, this.#encoding)
    else if (this.#extensionKind === 'K') this.#overrides.linkPath = cString(content, 0, content.length, this.#encoding)
    else if (this.#extensionKind === 'x') Object.assign(this.#overrides, paxOverrides(content, this.#encoding))
  }

  #readHeader(block: Buffer, typeFlag: string, size: number): TarHeader {
    const isUstar = block.toString('latin1', 257, 263) === 'ustar\0'
    const prefix = isUstar ? cString(block, 345, 155, this.#encoding) : ''
    const name = cString(block, 0, 100, this.#encoding)
    const overrides = this.#overrides
    const oldMap = typeFlag === 'S' ? (this.#oldMap = parseOldMap(block, 386, 4)) : undefined
    const raw = overrides.sparsePath ?? overrides.path ?? (prefix === '' ? name : `${prefix}/${name}`)
    const type = typeOf(typeFlag, raw)
    const hasContent = type === 'file' || type === 'other'
    const linkPath = overrides.linkPath ?? cString(block, 157, 100, this.#encoding)
    if (
      Buffer.byteLength(raw, this.#encoding) > LONGEST_PATH ||
      Buffer.byteLength(linkPath, this.#encoding) > LONGEST_PATH
    )
      throw badArchive('a name is too long')
    return {
      path: cleanPath(raw),
      type,
      size: hasContent ? (overrides.size ?? size) : 0,
      linkPath,
      mode: numberField(block, 100, 8),
      details: () => parseDetails(block, typeFlag, overrides.others, oldMap),
    }
  }
}

export function badArchive(why: string): Error {
  return invalidArgument('bad-archive', `archive/tar: invalid tar header: ${why}`)
}

function computePadding(size: number): number {
  return (BLOCK - (size % BLOCK)) % BLOCK
}

function typeOf(flag: string, path: string): TarEntryType {
  switch (flag) {
    case '0':
    case '\0':
    case '7':
    case 'S':
      return path.endsWith('/') ? 'directory' : 'file'
    case '1':
      return 'hardlink'
    case '2':
      return 'symlink'
    case '5':
      return 'directory'
    default:
      return 'other'
  }
}

function cleanPath(path: string): string {
  // The look-behind keeps the time linear for many slashes in the middle.
  return path.replace(/^(?:\.?\/)+/, '').replace(/(?<!\/)\/+$/, '')
}

function parseDetails(
  block: Buffer,
  typeFlag: string,
  records: ReadonlyMap<string, string>,
  oldMap: readonly number[] | undefined,
): TarDetails {
  const numberOf = (key: string, read: (value: string) => number, start: number, length: number): number => {
    const record = records.get(key)
    return record === undefined ? numberField(block, start, length) : read(record)
  }
  const isDevice = typeFlag === '3' || typeFlag === '4'
  return {
    typeFlag,
    uid: numberOf('uid', decimal, 108, 8),
    gid: numberOf('gid', decimal, 116, 8),
    // GNU tar writes a time before 1970 as a negative number in base 256.
    mtime: block[136] === 0xff ? block.readIntBE(142, 6) : numberOf('mtime', seconds, 136, 12),
    device: isDevice ? deviceNumber(numberField(block, 329, 8), numberField(block, 337, 8)) : 0,
    attributes: new Map(
      [...records]
        .filter(([key]) => key.startsWith(ATTRIBUTE_PREFIX))
        .map(([key, value]) => [key.slice(ATTRIBUTE_PREFIX.length), value]),
    ),
    sparse: oldMap === undefined ? parseSparse(records) : { size: numberField(block, 483, 12), map: oldMap },
  }
}

/** Computes a device number like glibc's makedev(3). */
function deviceNumber(major: number, minor: number): number {
  return ((major & 0xfff) << 8) | (minor & 0xff) | ((minor & 0xfff00) << 12)
}

/** Source: GNU tar manual, "Storing Sparse Files". */
function parseSparse(records: ReadonlyMap<string, string>): SparseDetails | undefined {
  if (![...records.keys()].some((key) => key.startsWith('GNU.sparse.'))) return undefined
  const size = decimal(records.get('GNU.sparse.realsize') ?? records.get('GNU.sparse.size') ?? '')
  const map = records.get('GNU.sparse.map')?.split(',').map(decimal)
  if (map === undefined && records.get('GNU.sparse.major') !== '1')
    throw badArchive('the format of a sparse file is not supported (allowed: GNU, pax 0.1, pax 1.0)')
  return { size, map }
}

function parseOldMap(block: Buffer, start: number, parts: number): number[] {
  const map: number[] = []
  for (let at = start; map.length < 2 * parts && block[at] !== 0; at += OLD_NUMBER_BYTES)
    map.push(numberField(block, at, OLD_NUMBER_BYTES))
  return map
}

function cString(block: Buffer, start: number, length: number, encoding: NameEncoding = 'utf8'): string {
  const end = block.indexOf(0, start)
  return block.toString(encoding, start, end === -1 || end > start + length ? start + length : end)
}

/** Parses octal text, or GNU's base-256 format for larger numbers. */
function numberField(block: Buffer, start: number, length: number): number {
  if (((block[start] ?? 0) & 0x80) !== 0) {
    let value = (block[start] ?? 0) & 0x7f
    for (const byte of block.subarray(start + 1, start + length)) value = value * 256 + byte
    if (!Number.isSafeInteger(value)) throw badArchive('a number is too large')
    return value
  }
  // Nearly all writers fill the field with digits and one zero byte.
  let value = 0
  let at = start
  for (; at < start + length - 1 && ((block[at] ?? 0) & 0xf8) === 0x30; at += 1)
    value = value * 8 + ((block[at] ?? 0) & 7)
  if (block[at] === 0) return value
  const text = cString(block, start, length).trim()
  if (text === '') return 0
  if (!/^[0-7]+$/.test(text)) throw badArchive('a number is malformed')
  return Number.parseInt(text, 8)
}

/**
 * Verifies the checksum. Its own field counts as spaces. Some old programs summed signed bytes, so both sums are
 * accepted.
 */
function checkSum(block: Buffer): void {
  const stored = numberField(block, 148, 8)
  let unsigned = 0
  let signed = 0
  for (let index = 0; index < BLOCK; index += 1) {
    const byte = index >= 148 && index < 156 ? 32 : (block[index] ?? 0)
    unsigned += byte
    signed += byte > 127 ? byte - 256 : byte
  }
  if (stored !== unsigned && stored !== signed) throw badArchive('the checksum is wrong')
}

/** Parses pax records of the form `<length> <key>=<value>\n`. */
function paxOverrides(content: Buffer, encoding: NameEncoding): Overrides {
  const overrides: Overrides = { others: new Map() }
  let at = 0
  while (at < content.length) {
    const space = content.indexOf(0x20, at)
    const length =
      space === -1 ? Number.NaN : decimal(content.toString('latin1', at, Math.min(space, at + LONGEST_NUMBER + 1)))
    if (Number.isNaN(length) || length <= space - at + 1 || at + length > content.length)
      throw badArchive('a pax record is malformed')
    const end = at + length - 1
    const found = content.subarray(0, end).indexOf('=', space + 1)
    const equals = found === -1 ? end : found
    const key = content.toString('latin1', space + 1, equals)
    const value = content.toString(encoding, equals + 1, end)
    if (key === 'path') overrides.path = plainName(value)
    else if (key === 'GNU.sparse.name') overrides.sparsePath = plainName(value)
    else if (key === 'linkpath') overrides.linkPath = plainName(value)
    else if (key === 'size') overrides.size = decimal(value)
    else overrides.others.set(key, content.toString('latin1', equals + 1, end))
    at += length
  }
  return overrides
}

/** Refuses zero bytes in names. The kernel would use only the part before it, while tar may use the whole name. */
function plainName(value: string): string {
  if (value.includes('\0')) throw badArchive('a name with a zero byte')
  return value
}

function seconds(value: string): number {
  if (!/^-?\d{1,12}(\.\d*)?$/.test(value)) throw badArchive('a pax time is malformed')
  return Number(value)
}

/**
 * Parses a number that consists only of digits. A sign, a fraction or an empty text is refused.
 *
 * @throws invalid-argument `bad-archive`
 */
export function decimal(value: string): number {
  const size = /^\d{1,16}$/.test(value) ? Number(value) : Number.NaN
  if (!Number.isSafeInteger(size)) throw badArchive('a pax size is malformed')
  return size
}
