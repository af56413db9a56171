/**
 * Keeps the content of a volume's `SEED_DIRECTORY` from the visitors of a web server that publishes the volume.
 *
 * Only root can read the entries. Their names are random too, because many servers run as root, and many entrypoints
 * run `chown -R`. Everyone may list the directory itself: programs that walk through their files would otherwise fail.
 */
import { randomUUID } from 'node:crypto'
import { closeSync, fstatSync, lstatSync, renameSync } from 'node:fs'
import { SEED_DIRECTORY } from '../../shared/api-types/seeds.ts'
import { ON_PATH, openDirectoryAt, openEntry, readEntries, removeEntry, sealTree, within } from '../tree/index.ts'

/** A new record has this name until `protectSeedDirectory` is called. */
const FIXED_NAME = 'files.json'
const RANDOM_NAME = /^files-[\da-f-]{36}\.json$/
/** A task can create any number of entries. A record beyond this number counts as missing. */
const MAX_ENTRIES = 10_000

async function listNames(directory: number): Promise<readonly string[]> {
  const names: string[] = []
  for await (const name of readEntries(directory)) if (names.push(name) === MAX_ENTRIES) break
  return names.sort()
}

/**
 * Returns the name of the record, which need not exist. If there are two, the one with the fixed name is newer.
 *
 * @param directory the open `SEED_DIRECTORY`
 */
export async function findRecordName(directory: number): Promise<string> {
  const names = await listNames(directory)
  return names.includes(FIXED_NAME) ? FIXED_NAME : (names.find((name) => RANDOM_NAME.test(name)) ?? FIXED_NAME)
}

/** Call this before a task starts. @throws the system's error */
export async function protectSeedDirectory(volume: number): Promise<void> {
  using opened = new DisposableStack()
  const directory = openDirectoryAt(volume, SEED_DIRECTORY)
  if (directory === undefined) return
  const names = await listNames(opened.adopt(directory, closeSync))
  for (const name of names) {
    using entry = new DisposableStack()
    const fd = openEntry(directory, name)
    if (fd === undefined) continue
    const stats = fstatSync(entry.adopt(fd, closeSync))
    if (!stats.isSymbolicLink()) giveToRoot(fd, stats.isDirectory() ? 0o700 : 0o600)
  }
  giveToRoot(directory, 0o755)
  if (!names.includes(FIXED_NAME)) return
  for (const outdated of names.filter((name) => RANDOM_NAME.test(name))) await removeEntry(directory, outdated)
  renameSync(within(directory, FIXED_NAME), within(directory, `files-${randomUUID()}.json`))
}

/**
 * Removes the record from a copy of another stack's volume. That stack's tasks may have changed the project's files,
 * and only a volume without a record gets all of them again.
 *
 * @param copy a local directory that no task has mounted yet
 * @throws the system's error
 */
export async function removeSeedDirectory(copy: string): Promise<void> {
  using volume = sealTree(copy, 'write')
  // A file of this name is no record, but belongs to `finishCopy`.
  const found = lstatSync(within(volume.fd, SEED_DIRECTORY), { throwIfNoEntry: false })
  if (found?.isDirectory() === true) await removeEntry(volume.fd, SEED_DIRECTORY)
}

/** A needless call would count as a change of the volume, and cause a restore point. */
function giveToRoot(fd: number, mode: number): void {
  const stats = fstatSync(fd)
  if (stats.uid !== 0 || stats.gid !== 0) ON_PATH.chown(fd, 0, 0)
  if ((stats.mode & 0o7777) !== mode) ON_PATH.chmod(fd, mode)
}
