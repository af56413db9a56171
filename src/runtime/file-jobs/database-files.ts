/** Looks for the files of a database, as a container sees them. */
import { closeSync } from 'node:fs'
import { posix } from 'node:path'
import { readTextInRoot, sharedPathOf } from '../tree/index.ts'
import { openRoot, type FilesView } from './views.ts'
import { findFoldersWith } from './marked-folders.ts'

const MAX_VERSION_BYTES = 16

export interface DatabaseFiles {
  /** The folder in the container. */
  readonly path: string
  /** The major version of PostgreSQL's files; '' for other databases. */
  readonly version: string
}

/** Returns the view's folder if it has one of the files, and otherwise such subfolders. */
export async function findDatabaseFiles(request: {
  readonly view: FilesView
  readonly files: readonly string[]
}): Promise<readonly DatabaseFiles[]> {
  const { view, files } = request
  using opened = new DisposableStack()
  const root = sharedPathOf(opened.adopt(openRoot(view), closeSync))
  const folders = await findFoldersWith({ root, subpath: `.${view.path}`, files })
  return folders.map((folder) => ({
    path: posix.resolve(posix.join(view.base, view.path, folder)),
    version: readPostgresVersion(root, posix.join(view.path, folder)),
  }))
}

/** Returns a version such as `15` or `9.6`; '' if the folder has no such database. */
export function readPostgresVersion(root: string, folder: string): string {
  const text = readTextInRoot(root, posix.join('/', folder, 'PG_VERSION'), MAX_VERSION_BYTES).trim()
  return /^\d+(\.\d)?$/.test(text) ? text : ''
}
