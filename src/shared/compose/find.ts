/** Finds the Compose file of a project when the user names none. */
import { resolvePath } from '../base/clean-path.ts'
import { invalidArgument } from '../base/errors.ts'
import type { DocumentOptions } from './document.ts'
import { dirname, relative } from './files.ts'

/** In Docker Compose's order of preference. */
const NAMES = ['compose.yaml', 'compose.yml', 'docker-compose.yml', 'docker-compose.yaml']
const OVERRIDES = NAMES.map((name) => name.replace('.', '.override.'))
const LONG_FLAGS = { '-c': '--compose-file', '-f': '--file' }

export interface SearchOptions extends DocumentOptions {
  /** Where the search and the project's relative paths start. By default, paths start at the first file. */
  readonly projectDirectory?: string | undefined
  /** The files that give values to `${NAME}`, instead of the project's `.env`. */
  readonly envFiles?: readonly string[] | undefined
  /** The flag with which the user names a Compose file, for advice. Default: `-c`. */
  readonly fileFlag?: '-c' | '-f'
  /** Says whether the user knows that the override file at an absolute path is left out. It then gets no note. */
  readonly wasLeftOut?: (path: string) => boolean
}

/**
 * Returns the files of `COMPOSE_FILE`, or else the nearest file with a usual name, in the working directory or above
 * it. Unlike Docker Compose, it leaves out `compose.override.yaml`, which usually has the settings for development.
 *
 * @throws invalid-argument `compose-file` with the fact `isAbsent` if there is none
 */
export function findComposeFiles(options: SearchOptions): {
  readonly files: readonly string[]
  readonly notes: readonly string[]
  /** The file that Docker Compose would add. */
  readonly override?: string | undefined
} {
  const { directory, environment, projectDirectory = '.', fileFlag = '-c', wasLeftOut } = options
  const listed = environment['COMPOSE_FILE']?.split(environment['COMPOSE_PATH_SEPARATOR'] || ':').filter(Boolean) ?? []
  if (listed.length > 0) return { files: listed, notes: [`using ${listed.join(' and ')}, as COMPOSE_FILE says`] }
  const start = resolvePath(directory.workingDir, projectDirectory)
  for (let at = start; ; at = dirname(at)) {
    const existing = (names: readonly string[]): readonly string[] =>
      names
        .map((name) => resolvePath(at, name))
        .filter((path) => directory.read(path) !== undefined)
        .map((path) => relative(directory.workingDir, path).replace(/^\.\//, ''))
    const [file, ...others] = existing(NAMES)
    if (file !== undefined) {
      const choice = others.length > 0 || at !== start ? [`using ${file}`] : []
      const unmentioned = OVERRIDES.filter((name) => wasLeftOut?.(resolvePath(at, name)) !== true)
      const leftOut = existing(unmentioned).map(
        (name) =>
          `${name} is left out, because it is usually for development; to use it, add ${fileFlag} ${file} ${fileFlag} ${name}`,
      )
      return { files: [file], notes: [...choice, ...leftOut], override: existing(OVERRIDES)[0] }
    }
    if (at === '/')
      throw invalidArgument(
        'compose-file',
        `Specify a Compose file (with ${LONG_FLAGS[fileFlag]}): there is no compose.yaml in ${start} or above it`,
        { facts: { isAbsent: true } },
      )
  }
}

/** Returns the absolute paths of the project's directory, and of the files that give values to `${NAME}`. */
export function locateProject(
  [firstFile = '-']: readonly string[],
  { directory, projectDirectory, envFiles }: SearchOptions,
): { readonly workingDir: string; readonly envFiles: readonly string[] } {
  const toAbsolute = (path: string): string => resolvePath(directory.workingDir, path)
  const ofFirstFile = firstFile === '-' ? directory.workingDir : dirname(toAbsolute(firstFile))
  const workingDir = toAbsolute(projectDirectory ?? ofFirstFile)
  if (envFiles !== undefined) return { workingDir, envFiles: envFiles.map(toAbsolute) }
  const dotEnv = resolvePath(workingDir, '.env')
  return { workingDir, envFiles: directory.read(dotEnv) === undefined ? [] : [dotEnv] }
}
