/** Unpacks a layer in one pass over its archive: decompresses, hashes, collects whiteouts and extracts. */
import { createHash } from 'node:crypto'
import type { Readable } from 'node:stream'
import { invalidArgument } from '../../shared/base/errors.ts'
import { extract } from './extract.ts'
import type { TarHeader } from '../../shared/tar/parser.ts'
import { DirectoryScan } from './implied-directories.ts'
import { applyWhiteouts, parseWhiteout, type Whiteout } from './whiteouts.ts'
import { TAR_ATTRIBUTE_OPTIONS } from '../tree/index.ts'

export interface UnpackRequest {
  /** The layer's archive, compressed or not. */
  readonly archive: Readable
  /** An empty directory. */
  readonly directory: string
  /** Expected digest of the uncompressed archive; undefined when the caller computes it. */
  readonly diffId: string | undefined
  /** Called with each chunk of uncompressed bytes. */
  readonly tap?: ((chunk: Buffer) => Promise<void>) | undefined
  readonly signal?: AbortSignal | undefined
}

export interface UnpackResult {
  readonly isEmpty: boolean
  /** Size of the content of all files in bytes, as Docker counts a layer's size. */
  readonly size: number
  /** The directories without an entry in the archive. See `inheritDirectories`. */
  readonly impliedDirectories: readonly string[]
}

/**
 * Limits for the deletions of one layer: their number, and the length of their names together. They are held in memory,
 * and no real image has so many.
 */
const MOST_WHITEOUTS = 1_000_000
const MOST_WHITEOUT_CHARACTERS = 64 << 20

const LAYER_OPTIONS = [
  '--same-owner',
  ...TAR_ATTRIBUTE_OPTIONS,
  '--delay-directory-restore',
  '--exclude=.wh.*',
  '--warning=no-timestamp',
  '--warning=no-unknown-keyword',
]

/**
 * Extracts a layer with its owners, modes, times, devices and capabilities.
 *
 * @throws invalid-argument `wrong-diff-id`, `bad-archive`, `bad-whiteout`; resource-exhausted `no-space`; the signal's
 * reason
 */
export async function unpackLayer(request: UnpackRequest): Promise<UnpackResult> {
  const hash = createHash('sha256')
  const scan = new LayerScan()
  await extract({
    archive: request.archive,
    directory: request.directory,
    options: LAYER_OPTIONS,
    errorPrefix: 'failed to register layer: ',
    tap: (chunk) => {
      if (request.diffId !== undefined) hash.update(chunk)
      return request.tap?.(chunk)
    },
    onEntry: (header) => scan.take(header),
    signal: request.signal,
  })
  const diffId = `sha256:${hash.digest('hex')}`
  if (request.diffId !== undefined && request.diffId !== diffId) throw wrongDiffId(request.diffId, diffId)
  await applyWhiteouts(request.directory, scan.whiteouts, request.signal)
  return { isEmpty: scan.isEmpty, size: scan.size, impliedDirectories: scan.directories.listImplied() }
}

class LayerScan {
  readonly whiteouts: Whiteout[] = []
  readonly directories = new DirectoryScan()
  size = 0
  isEmpty = true
  #characters = 0

  take(header: TarHeader): void {
    const { path, type, size } = header
    this.directories.take(header)
    this.isEmpty = false
    const whiteout = parseWhiteout(path)
    if (whiteout === undefined) {
      if (type === 'file') this.size += size
      return
    }
    this.whiteouts.push(whiteout)
    this.#characters += path.length
    if (this.whiteouts.length > MOST_WHITEOUTS || this.#characters > MOST_WHITEOUT_CHARACTERS)
      throw invalidArgument('bad-archive', `the layer deletes more than ${MOST_WHITEOUTS} files`)
  }
}

export function wrongDiffId(expected: string, found: string): Error {
  return invalidArgument(
    'wrong-diff-id',
    `failed to register layer: layers from manifest don't match image configuration: expected ${expected}, got ${found}`,
    {
      facts: { expected, found },
    },
  )
}
