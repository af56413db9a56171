/** Lets the lines that the running release uses stand in for an untracked env file that this machine lacks. */
import type { KeptEnvFiles, VariableFile } from '../../api-types/stack-variables.ts'
import { invalidArgument } from '../../base/errors.ts'
import { listReferences, type EnvLine } from '../env-file.ts'
import { relative, type ComposeDirectory } from '../files.ts'
import { valueOf, type Environment } from '../interpolate.ts'
import { toGeneralVariables } from './expand.ts'

/** Where the variables of a project come from. See `MergedFiles`. */
interface VariableSources {
  readonly directory: ComposeDirectory
  readonly stackVariables: Readonly<Record<string, string>>
  readonly shell: Environment
  readonly defaults: ReadonlyMap<string, readonly EnvLine[]>
}

/** Returns the name of the file at an absolute path, as a record has it. */
export const toRecordedName = (workingDir: string, path: string): string =>
  relative(workingDir, path).replace(/^\.\//, '')

/** Returns undefined unless the cluster keeps the file at this absolute path. */
export function findKeptLines(
  files: readonly VariableFile[] | undefined,
  workingDir: string,
  path: string,
): readonly EnvLine[] | undefined {
  const name = toRecordedName(workingDir, path)
  const file = files?.find(({ Name }) => Name === name)
  return file?.Lines.map((line) => ({ ...line, place: `${line.Name} in the cluster's copy of ${name}` }))
}

/** Returns true if git has tracked the kept file. Only the dashboard gets such files. */
export function wasTracked(kept: KeptEnvFiles | undefined, name: string): boolean {
  const files = kept === undefined ? [] : [...kept.Defaults, ...kept.EnvFiles]
  return files.some(({ Name, State }) => Name === name && State === 'tracked')
}

export function listKeptLines(kept: KeptEnvFiles | undefined): readonly EnvLine[] {
  return kept === undefined ? [] : [...kept.Defaults, ...kept.EnvFiles].flatMap(({ Lines }) => Lines)
}

/** An env file of this machine, or the kept lines of a missing one. */
export interface KnownFile {
  /** The path from the project's directory. */
  readonly name: string
  readonly path: string
  /** True if the file is missing here, and has the lines that the running release uses. */
  readonly isKept: boolean
  readonly lines: readonly EnvLine[]
}

/** Returns the files that give values to `${NAME}`. */
export function listDefaultFiles({ defaults, directory }: VariableSources): readonly KnownFile[] {
  return [...defaults].map(([path, lines]) => ({
    name: toRecordedName(directory.workingDir, path),
    path,
    isKept: directory.read(path) === undefined,
    lines,
  }))
}

/**
 * Refuses a kept line of a delegated stack that would take a value from the caller. Another deployer may have written
 * `LOOT=${AWS_SECRET_ACCESS_KEY}`.
 *
 * @throws invalid-argument `stored-value`
 */
export function checkKeptLines({ shell, stackVariables }: VariableSources, files: readonly KnownFile[]): void {
  const stored = toGeneralVariables(stackVariables)
  const inOwnFiles = new Set(files.flatMap(({ isKept, lines }) => (isKept ? [] : lines.map(({ Name }) => Name))))
  const isOwn = (name: string): boolean => {
    if (name === 'COMPOSE_PROJECT_NAME' || Object.hasOwn(stored, name)) return false
    return valueOf(shell, name) !== undefined || inOwnFiles.has(name)
  }
  for (const { name, lines } of files.filter(({ isKept }) => isKept)) {
    for (const line of lines) {
      const own = listReferences(line).find(isOwn)
      if (own === undefined) continue
      const problem = `${name} is missing here, and production's ${line.Name} would get the value of your ${own}`
      const advice = `the stack is delegated, so create the file, or store ${own} with "essaim stack env set"`
      throw invalidArgument('stored-value', `${problem}; ${advice}`)
    }
  }
}
