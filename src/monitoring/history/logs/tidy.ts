/** Compresses the new files of the archive, and deletes those beyond its limits. Runs in `process.ts`. */
import { statSync } from 'node:fs'
import { open, rename, rm, rmdir, utimes } from 'node:fs/promises'
import { join } from 'node:path'
import { bestEffort } from '../../../shared/base/best-effort.ts'
import type { Clock, DateRange } from '../../../shared/base/clock.ts'
import { isImpossibleDate, readDate } from '../../../shared/base/dates.ts'
import { ignoreErrno } from '../../../shared/base/errors.ts'
import { compressFile } from './blocks.ts'
import type { ArchiveLimits } from './contract.ts'
import { formatSegmentName, listNames, listServices, measureRoom, parseSegmentName, type LogSegment } from './layout.ts'
import { MIN_FILE_BYTES, planDeletions, type KeptFile } from './retention.ts'

/** With `max-file=1`, conmon writes to an archived file until it has opened the next one. */
const SETTLE_MS = 2_000
/** If containers write faster than this process compresses, it must still get to deleting. */
const MAX_COMPRESS_MS = 20_000
/** A smaller file takes one block of the disk anyway. */
const MIN_COMPRESS_BYTES = 4_096

interface FoundFile extends KeptFile {
  readonly directory: string
  readonly path: string
  /** Undefined for the rest of an interrupted compression. */
  readonly segment: LogSegment | undefined
}

/** Returns the number of files that are left to compress. It can be killed at any moment. */
export async function tidy(archive: string, limits: ArchiveLimits, clock: Clock): Promise<number> {
  const { date = readDate(clock) } = limits
  if (limits.yieldBytes !== undefined) {
    await deleteFiles(archive, limits, date)
    return 0
  }
  const untilMs = clock.monotonicMs() + MAX_COMPRESS_MS
  let postponed = 0
  // Deleting comes first only on a full disk, because a file that is not compressed yet counts with its whole size.
  if ((await measureRoom(archive)) < 0) await deleteFiles(archive, limits, date)
  for (const file of await listFiles(archive)) {
    const { segment, bytes, lastMs, path } = file
    if (segment === undefined) await rm(path, { force: true, recursive: true })
    else if (segment.encoding === '.zst' || bytes < MIN_COMPRESS_BYTES) continue
    else if (Math.abs(clock.wallMs() - lastMs) < SETTLE_MS || clock.monotonicMs() > untilMs) postponed += 1
    else await compress(file, segment)
  }
  await deleteFiles(archive, limits, date)
  return postponed
}

async function listFiles(archive: string): Promise<readonly FoundFile[]> {
  const files: FoundFile[] = []
  for (const { name: service, directory } of await listServices(archive)) {
    // The rest of a compression comes first, so that it is gone when that compression is repeated.
    for (const name of (await listNames(directory)).toSorted().reverse()) {
      const path = join(directory, name)
      const { size: bytes, mtimeMs: lastMs } = statSync(path)
      files.push({ service, directory, path, bytes, lastMs, segment: parseSegmentName(name) })
    }
  }
  return files
}

/** A file that cannot be compressed stays as it is, until the limits delete it. */
async function compress({ directory, path, lastMs }: FoundFile, segment: LogSegment): Promise<void> {
  const target = join(directory, formatSegmentName({ ...segment, encoding: '.zst' }))
  const part = `${target}.part`
  // eslint-disable-next-line essaim/no-discarded-errors -- the original file stays
  try {
    await using source = await open(path)
    await using output = await open(part, 'w', 0o600)
    for (const frame of compressFile(source.fd, segment.encoding)) await output.appendFile(frame)
    await utimes(part, lastMs / 1_000, lastMs / 1_000)
    await output.sync()
  } catch {
    return rm(part, { force: true })
  }
  await rename(part, target)
  await rm(path)
}

/** The retention of a file from a wrong clock begins now. */
async function correctDate(file: FoundFile, date: DateRange): Promise<FoundFile> {
  if (!isImpossibleDate(file.lastMs, date)) return file
  const now = new Date(date.latestMs)
  await bestEffort('correct the date of a log', () => utimes(file.path, now, now))
  return { ...file, lastMs: date.latestMs }
}

async function deleteFiles(
  archive: string,
  { maxBytes, maxAgeMs, yieldBytes = 0 }: ArchiveLimits,
  date: DateRange,
): Promise<void> {
  const files = await Promise.all((await listFiles(archive)).map((file) => correctDate(file, date)))
  const usedBytes = files.reduce((sum, { bytes }) => sum + Math.max(bytes, MIN_FILE_BYTES), 0)
  const limits = {
    maxBytes: Math.min(maxBytes, usedBytes - yieldBytes, usedBytes + (await measureRoom(archive))),
    oldestMs: date.earliestMs - maxAgeMs,
  }
  const deleted = planDeletions(files, limits)
  for (const { path } of deleted) await rm(path, { force: true, recursive: true })
  // This fails for a directory that still has files. Another empty one may be about to get its first.
  for (const directory of new Set(deleted.map((file) => file.directory)))
    await bestEffort('remove a directory of logs', () => rmdir(directory).catch(ignoreErrno('ENOTEMPTY', 'ENOENT')))
}
