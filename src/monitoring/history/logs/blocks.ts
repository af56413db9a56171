/**
 * Divides log files into blocks, which can be read in any order.
 *
 * A compressed file has one zstd frame for each block, so `zstdcat` reads it. Before each frame is a skippable frame
 * (RFC 8878, 3.1.2) with its length and the times of its first and last line. A search decompresses only the blocks of
 * its time, and corruption in a frame costs only that block. The frames have whole lines. Only lines that continue in
 * the next file are in a last frame without times.
 *
 * A second skippable frame may follow a frame, with the block's filter (`trigrams.ts`) and a checksum. It counts
 * towards the frame's length, so builds without filters read such files too.
 */
import { fstatSync, readSync } from 'node:fs'
import { promisify } from 'node:util'
import { isMarkedAsUntransferable } from 'node:worker_threads'
import { constants, crc32, gunzipSync, zstdCompressSync, zstdDecompress } from 'node:zlib'
import { MAX_LINE_BYTES } from '../../../runtime/log/messages.ts'
import type { Encoding } from './layout.ts'
import { createFilter, FILTER_BYTES } from './trigrams.ts'
import { LineJoiner } from './whole-lines.ts'

/** A search holds a few blocks of each task that it merges. */
const BLOCK_BYTES = 512 * 1_024
/** A block grows by up to this much to end with a newline. conmon writes at most 8 KiB after a header. */
const SLACK_BYTES = 9 * 1_024
/** A frame also has the beginning of a line of each stream. */
const MAX_FRAME_BYTES = BLOCK_BYTES + 3 * SLACK_BYTES + 2 * MAX_LINE_BYTES
/** V8 takes new pages from the kernel for each string above 128 kB, which is five times slower. */
const PIECE_BYTES = 48 * 1_024
/** The engine's gzip files are read whole. Their default size is 20 MB. */
const MAX_GZIP_BYTES = 256 * 2 ** 20
const SKIPPABLE_MAGIC = 0x184d2a5e
/** Magic number, length of the rest, length of the frame (each 4 bytes), and two times in ms (each a double). */
const HEADER_BYTES = 28
/** Magic number, length of the rest, the filter, and the CRC-32 of these. */
const TRAILER_BYTES = 8 + FILTER_BYTES + 4
/** A smaller block is read almost as fast as its filter. */
const MIN_FILTERED_BYTES = 128 * 1_024
/** Longer than the header of a line. */
const LINE_HEAD_BYTES = 48
const NEWLINE = 0x0a

const decompress = promisify(zstdDecompress)

export interface Block {
  /** The times of the first and the last line, rounded down. NaN for a block that may have parts of lines. */
  readonly firstMs: number
  readonly lastMs: number
  /** Returns undefined if the block has no filter, or a corrupt one. */
  readFilter?(): Buffer | undefined
  /** @throws if the block is corrupt */
  read(): Promise<Buffer>
}

interface Bytes {
  readonly size: number
  read(offset: number, length: number): Buffer
}

/** Returns the blocks of a file as it is now. The descriptor must stay open while they are read. */
export function listBlocks(fd: number, encoding: Encoding): readonly Block[] {
  // Compressed again, so that a search through many such files does not hold their whole text.
  if (encoding === '.gz') return listFrames(fromBuffer(Buffer.concat([...compressFile(fd, encoding)])))
  const bytes = fromFile(fd)
  if (encoding === '.zst') return listFrames(bytes)
  return listOffsets(bytes).map((at) => ({ firstMs: NaN, lastMs: NaN, read: async () => readPlain(bytes, at) }))
}

/** Yields the content of the `.zst` file for a file of the engine. */
export function* compressFile(fd: number, encoding: Encoding): Generator<Buffer> {
  let bytes = fromFile(fd)
  if (encoding === '.gz') bytes = fromBuffer(gunzipSync(bytes.read(0, bytes.size), { maxOutputLength: MAX_GZIP_BYTES }))
  const joiner = new LineJoiner()
  for (const offset of listOffsets(bytes)) {
    const block = joiner.join({ text: readPlain(bytes, offset), hasParts: true })
    if (block.length > 0)
      yield toFrame(block, parseTimeMs(block, 0), parseTimeMs(block, block.lastIndexOf(NEWLINE, -2) + 1))
  }
  const rest = joiner.rest()
  if (rest.length > 0) yield toFrame(rest, NaN, NaN)
}

function toFrame(block: Buffer, firstMs: number, lastMs: number): Buffer {
  const compressed = zstdCompressSync(block, { params: { [constants.ZSTD_c_checksumFlag]: 1 } })
  const hasFilter = block.length >= MIN_FILTERED_BYTES && !Number.isNaN(firstMs)
  const frame = hasFilter ? Buffer.concat([compressed, toTrailer(createFilter(block))]) : compressed
  const header = Buffer.alloc(HEADER_BYTES)
  header.writeUInt32LE(SKIPPABLE_MAGIC, 0)
  header.writeUInt32LE(HEADER_BYTES - 8, 4)
  header.writeUInt32LE(frame.length, 8)
  header.writeDoubleLE(firstMs, 12)
  header.writeDoubleLE(lastMs, 20)
  return Buffer.concat([header, frame])
}

function toTrailer(filter: Buffer): Buffer {
  const trailer = Buffer.alloc(TRAILER_BYTES)
  trailer.writeUInt32LE(SKIPPABLE_MAGIC, 0)
  trailer.writeUInt32LE(TRAILER_BYTES - 8, 4)
  filter.copy(trailer, 8)
  trailer.writeUInt32LE(crc32(trailer.subarray(0, -4)), TRAILER_BYTES - 4)
  return trailer
}

function parseTrailer(trailer: Buffer): Buffer | undefined {
  const isWhole =
    trailer.length === TRAILER_BYTES &&
    trailer.readUInt32LE(0) === SKIPPABLE_MAGIC &&
    trailer.readUInt32LE(TRAILER_BYTES - 4) === crc32(trailer.subarray(0, -4))
  return isWhole ? trailer.subarray(8, -4) : undefined
}

/** Frees a block now. The next one then gets memory that is still in the CPU's cache, which halves its cost. */
export function releaseBlock({ buffer }: Buffer): void {
  // Small buffers share Node's pool, which must stay.
  if (buffer instanceof ArrayBuffer && !isMarkedAsUntransferable(buffer)) buffer.transfer(0)
}

/** Divides a block at the ends of lines. */
export function splitBlock(block: Buffer): Buffer[] {
  const pieces: Buffer[] = []
  for (let start = 0, end; start < block.length; start = end) {
    end = block.indexOf(NEWLINE, start + PIECE_BYTES) + 1 || block.length
    pieces.push(block.subarray(start, end))
  }
  return pieces
}

const parseTimeMs = (block: Buffer, start: number): number =>
  Date.parse(block.toString('latin1', start, start + LINE_HEAD_BYTES).split(' ')[0] ?? '')

function listFrames(bytes: Bytes): readonly Block[] {
  const blocks: Block[] = []
  const options = { chunkSize: BLOCK_BYTES + SLACK_BYTES, maxOutputLength: MAX_FRAME_BYTES }
  for (let offset = 0; offset < bytes.size;) {
    const header = bytes.read(offset, HEADER_BYTES)
    const start = offset + HEADER_BYTES
    const length =
      header.length === HEADER_BYTES && header.readUInt32LE(0) === SKIPPABLE_MAGIC ? header.readUInt32LE(8) : 0
    if (length === 0 || start + length > bytes.size)
      return [...blocks, { firstMs: NaN, lastMs: NaN, read: () => Promise.reject(new Error('invalid frame')) }]
    const read = async (): Promise<Buffer> => decompress(bytes.read(start, length), options)
    const readFilter = () =>
      length > TRAILER_BYTES ? parseTrailer(bytes.read(start + length - TRAILER_BYTES, TRAILER_BYTES)) : undefined
    blocks.push({ firstMs: header.readDoubleLE(12), lastMs: header.readDoubleLE(20), read, readFilter })
    offset = start + length
  }
  return blocks
}

const listOffsets = ({ size }: Bytes): readonly number[] =>
  Array.from({ length: Math.ceil(size / BLOCK_BYTES) }, (_, index) => index * BLOCK_BYTES)

function readPlain(bytes: Bytes, offset: number): Buffer {
  const start = offset === 0 ? 0 : findBoundary(bytes, offset)
  return bytes.read(start, findBoundary(bytes, offset + BLOCK_BYTES) - start)
}

const findBoundary = (bytes: Bytes, from: number): number => from + bytes.read(from, SLACK_BYTES).indexOf(NEWLINE) + 1

function fromFile(fd: number): Bytes {
  const { size } = fstatSync(fd)
  return {
    size,
    read(offset, length) {
      const buffer = Buffer.allocUnsafe(Math.max(0, Math.min(length, size - offset)))
      return buffer.subarray(0, readSync(fd, buffer, 0, buffer.length, offset))
    },
  }
}

function fromBuffer(buffer: Buffer): Bytes {
  return { size: buffer.length, read: (offset, length) => buffer.subarray(offset, offset + length) }
}
