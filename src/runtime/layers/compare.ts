/** Compares two unpacked copies of a layer. */
import { closeSync, fstatSync } from 'node:fs'
import {
  entriesBelow,
  keptAttributes,
  openContent,
  openEntry,
  openDirectoryAt,
  openSealed,
  readAt,
  readLink,
  toText,
  type TreeEntry,
} from '../tree/index.ts'
import { isOpaque, isWhiteout } from './changes.ts'

const PART_BYTES = 256 << 10

/**
 * Describes the first difference between two layers, or returns undefined if there is none. Times are not compared,
 * because a directory without an entry in the archive has the time at which it was unpacked.
 *
 * @throws the system's error; the signal's reason
 */
export async function findDifference(
  expected: string,
  found: string,
  signal: AbortSignal,
): Promise<string | undefined> {
  using roots = new DisposableStack()
  const expectedRoot = roots.adopt(openSealed(expected, 'read'), closeSync)
  const foundRoot = roots.adopt(openSealed(found, 'read'), closeSync)
  const buffers = [Buffer.allocUnsafe(PART_BYTES), Buffer.allocUnsafe(PART_BYTES)] as const
  for await (const entry of entriesBelow(expectedRoot, '/')) {
    signal.throwIfAborted()
    using other = openSame(foundRoot, entry.path)
    if (other === undefined) return `${show(entry)} is missing`
    if (describe(entry.fd) !== describe(other.fd)) return `${show(entry)} has another type, size, owner or mode`
    if (entry.stats.isFile() && !(await hasSameContent(entry, other.fd, buffers, signal)))
      return `${show(entry)} has other content`
  }
  for await (const entry of entriesBelow(foundRoot, '/')) {
    signal.throwIfAborted()
    using other = openSame(expectedRoot, entry.path)
    if (other === undefined) return `${show(entry)} was added`
  }
  return undefined
}

/** Quotes a path, which may hold control characters. */
const show = ({ path }: TreeEntry): string => JSON.stringify(toText(path))

/** Opens a path (OPEN_PATH) without following any link. */
function openSame(root: number, path: string): (Disposable & { readonly fd: number }) | undefined {
  const slash = path.lastIndexOf('/')
  const directory = openDirectoryAt(root, path.slice(0, slash))
  if (directory === undefined) return undefined
  try {
    const fd = openEntry(directory, path.slice(slash + 1))
    return fd === undefined ? undefined : { fd, [Symbol.dispose]: () => closeSync(fd) }
  } finally {
    closeSync(directory)
  }
}

function describe(fd: number): string {
  const stats = fstatSync(fd)
  // The mode and owner of a whiteout mean nothing.
  if (isWhiteout(stats)) return 'whiteout'
  const common = [stats.mode, stats.uid, stats.gid, stats.rdev]
  if (stats.isFile()) return JSON.stringify([common, stats.size, keptAttributes(fd)])
  if (stats.isDirectory()) return JSON.stringify([common, isOpaque(fd), keptAttributes(fd)])
  return JSON.stringify([common, stats.isSymbolicLink() ? readLink(fd).toString('latin1') : ''])
}

async function hasSameContent(
  { fd, stats }: TreeEntry,
  otherFd: number,
  [one, other]: readonly [Buffer, Buffer],
  signal: AbortSignal,
): Promise<boolean> {
  using files = new DisposableStack()
  const first = files.adopt(openContent(fd), closeSync)
  const second = files.adopt(openContent(otherFd), closeSync)
  for (let position = 0; position < stats.size; position += PART_BYTES) {
    signal.throwIfAborted()
    const length = Math.min(PART_BYTES, stats.size - position)
    const a = one.subarray(0, length)
    const b = other.subarray(0, length)
    if ((await readAt(first, a, position)) !== (await readAt(second, b, position)) || !a.equals(b)) return false
  }
  return true
}
