/**
 * Detects the compression of a stream by its first bytes and decompresses it. Uses Node's zlib for gzip, and Debian's
 * tools, in a sandbox, for the others. Node's zstd stops after the first frame, and layers may have thousands.
 * Compresses with gzip.
 */
import { Readable, Transform, pipeline } from 'node:stream'
import { promisify } from 'node:util'
import { constants, crc32, createGunzip, deflateRaw } from 'node:zlib'
import pLimit from 'p-limit'
import { hasCode, invalidArgument, messageOf } from '../../shared/base/errors.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import { detectCompression, LONGEST_MAGIC, type Compression } from '../../shared/tar/magic.ts'
import { asUser, runConfined } from '../confined/index.ts'

/** Each chunk of output is a call on libuv's pool. With zlib's default of 16 KiB, the calls cost more than the work. */
const CHUNK_BYTES = 1 << 20

/** An archive can ask xz for 4 GiB. `xz -9` needs 65 MiB. zstd has a limit of 128 MiB by default. */
const XZ_MEMORY = '--memlimit-decompress=256MiB'
const MAX_TOOL_MEMORY_BYTES = 1 << 30

/** Limits the uncompressed size of a stream. The larger of both limits applies. */
export interface ExpansionLimit {
  /** Uncompressed size that is always allowed, in bytes. */
  readonly bytes: number
  /** Allowed ratio of uncompressed to compressed bytes. */
  readonly ratio: number
}

/**
 * Programs compress to about a third and logs to a twentieth. Zeros compress to a thousandth, and zstd can expand a few
 * kilobytes to gigabytes.
 */
const EXPANSION_LIMIT: ExpansionLimit = { bytes: 8 * 2 ** 30, ratio: 100 }

/**
 * Returns the uncompressed bytes of the source. Errors of the source and the decompressor are errors of the returned
 * stream.
 *
 * The returned stream fails with invalid-argument `bad-archive` when the source is corrupt or exceeds the limit.
 * @throws the error of the source; failed-precondition `program-missing`
 */
export async function decompress(
  source: Readable,
  limit = EXPANSION_LIMIT,
): Promise<{ readonly stream: Readable; readonly compression: Compression }> {
  const { head, stream } = await peek(source, LONGEST_MAGIC)
  const compression = detectCompression(head)
  switch (compression) {
    case 'none':
      return { stream, compression }
    case 'gzip':
      return { stream: through(stream, createGunzip({ chunkSize: CHUNK_BYTES }), compression, limit), compression }
    default:
      return { stream: throughTool(stream, compression, limit), compression }
  }
}

/** Returns two streams that count the bytes before and after a decompressor. The second one fails beyond the limit. */
function limitExpansion({ bytes, ratio }: ExpansionLimit): {
  readonly compressed: Transform
  readonly uncompressed: Transform
} {
  let read = 0
  let written = 0
  const compressed = new Transform({
    transform(chunk: Buffer, _encoding, done) {
      read += chunk.length
      done(null, chunk)
    },
  })
  const uncompressed = new Transform({
    transform(chunk: Buffer, _encoding, done) {
      written += chunk.length
      if (written <= Math.max(bytes, ratio * read)) done(null, chunk)
      else done(tooLarge(bytes, ratio))
    },
  })
  return { compressed, uncompressed }
}

function tooLarge(bytes: number, ratio: number): Error {
  const mebibytes = Math.floor(bytes / 2 ** 20)
  return invalidArgument(
    'bad-archive',
    `the archive is too large when it is decompressed: more than ${mebibytes} MiB and ${ratio} times its compressed size`,
  )
}

function through(
  source: Readable,
  inflater: NodeJS.ReadWriteStream & { destroy(error?: Error): void },
  name: string,
  limit: ExpansionLimit,
): Readable {
  const { compressed, uncompressed: result } = limitExpansion(limit)
  pipeline(source, compressed, inflater, result, () => undefined)
  // zlib's own message ("incorrect header check") does not say what was being read.
  inflater.once('error', (error: Error) => {
    result.destroy(invalidArgument('bad-archive', `the ${name} stream is corrupt: ${error.message}`, { cause: error }))
  })
  return result
}

function throughTool(source: Readable, tool: 'zstd' | 'bzip2' | 'xz', limit: ExpansionLimit): Readable {
  const closed = new AbortController()
  const child = runConfined({
    command: [tool, '-dc', ...(tool === 'xz' ? [XZ_MEMORY, '--threads=1'] : [])],
    privileges: asUser('parser'),
    maxMemoryBytes: MAX_TOOL_MEMORY_BYTES,
    signal: closed.signal,
  })
  const { compressed, uncompressed: result } = limitExpansion(limit)
  // The tool's exit status reports its failure. A broken pipe to it is only a consequence.
  pipeline(source, compressed, child.stdin, () => undefined)
  source.once('error', (error) => result.destroy(error))
  child.stdout.pipe(result, { end: false })
  child.ended.then(
    () => result.end(),
    (error: unknown) => result.destroy(toToolError(tool, error as Error)),
  )
  result.once('close', () => closed.abort())
  return result
}

/** A tool that was killed or did not start says nothing about its input. */
function toToolError(tool: string, error: Error): Error {
  const hasRejected = hasCode(error, 'program-failed') && [1, 2].includes(Number(error.facts['exitCode']))
  return hasRejected ? invalidArgument('bad-archive', `the ${tool} stream is corrupt: ${messageOf(error)}`) : error
}

/**
 * Returns the first bytes of a stream, and a stream that still contains them.
 * @throws the error of the source
 */
export async function peek(source: Readable, count: number): Promise<{ head: Buffer; stream: Readable }> {
  const parts: Buffer[] = []
  let length = 0
  while (length < count) {
    const chunk = source.read() as Buffer | null
    if (chunk !== null) {
      parts.push(chunk)
      length += chunk.length
    } else if (source.readableEnded || source.destroyed) break
    else await nextBytes(source)
  }
  if (source.errored) throw source.errored
  const head = Buffer.concat(parts)
  if (source.readableEnded) return { head, stream: Readable.from(head.length === 0 ? [] : [head]) }
  source.unshift(head)
  return { head, stream: source }
}

/** Resolves when data can be read, or when the stream has ended. */
function nextBytes(source: Readable): Promise<void> {
  const events = ['readable', 'end', 'close', 'error'] as const
  return new Promise((resolve) => {
    const wake = (): void => {
      for (const event of events) source.removeListener(event, wake)
      resolve()
    }
    for (const event of events) source.once(event, wake)
  })
}

/** Deflate, no name, no time, unknown system. Source: RFC 1952. */
const GZIP_HEADER = Buffer.from([0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff])
const LAST_EMPTY_BLOCK = Buffer.from([3, 0])
const WINDOW_BYTES = 32 << 10
/** All streams together leave one thread free for file operations, also in a pool of libuv's default size. */
const DEFLATING_THREADS = 3
const deflating = pLimit(DEFLATING_THREADS)

/**
 * Compresses the chunks of a stream on several cores, as pigz does. Each chunk ends at a byte boundary and has the end
 * of the previous one as its dictionary, so together they are one ordinary gzip stream. The same chunks always give the
 * same bytes.
 */
export async function* gzip(chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  const parts: Promise<Buffer>[] = [Promise.resolve(GZIP_HEADER)]
  let checksum = 0
  let size = 0
  let dictionary: Buffer = Buffer.alloc(0)
  for await (const chunk of chunks) {
    const options = { dictionary, finishFlush: constants.Z_SYNC_FLUSH, chunkSize: CHUNK_BYTES }
    const part = deflating(() => promisify(deflateRaw)(chunk, options))
    // The error is thrown when it is this part's turn.
    void whenSettled(part)
    parts.push(part)
    dictionary = chunk.subarray(-WINDOW_BYTES)
    checksum = crc32(chunk, checksum)
    size += chunk.length
    for (const oldest of parts.splice(0, parts.length - DEFLATING_THREADS)) yield await oldest
  }
  const trailer = Buffer.alloc(8)
  trailer.writeUInt32LE(checksum, 0)
  trailer.writeUInt32LE(size % 2 ** 32, 4)
  yield* [...(await Promise.all(parts)), LAST_EMPTY_BLOCK, trailer]
}
