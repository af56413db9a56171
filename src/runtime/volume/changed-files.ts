/**
 * Finds the files that have changed since an earlier pass of a copy.
 *
 * rsync skips files whose size and modification time are equal, but a program can change a file and keep both. No program
 * can set the change time (ctime). So before each pass, the source lists the files with a later change time than the start
 * of the pass before, and the receiver makes its copies of them look different.
 */
import { closeSync, fstatSync, openSync, utimesSync } from 'node:fs'
import { truncate } from 'node:fs/promises'
import { uptime } from 'node:os'
import type { Clock } from '../../shared/base/clock.ts'
import { unlessErrno } from '../../shared/base/errors.ts'
import { syncFilesystem } from '../layers/linux/syscalls.ts'
import {
  entriesBelow,
  OPEN_FOLDER,
  OPEN_PATH,
  openInRoot,
  openSealed,
  RESOLVE_BENEATH,
  RESOLVE_NO_SYMLINKS,
  walk,
} from '../tree/index.ts'

/** The start of a pass, by the source's clock. */
export interface PassMark {
  readonly wallMs: number
  /** The time of the boot by the same clock. It changes when the clock is set. */
  readonly bootMs: number
}

/** Covers the coarse clock of file times, and writes that had begun before the mark. */
const MARGIN_MS = 2_000
/** The modification time of an outdated copy, in seconds. Unlike 0, no real file is likely to have it. */
const OUTDATED_TIME = 86_400.123
const BLOCK_BYTES = 512
/** Keeps a sum of times exact. */
const FINGERPRINTS = 2 ** 52

function readClock(clock: Clock): PassMark {
  const wallMs = clock.wallMs()
  return { wallMs, bootMs: wallMs - uptime() * 1_000 }
}

/** Call this before the pass reads any file. */
export async function markPass(folder: string, clock: Clock): Promise<PassMark> {
  const mark = readClock(clock)
  // A write to a mapped page sets the file's times only if the page was clean.
  await syncFilesystem(folder)
  return mark
}

/**
 * Yields the paths of the regular files that may have changed since the mark, as byte strings. Yields all of them without
 * a mark, and after the clock was set.
 */
export async function* changedFiles(folder: string, mark: PassMark | undefined, clock: Clock): AsyncGenerator<string> {
  const isUsable = mark !== undefined && Math.abs(readClock(clock).bootMs - mark.bootMs) < MARGIN_MS / 2
  const sinceMs = isUsable ? mark.wallMs - MARGIN_MS : -Infinity
  const root = openSealed(folder, 'read')
  try {
    // Renaming a folder gives all files below it other paths, but sets only the times of the folder and its parent.
    const changedFolders = new Set(fstatSync(root).ctimeMs >= sinceMs ? [''] : [])
    let renamed: string | undefined
    for await (const { path, stats } of entriesBelow(root)) {
      if (renamed !== undefined && !path.startsWith(renamed)) renamed = undefined
      const hasChanged = stats.ctimeMs >= sinceMs
      if (stats.isFile() && (hasChanged || renamed !== undefined)) yield path
      if (!stats.isDirectory() || !hasChanged || renamed !== undefined) continue
      if (changedFolders.has(path.slice(0, path.lastIndexOf('/') + 1))) renamed = `${path}/`
      else changedFolders.add(`${path}/`)
    }
  } finally {
    closeSync(root)
  }
}

/** Makes rsync compare the content of these files. The paths may be hostile. Those that are no files are skipped. */
export function markOutdated(folder: string, paths: AsyncIterable<string>): Promise<void> {
  return changeFiles(folder, paths, (file) => utimesSync(file, OUTDATED_TIME, OUTDATED_TIME))
}

/**
 * As `markOutdated`, for a copy within the node. rsync reuses no blocks there, but keeps the old file until the new one is
 * complete. A volume with one large file would need its space twice.
 */
export function truncateOutdated(folder: string, paths: AsyncIterable<string>): Promise<void> {
  return changeFiles(folder, paths, (file) => truncate(file))
}

async function changeFiles(
  folder: string,
  paths: AsyncIterable<string>,
  change: (file: string) => Promise<void> | void,
) {
  const root = openSync(folder, OPEN_FOLDER)
  try {
    for await (const path of paths) {
      const fd = openExisting(root, path)
      if (fd === undefined) continue
      try {
        if (fstatSync(fd).isFile()) await change(`/proc/self/fd/${fd}`)
      } finally {
        closeSync(fd)
      }
    }
  } finally {
    closeSync(root)
  }
}

function openExisting(root: number, path: string): number | undefined {
  return unlessErrno(['ENOENT', 'ENOTDIR', 'ELOOP', 'EXDEV'], () =>
    openInRoot(root, Buffer.from(path, 'latin1'), OPEN_PATH, RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS),
  )
}

export interface FolderSurvey {
  /** The disk space that a copy of the folder needs. Holes and further hard links need none. */
  readonly bytes: number
  /** The sum of the files' change times. It differs after a write, also if the clock was set back. */
  readonly fingerprint: number
}

export async function surveyFolder(folder: string, signal?: AbortSignal): Promise<FolderSurvey> {
  let bytes = 0
  let fingerprint = 0
  await walk(folder, (_path, stats) => {
    signal?.throwIfAborted()
    bytes += (stats.blocks * BLOCK_BYTES) / (stats.isFile() ? Math.max(1, stats.nlink) : 1)
    fingerprint = (fingerprint + Math.round(stats.ctimeMs)) % FINGERPRINTS
  })
  return { bytes: Math.ceil(bytes), fingerprint }
}

/** Returns `FolderSurvey.bytes`. */
export async function usedSpace(folder: string, signal?: AbortSignal): Promise<number> {
  return (await surveyFolder(folder, signal)).bytes
}
