/**
 * Keeps synchronous writes away from a hung disk, where one would block the main thread (docs/design/conditions.md).
 */
import { chown } from 'node:fs/promises'
import { bestEffort } from './best-effort.ts'

const UNCHANGED = -1
/** Callers share the write to a directory, so that a hung disk blocks only one thread of the pool for it. */
const pendingWrites = new Map<string, Promise<void>>()

/**
 * Resolves when the file system of a directory has accepted or refused a small write. Await it before work that writes
 * synchronously. The write changes only the directory's ctime, and is not synced. Never rejects, but hangs with the
 * disk.
 */
export function untilDiskResponds(directory: string): Promise<void> {
  const pending = pendingWrites.get(directory)
  if (pending !== undefined) return pending
  const write = bestEffort('touch a directory', () => chown(directory, UNCHANGED, UNCHANGED))
  const done = write.finally(() => pendingWrites.delete(directory))
  pendingWrites.set(directory, done)
  return done
}
