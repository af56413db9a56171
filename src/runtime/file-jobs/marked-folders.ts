/** Finds folders by the files in them. */
import { closeSync, openSync } from 'node:fs'
import { join } from 'node:path'
import { OPEN_FOLDER, openFolderAt, readEntries, statInRoot, toBytes, toText } from '../tree/index.ts'

/** Further entries of a folder are not looked at. A folder of uploads may have millions. */
const MAX_ENTRIES = 32

interface MarkedFoldersRequest {
  readonly root: string
  readonly subpath: string
  readonly files: readonly string[]
}

/** Returns `['.']` if the folder has one of the files, and otherwise those of its subfolders that have one. */
export async function findFoldersWith({ root, subpath, files }: MarkedFoldersRequest): Promise<readonly string[]> {
  using opened = new DisposableStack()
  try {
    const rootFd = opened.adopt(openSync(root, OPEN_FOLDER), closeSync)
    const isMarked = (name: string): boolean => files.some((file) => statInRoot(rootFd, join(subpath, name, file)))
    if (isMarked('.')) return ['.']
    const folder = openFolderAt(rootFd, toBytes(subpath))
    if (folder === undefined) return []
    const names: string[] = []
    for await (const name of readEntries(opened.adopt(folder, closeSync)))
      if (names.push(toText(name)) >= MAX_ENTRIES) break
    return names.filter(isMarked)
  } catch {
    // A mount may be a file or a socket, or a share that root cannot read.
    return []
  }
}
