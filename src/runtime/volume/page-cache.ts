/** Lets a copy leave the page cache as it has found it, so that it does not push out the pages of a database. */
import { libc, systemError } from '../../shared/base/libc.ts'

const PROT_READ = 1
const MAP_SHARED = 1
const MAP_FAILED = -1
const POSIX_FADV_RANDOM = 1
const POSIX_FADV_WILLNEED = 3
const POSIX_FADV_DONTNEED = 4
/** SYNC_FILE_RANGE_WAIT_BEFORE, _WRITE and _WAIT_AFTER. */
const WRITE_AND_WAIT = 7
/** Far larger than the kernel's readahead, whose pages would otherwise count as cached. */
const WINDOW_BYTES = 128 << 20

export interface FileRange {
  readonly position: number
  readonly length: number
}

/** Remembers which pages of a file were in the page cache before the caller began to read that part of it. */
export class CachedPages {
  readonly #fd: number
  readonly #size: number
  #window: { readonly start: number; readonly pages: Buffer } | undefined

  constructor(fd: number, size: number) {
    this.#fd = fd
    this.#size = size
  }

  /** Returns the other pages of a range, joined into ranges. @throws the system's error */
  listUncached({ position, length }: FileRange): readonly FileRange[] {
    const pageBytes = libc.getPageSize()
    const ranges: { position: number; length: number }[] = []
    for (let at = position - (position % pageBytes); at < position + length; at += pageBytes) {
      const start = at - (at % WINDOW_BYTES)
      if (this.#window?.start !== start) this.#window = { start, pages: this.#readWindow(start, pageBytes) }
      if (((this.#window.pages[(at - start) / pageBytes] ?? 0) & 1) === 1) continue
      const last = ranges.at(-1)
      if (last !== undefined && last.position + last.length === at) last.length += pageBytes
      else ranges.push({ position: at, length: pageBytes })
    }
    return ranges
  }

  /** The mapping is never touched, so it is harmless if the file shrinks. */
  #readWindow(start: number, pageBytes: number): Buffer {
    const pages = Buffer.alloc(Math.ceil(Math.min(WINDOW_BYTES, this.#size - start) / pageBytes))
    const bytes = pages.length * pageBytes
    const address = libc.mmap(0, bytes, PROT_READ, MAP_SHARED, this.#fd, start)
    if (address === MAP_FAILED) throw systemError('mmap', `descriptor ${this.#fd}`)
    // After an error, all pages count as uncached.
    libc.mincore(address, bytes, pages)
    libc.munmap(address, bytes)
    return pages
  }
}

/** Makes reads of this descriptor fetch only their own range, unless another reader has begun a readahead there. */
export function disableReadahead(fd: number): void {
  libc.fadvise(fd, 0, 0, POSIX_FADV_RANDOM)
}

/** Starts to read a range into the page cache, without waiting for the disk. */
export function startReading(fd: number, { position, length }: FileRange): void {
  libc.fadvise(fd, position, length, POSIX_FADV_WILLNEED)
}

/** Removes clean pages from the page cache. A length of 0 reaches to the end of the file. */
export function dropCached(fd: number, { position, length }: FileRange): void {
  libc.fadvise(fd, position, length, POSIX_FADV_DONTNEED)
}

/** Writes a file's dirty pages to the disk, without a commit of the journal. Only a later sync reports errors. */
export async function writeOut(fd: number): Promise<void> {
  await libc.syncFileRange(fd, 0, 0, WRITE_AND_WAIT)
}
