/**
 * Finds the files that have changed since an earlier pass of a copy.
 *
 * rsync skips files whose size and modification time are equal, but a program can change a file and keep both. No
 * program can set the change time (ctime). So before each pass, the source lists the files with a later change time
 * than the start of the pass before, and the receiver makes its copies of them look different.
 */
import { closeSync, constants, fstatSync, openSync, utimesSync } from 'node:fs'
import { uptime } from 'node:os'
import type { Clock } from '../../shared/base/clock.ts'
import type { Amount } from '../../shared/base/disk-limits.ts'
import { unlessErrno } from '../../shared/base/errors.ts'
import { syncFilesystem } from '../layers/linux/syscalls.ts'
import {
  entriesBelow,
  listTree,
  OPEN_DIRECTORY,
  OPEN_PATH,
  openContent,
  openInRoot,
  PATH_MAX,
  sealTree,
  type FileFacts,
  type TreeEntry,
  RESOLVE_BENEATH,
  RESOLVE_NO_SYMLINKS,
} from '../tree/index.ts'
import { awaitWrite } from './file-io.ts'

/** The start of a pass, by the source's clock. */
export interface PassMark {
  readonly wallMs: number
  /** The time of the boot by the same clock. It changes when the clock is set. */
  readonly bootMs: number
}

/** Covers the coarse clock of file times. */
const MARGIN_MS = 2_000
/** The modification time of an outdated copy, in seconds. Unlike 0, no real file is likely to have it. */
const OUTDATED_TIME = 86_400.123
const SECTOR_BYTES = 512
/** Keeps a sum of times exact. */
const FINGERPRINTS = 2 ** 52

function readClock(clock: Clock): PassMark {
  const wallMs = clock.wallMs()
  return { wallMs, bootMs: wallMs - uptime() * 1_000 }
}

/** Call this before the pass reads any file. */
export async function markPass(directory: string, clock: Clock): Promise<PassMark> {
  const mark = readClock(clock)
  // A write to a mapped page sets the file's times only if the page was clean.
  await syncFilesystem(directory)
  return mark
}

/** Returns the earliest change time that counts as a change. Any does without a mark, and after the clock was set. */
export function toSinceMs(mark: PassMark | undefined, clock: Clock): number {
  const isUsable = mark !== undefined && Math.abs(readClock(clock).bootMs - mark.bootMs) < MARGIN_MS / 2
  return isUsable ? mark.wallMs - MARGIN_MS : -Infinity
}

/**
 * Yields the paths of the regular files that may have changed since the mark, as byte strings. Call it after the mark
 * of the next pass: it waits for the writes that are older than that mark, because no later list has their files.
 */
export async function* changedFiles(
  directory: string,
  mark: PassMark | undefined,
  clock: Clock,
): AsyncGenerator<string> {
  const sinceMs = toSinceMs(mark, clock)
  using root = sealTree(directory, 'read')
  // Renaming a directory gives all files below it other paths, but sets only the times of the directory and its parent.
  const changedDirectories = new Set(fstatSync(root.fd).ctimeMs >= sinceMs ? [''] : [])
  let renamed: string | undefined
  for await (const { path, fd, stats } of entriesBelow(root.fd)) {
    if (renamed !== undefined && !path.startsWith(renamed)) renamed = undefined
    const hasChanged = stats.ctimeMs >= sinceMs
    if (stats.isFile() && (hasChanged || renamed !== undefined)) {
      using opened = new DisposableStack()
      const content = openUnlessLeased({ fd }, opened)
      if (content !== undefined) await awaitWrite(content, stats.size)
      yield path
    }
    if (!stats.isDirectory() || !hasChanged || renamed !== undefined) continue
    if (changedDirectories.has(path.slice(0, path.lastIndexOf('/') + 1))) renamed = `${path}/`
    else changedDirectories.add(`${path}/`)
  }
}

/** Returns true if anything in the directory may have changed since the mark. It reads no content. */
export async function hasChangedSince(
  directory: string,
  mark: PassMark,
  clock: Clock,
  signal: AbortSignal,
): Promise<boolean> {
  const sinceMs = toSinceMs(mark, clock)
  using root = sealTree(directory, 'read')
  if (fstatSync(root.fd).ctimeMs >= sinceMs) return true
  for await (const entries of listTree(root.fd)) {
    signal.throwIfAborted()
    if (entries.some(({ stats }) => stats.ctimeMs >= sinceMs)) return true
  }
  return false
}

/** Makes rsync compare the content of these files. The paths may be hostile. Those that are no files are skipped. */
export async function markOutdated(directory: string, paths: AsyncIterable<string>): Promise<void> {
  const root = openSync(directory, OPEN_DIRECTORY)
  try {
    for await (const path of paths) {
      const fd = openExisting(root, path)
      if (fd === undefined) continue
      try {
        if (fstatSync(fd).isFile()) utimesSync(`/proc/self/fd/${fd}`, OUTDATED_TIME, OUTDATED_TIME)
      } finally {
        closeSync(fd)
      }
    }
  } finally {
    closeSync(root)
  }
}

/** Opens a hostile path (OPEN_PATH) without following any link. Returns undefined if it leads nowhere. */
export function openExisting(root: number, path: string): number | undefined {
  return unlessErrno(['ENOENT', 'ENOTDIR', 'ELOOP', 'EXDEV'], () =>
    openInRoot(
      root,
      Buffer.from(path, 'latin1'),
      OPEN_PATH | constants.O_NOFOLLOW,
      RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS,
    ),
  )
}

/** Returns undefined if a process holds a lease on the file. */
export const openUnlessLeased = ({ fd }: Pick<TreeEntry, 'fd'>, opened: DisposableStack): number | undefined =>
  unlessErrno(['EAGAIN'], () => opened.adopt(openContent(fd), closeSync))

export const allocatedBytes = ({ blocks }: FileFacts): number => blocks * SECTOR_BYTES

/** Returns the share of one name in the space that a file needs. */
export const neededBytes = (stats: FileFacts): number =>
  allocatedBytes(stats) / (stats.isFile() ? Math.max(1, stats.nlink) : 1)

export interface DirectorySurvey {
  /** The disk space that a copy of the directory needs. Holes and further hard links need none. */
  readonly bytes: number
  /** The sum of the files' change times. It differs after a write, even if the clock was set back. */
  readonly fingerprint: number
}

export async function surveyDirectory(directory: string, signal?: AbortSignal): Promise<DirectorySurvey> {
  let bytes = 0
  let fingerprint = 0
  using root = sealTree(directory, 'read')
  for await (const entries of listTree(root.fd)) {
    signal?.throwIfAborted()
    for (const { stats } of entries) {
      bytes += neededBytes(stats)
      fingerprint = (fingerprint + Math.round(stats.ctimeMs)) % FINGERPRINTS
    }
  }
  return { bytes: Math.ceil(bytes), fingerprint }
}

/** Returns `DirectorySurvey.bytes`. */
export async function usedSpace(directory: string, signal?: AbortSignal): Promise<number> {
  return (await surveyDirectory(directory, signal)).bytes
}

/** Files with several links are remembered up to this number. Further ones count as not freed. */
const MAX_SHARED_FILES = 500_000

/**
 * Returns the space that deleting each directory would free, after those before it. A file counts where its last link
 * is.
 *
 * @param unseen the bytes and the files that count for a directory that is too deep to enter
 */
export async function measureFreed(directories: readonly string[], unseen = 0): Promise<readonly Amount[]> {
  const linksSeen = new Map<number, number>()
  const amounts: Amount[] = []
  for (const directory of directories) {
    const freed = { bytes: 0, files: 0 }
    amounts.push(freed)
    using tree = unlessErrno(['ENOENT'], () => sealTree(directory, 'read'))
    if (tree === undefined) continue
    for await (const entries of listTree(tree.fd))
      for (const { path, stats } of entries) {
        if (stats.isDirectory() && path.length > PATH_MAX) {
          freed.bytes += unseen
          freed.files += unseen
        }
        const links = (linksSeen.get(stats.ino) ?? 0) + 1
        linksSeen.delete(stats.ino)
        if (stats.isDirectory() || links >= stats.nlink) {
          freed.bytes += allocatedBytes(stats)
          freed.files += 1
        } else if (linksSeen.size < MAX_SHARED_FILES) linksSeen.set(stats.ino, links)
      }
  }
  return amounts
}
