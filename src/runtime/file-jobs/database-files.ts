/** Looks for the files of a database, as a container sees them. */
import { closeSync } from 'node:fs'
import { posix } from 'node:path'
import { readTextInRoot, sharedPathOf } from '../tree/index.ts'
import { openRoot, type FilesView } from './views.ts'
import { findDirectoriesWith } from './marked-directories.ts'

const MAX_VERSION_BYTES = 16

export interface DatabaseFiles {
  /** The directory in the container. */
  readonly path: string
  /** The major version of PostgreSQL's files; '' for other databases. */
  readonly version: string
}

/** Returns the view's directory if it has one of the files, and otherwise such subdirectories. */
export async function findDatabaseFiles(request: {
  readonly view: FilesView
  readonly files: readonly string[]
}): Promise<readonly DatabaseFiles[]> {
  const { view, files } = request
  using opened = new DisposableStack()
  const root = sharedPathOf(opened.adopt(openRoot(view), closeSync))
  const directories = await findDirectoriesWith({ root, subpath: `.${view.path}`, files })
  return directories.map((directory) => ({
    path: posix.resolve(posix.join(view.base, view.path, directory)),
    version: readPostgresVersion(root, posix.join(view.path, directory)),
  }))
}

/** Returns a version such as `15` or `9.6`; '' if the directory has no such database. */
export function readPostgresVersion(root: string, directory: string): string {
  const text = readTextInRoot(root, posix.join('/', directory, 'PG_VERSION'), MAX_VERSION_BYTES).trim()
  return /^\d+(\.\d)?$/.test(text) ? text : ''
}
