/**
 * Chooses the Compose files of a deployment that names none. A second file often closes a port or turns a login on, so
 * it must not be dropped. But it may also open a port for a debugger. See docs/reference/compose.md#which-file-is-read.
 */
import type { ReleaseSource } from '../api-types/releases.ts'
import { resolvePath } from '../base/clean-path.ts'
import { invalidArgument } from '../base/errors.ts'
import { toSafeText } from '../base/safe-text.ts'
import { findComposeFiles, findDefaultFiles, listComposeFileVariable, locateProject } from './find.ts'
import { NAMES, OVERRIDES, toShortPath } from './find.ts'
import type { ComposeFileChoice, DefaultFiles } from './find.ts'
import { withEnvFiles, type ComposeLoadOptions } from './load.ts'
import { isBelow } from './project-mounts.ts'
import { listNamedSources, STDIN_PATH } from './sources.ts'
import { toGeneralVariables } from './variables/expand.ts'

export interface ChoiceInput {
  /** See `StackSpecs.RunningSources`. Any deployer may have written them. */
  readonly sources: readonly ReleaseSource[] | undefined
  /** Returns the top of the repository around an absolute path. */
  readonly findTop: (path: string) => string | undefined
  /** Returns the user's command with these further arguments. */
  readonly formatCommand: (flags: readonly string[]) => string
}

export interface FileChoice {
  /** To be added to the options of `loadComposeFiles`. Empty if its own search finds the right file. */
  readonly options: Pick<ComposeLoadOptions, 'chosen' | 'projectDirectory'>
  /** The absolute paths of the files that Compose would not read by itself. The caller checks that git tracks them. */
  readonly unusual: readonly string[]
}

const NO_CHOICE: FileChoice = { options: {}, unusual: [] }

/** @throws invalid-argument `choose-files` if the user has to name the files; `compose-file` */
export function chooseComposeFiles(options: ComposeLoadOptions, input: ChoiceInput): FileChoice {
  if (listComposeFileVariable(options.environment).length > 0) return NO_CHOICE
  const found = findDefaultFiles(options)
  const ofCompose = listFilesOfCompose(options, found)
  const named = listNamedSources(input.sources ?? [])
  if (named.length === 0) {
    if (found.file !== undefined) requireOnly(found.file, ofCompose, options, input)
    return NO_CHOICE
  }

  if (named.some(({ Path }) => Path === STDIN_PATH)) throw refuse(options, 'a file from standard input')
  const start = options.projectDirectory === undefined ? found.directory : found.start
  const top = input.findTop(start)
  const projectDirectory = findProjectDirectory(options, start, named, top)
  const paths = named
    .map(({ Name }) => resolvePath(projectDirectory, Name))
    .map((path) => followRename(options, found, path))
  const leftOut = ofCompose.filter((path) => !paths.includes(path))
  if (paths.length === 1 && paths[0] === found.file && leftOut.length === 0) return NO_CHOICE

  const unusual = [...new Set(paths)].filter((path) => !isDefault(found, path, [...NAMES, ...OVERRIDES]))
  for (const path of unusual) if (top === undefined || !isBelow(path, top)) throw refuseUntracked(options, path)
  const missing = paths.find((path) => options.directory.read(path) === undefined)
  if (missing !== undefined) throw refuse(options, `${formatPaths(options, [missing])}, which is missing here`)
  return { options: { chosen: toChosen(options, paths, leftOut), projectDirectory }, unusual }
}

/**
 * Chooses the files for a command that knows no stack and changes nothing: those of `COMPOSE_FILE` in the env files.
 * Returns undefined if the usual search applies.
 *
 * @throws invalid-argument `compose-file`
 */
export function chooseWithoutStack(options: ComposeLoadOptions): ComposeFileChoice | undefined {
  if (listComposeFileVariable(options.environment).length > 0) return undefined
  const { file, override } = findDefaultFiles(options)
  const listed = listFilesOfVariable(options, file)
  if (listed.length > 0)
    return {
      files: listed.map((path) => toShortPath(options, path)),
      notes: [`using ${formatPaths(options, listed)}, as COMPOSE_FILE says`],
    }
  if (override === undefined) return undefined
  const { files, notes } = findComposeFiles(options)
  return { files, notes: [`${formatPaths(options, [override])} is left out; name the files with -f`, ...notes] }
}

export const refuseUntracked = (options: ComposeLoadOptions, path: string): Error =>
  refuse(options, `${formatPaths(options, [path])}, which git does not track here`)

function refuse(options: ComposeLoadOptions, what: string): Error {
  const advice = `Nothing was changed; name the Compose files with ${options.fileFlag ?? '-c'}`
  return invalidArgument('choose-files', `the running release uses ${what}. ${advice}`)
}

/** Returns the absolute paths of the files that Docker Compose would read. */
function listFilesOfCompose(options: ComposeLoadOptions, { file, override }: DefaultFiles): readonly string[] {
  if (file === undefined) return []
  const listed = listFilesOfVariable(options, file)
  if (listed.length > 0) return listed
  return override === undefined ? [file] : [file, override]
}

/** Returns the absolute paths in `COMPOSE_FILE`, which may also be set in the env files or for the stack. */
function listFilesOfVariable(options: ComposeLoadOptions, defaultFile: string | undefined): readonly string[] {
  const { workingDir, envFiles } = locateProject(defaultFile === undefined ? [] : [defaultFile], options)
  const outer = {
    COMPOSE_PROJECT_NAME: options.stack,
    ...options.environment,
    ...toGeneralVariables(options.stackVariables ?? {}),
  }
  const environment = withEnvFiles({ ...options, environment: outer, defaults: new Map() }, workingDir, envFiles)
  return listComposeFileVariable(environment).map((name) => resolvePath(workingDir, name))
}

/** Refuses the first deployment if Docker Compose would read other files than this one. */
function requireOnly(
  file: string,
  ofCompose: readonly string[],
  options: ComposeLoadOptions,
  input: ChoiceInput,
): void {
  const others = ofCompose.filter((path) => path !== file)
  if (others.length === 0) return
  const toCommand = (paths: readonly string[]): string =>
    toSafeText(input.formatCommand(paths.flatMap((path) => [options.fileFlag ?? '-c', toShortPath(options, path)])))
  const lines = [
    `Docker Compose would use ${formatPaths(options, others)}, which may be meant only for development.`,
    'Nothing was changed. Run one of these commands; the stack remembers the files that you deploy:',
    `  ${toCommand(ofCompose)}`,
    `  ${toCommand([file])}`,
  ]
  throw invalidArgument('choose-files', lines.join('\n'))
}

/** After `-f deploy/compose.yaml`, the project is in `deploy`, even if another one is found above it. */
function findProjectDirectory(
  { directory }: ComposeLoadOptions,
  start: string,
  [first]: readonly ReleaseSource[],
  top: string | undefined,
): string {
  if (first?.Path?.endsWith(`/${first.Name}`) !== true) return start
  const recorded = resolvePath(top ?? start, first.Path.slice(0, -first.Name.length))
  // Without a repository, the path begins where the user was, which may have been above the project.
  const isKnown = top !== undefined || directory.inspect?.(recorded) !== undefined
  return isBelow(recorded, start) && isKnown ? recorded : start
}

/** `docker-compose.yml` may have become `compose.yaml`. */
function followRename({ directory }: ComposeLoadOptions, found: DefaultFiles, path: string): string {
  return isDefault(found, path, NAMES) && directory.read(path) === undefined ? (found.file ?? path) : path
}

const isDefault = ({ directory }: DefaultFiles, path: string, names: readonly string[]): boolean =>
  names.some((name) => resolvePath(directory, name) === path)

function toChosen(
  options: ComposeLoadOptions,
  paths: readonly string[],
  leftOut: readonly string[],
): ComposeFileChoice {
  const rest = leftOut.length === 0 ? '' : `, and not ${formatPaths(options, leftOut)}`
  return {
    files: paths.map((path) => toShortPath(options, path)),
    notes: [`using ${formatPaths(options, paths)}, as the running release does${rest}`],
  }
}

const formatPaths = (options: ComposeLoadOptions, paths: readonly string[]): string =>
  toSafeText(paths.map((path) => toShortPath(options, path)).join(' and '))
