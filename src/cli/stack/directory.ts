/** Gives `src/shared/compose` the files of this machine. */
import { closeSync, lstatSync, openSync, readdirSync, readSync, statSync } from 'node:fs'
import { homedir } from 'node:os'
import { hasCode, invalidArgument, messageOf, systemErrorCode, unlessErrno } from '../../shared/base/errors.ts'
import type { ComposeDirectory, DirectoryEntry } from '../../shared/compose/files.ts'
import { readSmallFile } from '../text-files.ts'

/** Returns the process's current directory. */
export function currentDirectory(): ComposeDirectory {
  return {
    workingDir: toComposePath(process.cwd()),
    home: toComposePath(homedir()),
    read: (path) => read(toLocalPath(path)),
    inspect: (path) => inspect(toLocalPath(path)),
  }
}

/** `src/shared/compose` knows only the paths of Linux. So `C:\a` is `/C:/a` there, and `\\host\a` is `/UNC:/host/a`. */
export function toComposePath(path: string, platform = process.platform): string {
  if (platform !== 'win32') return path
  return path
    .replaceAll('\\', '/')
    .replace(/^\/\//, '/UNC:/')
    .replace(/^[a-z]:/i, '/$&')
}

/**
 * A Compose file may name a drive too, which `src/shared/compose` appends to the project's directory. The last drive
 * counts.
 */
export function toLocalPath(path: string, platform = process.platform): string {
  if (platform !== 'win32') return path
  return path
    .replaceAll('\\', '/')
    .replace(/^.*\/([a-z]:|UNC:)(\/|$)/i, '$1/')
    .replace(/^UNC:/, '/')
}

function read(path: string): Uint8Array | undefined {
  try {
    return readSmallFile(path)
  } catch (error) {
    if (hasCode(error, 'file-too-large')) throw invalidArgument('compose-file', messageOf(error))
    // Python's virtual environments are often a directory named `.env`.
    const code = systemErrorCode(error)
    if (code === 'ENOENT' || (code === 'EISDIR' && path.endsWith('/.env'))) return undefined
    throw invalidArgument('compose-file', `open ${path}: ${code === 'EISDIR' ? 'is a directory' : messageOf(error)}`)
  }
}

function inspect(path: string): DirectoryEntry | undefined {
  try {
    const status = statSync(path)
    if (status.isDirectory()) return inspectDirectory(path)
    return status.isFile() ? { kind: 'file', start: readStart(path) } : { kind: 'other' }
  } catch (error) {
    if (systemErrorCode(error) === 'ENOENT') return undefined
    if (systemErrorCode(error) === 'EACCES' || systemErrorCode(error) === 'ELOOP') return { kind: 'other' }
    throw invalidArgument('compose-file', `open ${path}: ${messageOf(error)}`)
  }
}

function inspectDirectory(path: string): DirectoryEntry {
  const entries = unlessErrno(['EACCES'], () => readdirSync(path, { withFileTypes: true }))
  // A database in a container leaves a directory that its user cannot list. It is not empty.
  if (entries === undefined) return { kind: 'other', isDirectory: true }
  const files = new Set(entries.filter((entry) => entry.isFile()).map(({ name }) => name))
  return { kind: 'directory', names: entries.map(({ name }) => name), files, isLink: lstatSync(path).isSymbolicLink() }
}

function readStart(path: string): Uint8Array {
  const file = openSync(path, 'r')
  const start = new Uint8Array(16)
  try {
    return start.subarray(0, readSync(file, start))
  } finally {
    closeSync(file)
  }
}
