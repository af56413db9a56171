/** Opens the files of one log together, so that a rotation in between neither hides nor duplicates lines. */
import { open, readdir, type FileHandle } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { ignoreErrno, systemErrorCode } from '../../shared/base/errors.ts'
import { COMPRESSED } from './rotate.ts'

export interface LogFile {
  readonly handle: FileHandle
  readonly inode: number
  readonly compressed: boolean
}

/**
 * Opens the log's files and returns them oldest first. They are opened from the newest to the oldest: a rotation in
 * between moves files to a name that is opened later. A file that was already opened is recognised by its inode.
 */
export async function openLogFiles(path: string, maxFiles: number): Promise<readonly LogFile[]> {
  const files: LogFile[] = []
  try {
    for (let index = 0; index < maxFiles; index += 1) {
      const name = index === 0 ? path : `${path}.${index}`
      const file =
        (await openLogFile(name, false)) ?? (index === 0 ? undefined : await openLogFile(`${name}${COMPRESSED}`, true))
      // After a gap in the numbers, only leftovers of an earlier, larger max-file follow.
      if (!file && index > 1) break
      if (!file) continue
      if (files.some((each) => each.inode === file.inode)) await file.handle.close()
      else files.push(file)
    }
  } catch (error) {
    await closeAll(files)
    throw error
  }
  return files.reverse()
}

export async function openLogFile(name: string, compressed: boolean): Promise<LogFile | undefined> {
  let handle: FileHandle
  try {
    handle = await open(name, 'r')
  } catch (error) {
    if (systemErrorCode(error) === 'ENOENT') return undefined
    throw error
  }
  return { handle, inode: (await handle.stat()).ino, compressed }
}

/** Returns the paths of a log's complete files, or none if its directory cannot be read. */
export async function listLogFiles(path: string): Promise<readonly string[]> {
  const names = (await readdir(dirname(path)).catch(ignoreErrno('ENOENT'))) ?? []
  return names
    .filter((name) => name.replace(/\.\d+(\.gz)?$/, '') === basename(path))
    .map((name) => join(dirname(path), name))
}

export async function closeAll(files: Iterable<LogFile>): Promise<void> {
  for (const { handle } of files) await handle.close()
}
