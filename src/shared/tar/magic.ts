/** Detects the compression of an archive by its first bytes. */

export type Compression = 'none' | 'gzip' | 'zstd' | 'bzip2' | 'xz'

const MAGIC: readonly (readonly [Exclude<Compression, 'none'>, Buffer])[] = [
  ['gzip', Buffer.from([0x1f, 0x8b, 0x08])],
  ['zstd', Buffer.from([0x28, 0xb5, 0x2f, 0xfd])],
  ['bzip2', Buffer.from('BZh')],
  ['xz', Buffer.from([0xfd, 0x37, 0x7a, 0x58, 0x5a, 0x00])],
]

/** Maximum number of bytes that `detectCompression` needs. */
export const LONGEST_MAGIC = 6

/** The low four bits of such a frame's first byte are free. Source: RFC 8878, 3.1.2. */
const isSkippableZstdFrame = ([first = 0, ...rest]: Uint8Array): boolean =>
  first >> 4 === 0x5 && Buffer.from([0x2a, 0x4d, 0x18]).equals(Uint8Array.from(rest.slice(0, 3)))

export function detectCompression(head: Uint8Array): Compression {
  if (isSkippableZstdFrame(head.subarray(0, LONGEST_MAGIC))) return 'zstd'
  return MAGIC.find(([, magic]) => magic.equals(head.subarray(0, magic.length)))?.[0] ?? 'none'
}
