/** Finds the name of a project as Docker Compose does. Follows compose-spec, 04-version-and-name.md. */
import { invalidArgument } from '../base/errors.ts'
import { readDocuments } from './document.ts'
import { basename, readText } from './files.ts'
import { findComposeFiles, locateProject, type SearchOptions } from './find.ts'
import type { Path } from './interpolate.ts'
import { withEnvFiles } from './load.ts'
import { parseText } from './values.ts'

/** Does not match `hostname` or `container_name`. */
const NAME_KEY = /\bname\b/

/**
 * Returns `COMPOSE_PROJECT_NAME` of the shell or the env files, or else the last `name` of the Compose files, or else
 * the name of the project's directory.
 *
 * @param named the Compose files. If empty, the project's file is searched
 * @throws invalid-argument `compose-file`, `project-name`
 */
export function findProjectName(named: readonly string[], options: SearchOptions): string {
  const ofShell = options.environment['COMPOSE_PROJECT_NAME']
  if (ofShell) return checkProjectName(ofShell)

  const files = named.length > 0 ? named : findComposeFiles(options).files
  const { workingDir, envFiles } = locateProject(files, options)
  const environment = withEnvFiles({ ...options, defaults: new Map() }, workingDir, envFiles)
  const ofEnvFiles = environment['COMPOSE_PROJECT_NAME']
  if (named.length === 0) requireSameName(ofEnvFiles, options)
  if (ofEnvFiles) return checkProjectName(ofEnvFiles)

  // The other keys may need variables that the cluster keeps under this very name.
  const keepsTemplate = ([key]: Path): boolean => key !== 'name'
  // Parsing a large file would take most of the time of a command such as `ps`.
  const mayHaveName = (file: string): boolean => file === '-' || NAME_KEY.test(readText(options.directory, file))
  const documents = files
    .filter(mayHaveName)
    .flatMap((file) => readDocuments(file, { ...options, environment, keepsTemplate }))
  const written = documents.map(({ tree }) => parseText(tree['name'])).findLast((each) => each !== undefined)
  const name = normalize(written ?? basename(workingDir))
  if (name !== '') return name
  throw invalidArgument('project-name', `the name of the project in ${workingDir} is empty; choose one with -p`)
}

/**
 * In a subdirectory of the project, Compose also reads the `.env` there, and a release does not. If that file names
 * another project, such as a staging one, the command must not act on this one.
 */
function requireSameName(ofProject: string | undefined, options: SearchOptions): void {
  const { workingDir, envFiles } = locateProject([], options)
  const name = withEnvFiles({ ...options, defaults: new Map() }, workingDir, envFiles)['COMPOSE_PROJECT_NAME']
  if (!name || name === ofProject) return
  const problem = `.env names the project ${name}, but is not in the project's directory`
  throw invalidArgument('project-name', `${problem}; to use it, add "--env-file .env" after "compose"`)
}

/** Returns a name that the user has chosen. @throws invalid-argument `project-name` if Compose would refuse it */
function checkProjectName(name: string): string {
  if (name === normalize(name)) return name
  const rule = 'use only lowercase letters, digits, hyphens and underscores, and start with a letter or digit'
  throw invalidArgument('project-name', `invalid project name "${name}": ${rule}`)
}

function normalize(name: string): string {
  const allowed = name.toLowerCase().replaceAll(/[^a-z\d_-]/g, '')
  return allowed.replace(/^[_-]+/, '')
}
