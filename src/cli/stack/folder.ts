/** Gives `src/compose` the files of this machine. */
import { closeSync, openSync, readdirSync, readFileSync, readSync, statSync } from 'node:fs'
import { invalidArgument, messageOf, systemErrorCode } from '../../base/errors.ts'
import type { ComposeFolder, FolderEntry } from '../../compose/files.ts'

/** Returns the process's current folder. */
export function currentFolder(): ComposeFolder {
  return { workingDir: process.cwd(), home: process.env['HOME'] ?? '~', read, inspect }
}

function read(path: string): Uint8Array | undefined {
  try {
    return readFileSync(path)
  } catch (error) {
    // Python's virtual environments are often a folder named `.env`.
    const code = systemErrorCode(error)
    if (code === 'ENOENT' || (code === 'EISDIR' && path.endsWith('/.env'))) return undefined
    throw invalidArgument('compose-file', `open ${path}: ${messageOf(error)}`)
  }
}

function inspect(path: string): FolderEntry | undefined {
  try {
    const status = statSync(path)
    if (status.isDirectory()) return { kind: 'folder', names: readdirSync(path) }
    return status.isFile() ? { kind: 'file', start: readStart(path) } : { kind: 'other' }
  } catch (error) {
    if (systemErrorCode(error) === 'ENOENT') return undefined
    // A database in a container leaves a folder that its user cannot list. It is not empty.
    if (systemErrorCode(error) === 'EACCES') return { kind: 'other' }
    throw invalidArgument('compose-file', `open ${path}: ${messageOf(error)}`)
  }
}

function readStart(path: string): Uint8Array {
  const [file, start] = [openSync(path, 'r'), new Uint8Array(16)]
  try {
    return start.subarray(0, readSync(file, start))
  } finally {
    closeSync(file)
  }
}
