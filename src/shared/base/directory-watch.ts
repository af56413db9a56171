/**
 * Watches a directory for changes. Falls back to polling when no inotify instance is left: the kernel counts instances
 * per user, and any container that runs as the host's root can use them all.
 */
import { unwatchFile, watch, watchFile, type Stats } from 'node:fs'
import { systemErrorCode } from './errors.ts'

/** Error codes for "no inotify instance left" and "no inotify watch left". */
const USED_UP = ['EMFILE', 'ENOSPC']
const POLL_MS = 500

/**
 * Calls `onChange` at each change in a directory. The name is null when it is not known what changed. `rename` means
 * that a file was added or removed.
 *
 * @param polled file or directory that is checked twice a second when inotify is not available
 * @returns a function that stops watching
 * @throws the system's error, such as ENOENT
 */
export function watchDirectory(
  directory: string,
  onChange: (kind: 'change' | 'rename', name: string | null) => void,
  polled = directory,
): () => void {
  try {
    const watcher = watch(directory, (kind, name) => onChange(kind === 'change' ? 'change' : 'rename', name))
    watcher.on('error', () => onChange('rename', null))
    return () => watcher.close()
  } catch (error) {
    if (!USED_UP.includes(systemErrorCode(error) ?? '')) throw error
  }
  const compare = (now: Stats, before: Stats): void => {
    // Node also calls this for a file that does not exist yet.
    if (now.ino !== before.ino || now.mtimeMs !== before.mtimeMs || now.size !== before.size) onChange('rename', null)
  }
  watchFile(polled, { interval: POLL_MS }, compare)
  return () => unwatchFile(polled, compare)
}
