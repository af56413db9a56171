/** Finds directories by the files in them. */
import { closeSync, openSync } from 'node:fs'
import { join } from 'node:path'
import { systemErrorCode } from '../../shared/base/errors.ts'
import { OPEN_DIRECTORY, openDirectoryAt, readEntries, statInRoot, toBytes, toText } from '../tree/index.ts'

/** Further entries of a directory are not looked at. A directory of uploads may have millions. */
const MAX_ENTRIES = 32
const MAX_DEPTH = 2

interface MarkedDirectoriesRequest {
  readonly root: string
  readonly subpath: string
  readonly files: readonly string[]
}

/**
 * Returns `['.']` if the directory has one of the files, and otherwise such subdirectories, as deep as Debian's
 * `15/main`.
 */
export async function findDirectoriesWith({
  root,
  subpath,
  files,
}: MarkedDirectoriesRequest): Promise<readonly string[]> {
  using opened = new DisposableStack()
  try {
    const rootFd = opened.adopt(openSync(root, OPEN_DIRECTORY), closeSync)
    const isMarked = (name: string): boolean => files.some((file) => statInRoot(rootFd, join(subpath, name, file)))
    const search = async (path: string, depth: number): Promise<readonly string[]> => {
      if (isMarked(path)) return [path]
      const found: string[] = []
      if (depth < MAX_DEPTH)
        for (const name of await listNames(rootFd, join(subpath, path)))
          found.push(...(await search(join(path, name), depth + 1)))
      return found
    }
    return await search('.', 0)
  } catch (error) {
    // A mount may be a file or a socket, or a share that root cannot read.
    if (
      !['ENOENT', 'ENOTDIR', 'ENAMETOOLONG', 'ELOOP', 'EXDEV', 'EACCES', 'EPERM'].includes(systemErrorCode(error) ?? '')
    )
      throw error
    return []
  }
}

async function listNames(rootFd: number, path: string): Promise<readonly string[]> {
  using opened = new DisposableStack()
  const directory = openDirectoryAt(rootFd, toBytes(path))
  if (directory === undefined) return []
  const names: string[] = []
  for await (const name of readEntries(opened.adopt(directory, closeSync)))
    if (names.push(toText(name)) >= MAX_ENTRIES) break
  return names
}
