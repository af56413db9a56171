/** Reads files of the build host as entries of a package. */
import { globSync, readFileSync, statSync } from 'node:fs'
import { join, posix } from 'node:path'
import type { FileEntry } from './deb.ts'

/** Reads the wanted files that match the patterns. Wildcards skip hidden files, such as .DS_Store and .env. */
export function readFiles(
  directory: string,
  patterns: readonly string[],
  isWanted: (path: string) => boolean = () => true,
): readonly FileEntry[] {
  return globSync(patterns, { cwd: directory })
    .filter((path) => isWanted(path) && statSync(join(directory, path)).isFile())
    .map((path) => ({ path, content: readFileSync(join(directory, path)) }))
}

export const placeIn = (directory: string, files: readonly FileEntry[]): readonly FileEntry[] =>
  files.map((file) => ({ ...file, path: posix.join(directory, file.path) }))

export const toExecutable = (file: FileEntry): FileEntry => ({ ...file, isExecutable: true })
