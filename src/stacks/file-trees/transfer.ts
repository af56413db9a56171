/**
 * Sends a tree in rounds. In each round the sender sends a pack, and the receiver responds with the objects that it
 * still lacks. The first pack is empty. So an unchanged tree takes one round, and a changed file one for each directory
 * above it.
 *
 * A pack is a Zstandard stream of objects. Each begins with the line `<digest> <size, as 12 digits>`.
 */
import { pipeline, Readable } from 'node:stream'
import { setImmediate } from 'node:timers/promises'
import { constants, createZstdCompress, createZstdDecompress } from 'node:zlib'
import { failedPrecondition, invalidArgument, notFound, systemErrorCode } from '../../shared/base/errors.ts'
import { MAX_LIST_BYTES, MAX_TREE_BYTES } from './format.ts'

export interface TreeObject {
  readonly size: number
  readonly content: AsyncIterable<Buffer> | Iterable<Buffer>
}

export interface ObjectSource {
  /** Returns undefined for an object that it does not have. */
  open(digest: string): TreeObject | undefined
}

const HEADER = /^(sha256:[a-f\d]{64}) (\d{12})\n$/
const HEADER_BYTES = 85
/** The receiver may remove old objects during a transfer, and then asks for some a second time. */
const MAX_REPEATS = 2
/** Each write to the compressor costs a turn in the thread pool, so small files are joined. */
const CHUNK_BYTES = 256 << 10
/** A round asks for no more objects, so its response is at most 4 MB. */
export const MAX_PACK_OBJECTS = 50_000
/** 8 MiB, the least that RFC 8878 recommends. By default, each upload could make the receiver take 128 MiB. */
const MAX_WINDOW_LOG = 23
/** The receiver writes small files synchronously, and one chunk can have thousands. */
const OBJECTS_PER_BATCH = 100

/**
 * @param exchange sends a pack, and returns the digests that the receiver lacks afterwards
 * @param onSent gets the number of bytes of each part of a file, before compression
 * @throws not-found `no-such-object` if the source lacks an object; failed-precondition `upload-stuck`
 */
export async function sendTree(
  source: ObjectSource,
  exchange: (pack: Readable) => Promise<readonly string[]>,
  onSent: (bytes: number) => void = () => undefined,
): Promise<void> {
  const sent = new Set<string>()
  let missing: readonly string[] = []
  let repeats = 0
  do {
    if (missing.length > 0 && missing.every((digest) => sent.has(digest)) && (repeats += 1) > MAX_REPEATS)
      throw failedPrecondition('upload-stuck', 'the receiver does not keep the files that it gets')
    for (const digest of missing) sent.add(digest)
    const objects = Readable.from(joinChunks(packObjects(source, missing, onSent)), { objectMode: false })
    // An error destroys the compressor, whose reader reports it.
    missing = await exchange(pipeline(objects, createZstdCompress(), () => undefined))
  } while (missing.length > 0)
}

async function* packObjects(source: ObjectSource, digests: readonly string[], onSent: (bytes: number) => void) {
  for (const digest of digests) {
    const object = source.open(digest)
    if (object === undefined) throw notFound('no-such-object', `the file ${digest} is missing`)
    yield Buffer.from(`${digest} ${String(object.size).padStart(12, '0')}\n`)
    for await (const chunk of object.content) {
      onSent(chunk.length)
      yield chunk
    }
  }
}

/** Joins small chunks, because each write to a stream has its cost. */
export async function* joinChunks(chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  const waiting: Buffer[] = []
  let bytes = 0
  for await (const chunk of chunks) {
    waiting.push(chunk)
    bytes += chunk.length
    if (bytes < CHUNK_BYTES) continue
    yield Buffer.concat(waiting.splice(0))
    bytes = 0
  }
  if (bytes > 0) yield Buffer.concat(waiting)
}

const badPack = (why: string): Error => invalidArgument('bad-pack', `invalid pack of files: ${why}`)

/**
 * Yields the objects of a pack. The caller must read each content to its end, and check it against the digest. The
 * stream stays open, so that it can carry the response.
 *
 * @throws invalid-argument `bad-pack`
 */
export async function* readPack(pack: Readable): AsyncGenerator<TreeObject & { readonly digest: string }> {
  const plain = createZstdDecompress({
    chunkSize: CHUNK_BYTES,
    params: { [constants.ZSTD_d_windowLogMax]: MAX_WINDOW_LOG },
  })
  const interrupt = (): void => {
    if (!pack.readableEnded) plain.destroy(badPack('the connection was closed'))
  }
  pack.once('close', interrupt).pipe(plain)
  if (pack.destroyed) interrupt()
  const reader = new ByteReader(plain)
  try {
    for (let objects = 1, bytes = 0; await reader.hasMore(); objects += 1) {
      if (objects % OBJECTS_PER_BATCH === 0) await setImmediate()
      let header = ''
      for await (const part of reader.take(HEADER_BYTES)) header += part.toString('latin1')
      const [, digest, size] = HEADER.exec(header) ?? []
      if (digest === undefined) throw badPack('an object has no header')
      bytes += Number(size)
      if (objects > MAX_PACK_OBJECTS || bytes > MAX_TREE_BYTES + MAX_LIST_BYTES)
        throw badPack('it has more than a round can ask for')
      yield { digest, size: Number(size), content: reader.take(Number(size)) }
    }
  } finally {
    pack.off('close', interrupt).unpipe(plain)
    plain.destroy()
  }
}

class ByteReader {
  readonly #chunks: AsyncIterator<Buffer>
  #rest: Buffer = Buffer.alloc(0)

  constructor(stream: Readable) {
    this.#chunks = stream[Symbol.asyncIterator]() as AsyncIterator<Buffer>
  }

  async hasMore(): Promise<boolean> {
    if (this.#rest.length > 0) return true
    const next = await this.#chunks.next().catch((error: unknown) => {
      throw systemErrorCode(error)?.startsWith('Z') === true
        ? badPack('it must be compressed with Zstandard, with a window of up to 8 MiB')
        : error
    })
    if (next.done !== true) this.#rest = next.value
    return next.done !== true
  }

  async *take(bytes: number): AsyncGenerator<Buffer> {
    for (let left = bytes; left > 0;) {
      if (!(await this.hasMore())) throw badPack('it ends within an object')
      const part = this.#rest.subarray(0, left)
      this.#rest = this.#rest.subarray(part.length)
      left -= part.length
      yield part
    }
  }
}
