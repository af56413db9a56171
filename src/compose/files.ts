/** The files that a Compose file may refer to, and their paths. Paths have the form of Linux. */
import { invalidArgument } from '../base/errors.ts'

/** The client reads them from its disk. A browser gets them from its user. */
export interface ComposeFolder {
  /** Absolute path at which relative paths start. */
  readonly workingDir: string
  /** What `~` stands for. */
  readonly home: string
  /** Returns the content of the file at an absolute path; undefined if there is none. */
  read(path: string): Uint8Array | undefined
}

/**
 * @param place the key that names the file, for the error
 * @throws invalid-argument `compose-file` if the file does not exist
 */
export function readBytes(folder: ComposeFolder, path: string, place?: string): Uint8Array {
  const content = folder.read(resolve(folder.workingDir, path))
  if (content !== undefined) return content
  const problem = `open ${path}: no such file or directory`
  throw invalidArgument('compose-file', place === undefined ? problem : `${place}: ${problem}`)
}

export function readText(folder: ComposeFolder, path: string): string {
  return new TextDecoder().decode(readBytes(folder, path))
}

export const isAbsolute = (path: string): boolean => path.startsWith('/')

/** Returns an absolute path without `.` and `..`. `base` must be absolute. */
export function resolve(base: string, path: string): string {
  const names: string[] = []
  for (const name of (isAbsolute(path) ? path : `${base}/${path}`).split('/')) {
    if (name === '..') names.pop()
    else if (name !== '' && name !== '.') names.push(name)
  }
  return `/${names.join('/')}`
}

/** Returns the folder of an absolute path. */
export const dirname = (path: string): string => resolve(path, '..')
