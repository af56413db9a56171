/**
 * Creates tar headers. As in Docker, an entry has a pax header only when ustar cannot
 * describe it. So does an entry whose name, such as `BZh`, would make the archive look compressed.
 *
 * A long name that is not ASCII gets GNU's long-name record instead. GNU tar converts the names in pax headers to its
 * locale, and drops some characters. It would then unpack other names than those that were checked.
 *
 * Source: POSIX.1-2017 "pax", GNU tar manual "Basic Tar Format".
 */
import { detectCompression } from './magic.ts'
import { ATTRIBUTE_PREFIX } from './parser.ts'

const TYPE_FLAGS = {
  file: '0',
  hardlink: '1',
  symlink: '2',
  'character-device': '3',
  'block-device': '4',
  directory: '5',
  pipe: '6',
  pax: 'x',
  'long-path': 'L',
  'long-linkpath': 'K',
} as const

/** An entry of an archive. All texts are byte strings. */
export interface TarMember {
  readonly path: string
  readonly type: keyof typeof TYPE_FLAGS
  readonly size: number
  readonly mode: number
  /** Seconds since the epoch. */
  readonly mtimeSeconds: number
  /** root by default. */
  readonly owner?: { readonly uid: number; readonly gid: number }
  readonly linkPath?: string
  /** Device number, as stat(2) returns it. */
  readonly device?: number
  /** Names and values of extended attributes. */
  readonly attributes?: readonly (readonly [string, string])[]
  /** For a sparse file, its size with the holes. The content then starts with its map (GNU's format 1.0). */
  readonly sparseSize?: number | undefined
}

const BLOCK = 512
const NAME_BYTES = 100

/** Two blocks of zeros, which end an archive. */
export const TAR_END: Buffer = Buffer.alloc(2 * BLOCK)

/** Returns the zeros that fill the last block. */
export function tarPadding(size: number): Buffer {
  return TAR_END.subarray(0, (BLOCK - (size % BLOCK)) % BLOCK)
}

/** Returns a member's header, after the extended headers that it needs. */
export function tarHeader(member: TarMember): Buffer {
  const { type, owner, device = 0 } = member
  const header = new Header()
  header.text('path', 0, type === 'directory' ? `${member.path}/` : member.path)
  header.octal(100, 8, member.mode)
  header.number('uid', 108, 8, owner?.uid ?? 0)
  header.number('gid', 116, 8, owner?.gid ?? 0)
  header.number('size', 124, 12, member.size)
  header.number('mtime', 136, 12, member.mtimeSeconds)
  header.text('linkpath', 157, member.linkPath ?? '')
  // As glibc's major(3) and minor(3).
  header.octal(329, 8, (device >>> 8) & 0xfff)
  header.octal(337, 8, (device & 0xff) | ((device >>> 12) & 0xfff00))
  // A key cannot contain an equals sign.
  for (const [name, value] of member.attributes ?? [])
    if (!name.includes('=')) header.record(ATTRIBUTE_PREFIX + name, value)
  if (member.sparseSize !== undefined)
    for (const [key, value] of Object.entries({ major: 1, minor: 0, realsize: member.sparseSize }))
      header.record(`GNU.sparse.${key}`, String(value))
  return header.finish(TYPE_FLAGS[type])
}

/** A ustar block, and extended headers for the values that do not fit into it. */
class Header {
  readonly #block = Buffer.allocUnsafe(BLOCK).fill(0)
  #records = ''
  readonly #longNames: Buffer[] = []

  text(key: 'path' | 'linkpath', start: number, value: string): void {
    this.#block.write(value, start, NAME_BYTES, 'latin1')
    const looksCompressed = start === 0 && detectCompression(this.#block) !== 'none'
    if (value.length <= NAME_BYTES && !looksCompressed) return
    if (/[\x80-\xff]/.test(value)) this.#longNames.push(extension('././@LongLink', `long-${key}`, `${value}\0`))
    else this.record(key, value)
  }

  number(key: string, start: number, length: number, value: number): void {
    const isOutOfRange = !Number.isInteger(value) || value < 0 || value >= 8 ** (length - 1)
    this.octal(start, length, isOutOfRange ? 0 : value)
    if (isOutOfRange) this.record(key, value.toFixed(Number.isInteger(value) ? 0 : 6))
  }

  octal(start: number, length: number, value: number): void {
    for (let at = start + length - 2, rest = value; at >= start; at -= 1, rest = Math.floor(rest / 8))
      this.#block[at] = 0x30 + (rest % 8)
  }

  /** Adds a pax record. Its length includes the digits of the length itself. */
  record(key: string, value: string): void {
    const body = ` ${key}=${value}\n`
    let length = body.length
    while (String(length).length + body.length !== length) length = String(length).length + body.length
    this.#records += `${length}${body}`
  }

  finish(typeFlag: string): Buffer {
    const block = this.#block
    // The checksum counts its own field as spaces.
    block.write(`        ${typeFlag}`, 148, 'latin1')
    block.write('ustar\u000000', 257, 'latin1')
    let sum = 0
    for (let at = 0; at < BLOCK; at += 1) sum += block[at] ?? 0
    this.octal(148, 7, sum)
    block[154] = 0
    const pax = this.#records === '' ? [] : [extension('PaxHeaders/entry', 'pax', this.#records)]
    const parts = [...pax, ...this.#longNames, block]
    return parts.length === 1 ? block : Buffer.concat(parts)
  }
}

/** Returns an entry whose content describes the next member. */
function extension(path: string, type: TarMember['type'], content: string): Buffer {
  const size = content.length
  const header = tarHeader({ path, type, size, mode: 0o644, mtimeSeconds: 0 })
  return Buffer.concat([header, Buffer.from(content, 'latin1'), tarPadding(size)])
}
