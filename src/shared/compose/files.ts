/** The files that a Compose file may refer to, and their paths. Paths have the form of Linux. */
import { resolvePath } from '../base/clean-path.ts'
import { invalidArgument } from '../base/errors.ts'
import { decodeText } from '../base/text.ts'
import { errorAt } from './errors.ts'

/** The client reads them from its disk. A browser gets them from its user. */
export interface ComposeDirectory {
  /** Absolute path at which relative paths start. */
  readonly workingDir: string
  /** The directory that `~` stands for. */
  readonly home: string
  /** Returns the content of the file at an absolute path; undefined if there is none. */
  read(path: string): Uint8Array | undefined
  /**
   * Describes the entry at an absolute path; undefined if there is none. Missing if the caller has no directories, like
   * a browser.
   */
  readonly inspect?: (path: string) => DirectoryEntry | undefined
}

export type DirectoryEntry =
  /** `start` has the first bytes, at least 16 if the file has as many. */
  | { readonly kind: 'file'; readonly start: Uint8Array }
  | {
      readonly kind: 'directory'
      readonly names: readonly string[]
      /** Names that are known to be regular files. A search need not inspect those that it does not want. */
      readonly files?: ReadonlySet<string>
      readonly isLink?: boolean
    }
  /** A socket, a pipe, a device, or something that the user may not read. */
  | { readonly kind: 'other'; readonly isDirectory?: boolean }

/** Returns the absolute path for a path of a Compose file, which may be relative or start with `~`. */
export function resolveFilePath(
  { workingDir, home }: Pick<ComposeDirectory, 'workingDir' | 'home'>,
  path: string,
): string {
  return resolvePath(workingDir, startsInHome(path) ? `${home}/${path.slice(1)}` : path)
}

/**
 * Returns the cause if an absolute path is missing only because it is written as on Windows. An optional file would be
 * skipped, and a directory would become an empty volume.
 */
export function findBackslashProblem(path: string, exists: (path: string) => boolean): string | undefined {
  const isMisspelled = path.includes('\\') && !exists(path) && exists(resolvePath('/', path.replaceAll('\\', '/')))
  return isMisspelled ? 'a backslash separates directories only on Windows; write / instead' : undefined
}

export const startsInHome = (path: string): boolean => path.startsWith('~')

/**
 * @param place the key that names the file, for the error
 * @throws invalid-argument `compose-file` if the file does not exist
 */
export function readBytes(directory: ComposeDirectory, path: string, place?: string): Uint8Array {
  const content = directory.read(resolveFilePath(directory, path))
  if (content !== undefined) return content
  const problem = `open ${path}: no such file or directory`
  throw place === undefined ? invalidArgument('compose-file', problem) : errorAt(place, `${place}: ${problem}`)
}

/** @throws invalid-argument `compose-file` */
export function readText(directory: ComposeDirectory, path: string, place?: string): string {
  return decodeText(readBytes(directory, path, place))
}

export const isAbsolute = (path: string): boolean => path.startsWith('/')

/** Returns the directory of an absolute path. */
export const dirname = (path: string): string => resolvePath(path, '..')

export const basename = (path: string): string => path.slice(path.lastIndexOf('/') + 1)

/** Returns the way from one absolute path to another. It is `.`, or starts with `./` or `..`. */
export function relative(from: string, to: string): string {
  const start = from.split('/').filter(Boolean)
  const end = to.split('/').filter(Boolean)
  const firstOther = start.findIndex((name, index) => name !== end[index])
  const common = firstOther < 0 ? start.length : firstOther
  return [...(firstOther < 0 ? ['.'] : start.slice(common).map(() => '..')), ...end.slice(common)].join('/')
}

/** Returns whether a build context is the address of a repository or an archive. */
export const isRemote = (context: string): boolean => /^([a-z][a-z\d+-]*:\/\/|git@|github\.com\/)/.test(context)
