/**
 * Reads the env files of a project's services, and divides the stack's variables among them. See
 * docs/design/variables.md.
 */
import { DOT_ENV, findInherited, namesOf } from '../../api-types/stack-variables.ts'
import type { VariableUsage } from '../../api-types/stack-variables.ts'
import type { ReleaseEffect } from '../../risks/index.ts'
import { parseEnvFile as parseRawEnvFile } from '../../syntax/entries.ts'
import { listReferences, parseEnvLines, type EnvLine } from '../env-file.ts'
import { errorAt } from '../errors.ts'
import { findBackslashProblem, readText, resolveFilePath } from '../files.ts'
import { escapeDollars, valueOf } from '../interpolate.ts'
import { createSizeLimit, VALUE_BYTES } from '../limits.ts'
import type { ComposeFile } from '../load.ts'
import { getOrCreate } from '../maps.ts'
import { parsePairs } from '../merge.ts'
import type { RunningService } from '../running.ts'
import { listContainers, type ComposeService, type EnvFileEntry } from '../schema.ts'
import { mergeEnvFiles, selectStored, type FilledEnvFile, type ServiceEnvironment } from './expand.ts'
import { checkKeptLines, findKeptLines, listDefaultFiles, toRecordedName, type KnownFile } from './kept-files.ts'
import { findReferences, withIndirectNames, type Reference } from './references.ts'
import { listUnusedEffects } from './unused.ts'

export interface EnvFile extends KnownFile {
  readonly exists: boolean
  readonly isRequired: boolean
}

/** The stack's state in the cluster. */
interface Deployed {
  readonly usage?: VariableUsage | undefined
  /** By their names in the file. */
  readonly running?: ReadonlyMap<string, RunningService>
}

export const toFileName = ({ directory }: ComposeFile, path: string): string =>
  toRecordedName(directory.workingDir, path)

/** Each mounted directory and each build asks. */
const knownEnvPaths = new WeakMap<ComposeFile, readonly string[]>()

/** Returns the absolute paths of all files from which the project may take variables. */
export function listEnvPaths(file: ComposeFile): readonly string[] {
  return getOrCreate(knownEnvPaths, file, () => {
    const { project, directory, defaults } = file
    const entries = listContainers(project.services).flatMap((service) => service.env_file ?? [])
    const paths = entries.map(({ path }) => resolveFilePath(directory, path))
    return [...new Set([...defaults.keys(), ...paths])]
  })
}

function readEnvFile(project: ComposeFile, place: string, entry: EnvFileEntry): EnvFile {
  const { directory, environment, keptEnvFiles } = project
  const path = resolveFilePath(directory, entry.path)
  const exists = directory.read(path) !== undefined
  const text = exists ? readText(directory, path) : ''
  const kept = exists ? undefined : findKeptLines(keptEnvFiles?.EnvFiles, directory.workingDir, path)
  const isKept = kept !== undefined
  const about = { name: toFileName(project, path), path, exists, isKept, isRequired: entry.required }
  if (isKept) return { ...about, lines: kept }
  const { format } = entry
  if (format === '') return { ...about, lines: parseEnvLines(text, path) }
  if (format !== 'raw') throw errorAt(place, `${place}: format must be raw or left out, not ${format}`)
  const pairs = Object.entries(parsePairs(parseRawEnvFile(text, path, environment)))
  return { ...about, lines: pairs.map(([Name, value]) => ({ Name, Template: escapeDollars(value ?? '') })) }
}

export class EnvFiles {
  readonly #project: ComposeFile
  /** The names to which the files of different services give different values. */
  readonly #ambiguous: ReadonlySet<string>
  /** Many services may read the same file. */
  readonly #files = new Map<string, EnvFile>()
  readonly #size = createSizeLimit()
  readonly byService: ReadonlyMap<string, readonly EnvFile[]>
  /** Each file once. */
  readonly all: readonly EnvFile[]
  /** The files that are missing here and that the cluster keeps, also those for `${NAME}`. */
  readonly kept: readonly KnownFile[]
  readonly references: readonly Reference[]
  readonly usage: VariableUsage

  /** @throws invalid-argument `compose-file`, `stored-value` */
  constructor(project: ComposeFile, services: ReadonlyMap<string, ComposeService>, deployed: Deployed = {}) {
    this.#project = project
    this.byService = new Map([...services].map(([name, service]) => [name, this.#read(`services.${name}`, service)]))
    this.all = [...new Map([...this.byService.values()].flat().map((file) => [file.name, file])).values()]
    const withDefaults = [...listDefaultFiles(project), ...this.all]
    this.kept = withDefaults.filter(({ isKept }) => isKept)
    if (project.storedValues !== undefined) checkKeptLines(project, withDefaults)
    this.#ambiguous = findAmbiguous([...this.byService.values()], deployed)
    this.references = findReferences(project)
    const inFiles = this.all.flatMap(({ lines }) => lines.flatMap(listReferences))
    const direct = [...this.references.map(({ name }) => name), ...inFiles]
    const usage = {
      Mentioned: [...withIndirectNames(direct, [...project.defaults.values()].flat())].sort(),
      EnvFiles: Object.fromEntries(this.all.map((file) => [file.name, this.#listReplaced(file, deployed)])),
      ...(this.#ambiguous.size > 0 && { Ambiguous: [...this.#ambiguous].sort() }),
    }
    this.usage = { ...usage, Inherited: this.#listInherited(usage, deployed) }
  }

  #read(place: string, service: ComposeService): readonly EnvFile[] {
    return (service.env_file ?? []).map((entry) => {
      const read = (): EnvFile => readEnvFile(this.#project, `${place}.env_file`, entry)
      const file = getOrCreate(this.#files, JSON.stringify(entry), read)
      this.#size.spend(file.lines.length * VALUE_BYTES)
      return file
    })
  }

  /** A missing file has the names that it had in the running release, so that a colleague needs no copy. */
  #listReplaced({ name, exists, lines }: EnvFile, deployed: Deployed): readonly string[] {
    const names = exists ? lines.map(({ Name }) => Name) : namesOf(deployed.usage?.EnvFiles, name)
    if (name !== DOT_ENV) return names.filter((each) => !this.#ambiguous.has(each))
    // Earlier versions gave `.env` the variables of the other files too. Its services keep those that all of them have.
    const kept = this.#listRunning(name, deployed, (value, stored) => value === stored)
    return [...new Set([...names, ...kept])]
  }

  /** The running services show the inherited names where no record does, as in a preview. */
  #listInherited(usage: VariableUsage, deployed: Deployed): VariableUsage['EnvFiles'] {
    const running = this.#listRunning(this.all[0]?.name, deployed, (value) => value !== undefined)
    const inherited = deployed.usage?.Inherited ?? findInherited(usage, running)
    const isStored = (name: string): boolean => Object.hasOwn(this.#project.stackVariables, name)
    return Object.fromEntries(this.all.map(({ name }) => [name, namesOf(inherited, name).filter(isStored)]))
  }

  /** Returns the stack's variables that match the environment of each running service with this env file. */
  #listRunning(file: string | undefined, { running }: Deployed, matches: (value: unknown, stored: string) => boolean) {
    const readers = [...this.byService].filter(([, files]) => files.some(({ name }) => name === file))
    const environments = readers
      .flatMap(([key]) => running?.get(key) ?? [])
      .map(({ container }) => new Map(Object.entries(parsePairs(container.Env))))
    return Object.entries(this.#project.stackVariables)
      .filter(([key, value]) => environments.length > 0 && environments.every((each) => matches(each.get(key), value)))
      .map(([key]) => key)
  }

  fill({ name, lines }: EnvFile): FilledEnvFile {
    return { lines, stored: selectStored(this.usage, name, this.#project.stackVariables) }
  }

  /** Returns the variables of these files. @throws invalid-argument `compose-file` */
  merge(files: readonly EnvFile[], warn?: (text: string) => void): ReadonlyMap<string, string> {
    const filled = files.map((file) => this.fill(file))
    const spend = (length: number): void => this.#size.spend(length)
    return mergeEnvFiles(filled, (name) => valueOf(this.#project.environment, name), { warn, spend })
  }

  /**
   * Returns the variables of a service. `environment` takes precedence over `env_file`. A file need not exist if it is
   * kept, or if the stack has variables for it. Follows compose-spec, 05-services.md.
   *
   * @throws invalid-argument `compose-file`
   */
  readEnvironment(place: string, service: ComposeService, warn?: (text: string) => void): ServiceEnvironment {
    const files = this.#read(place, service)
    const absent = files.filter(({ exists, isKept }) => !exists && !isKept)
    const unfilled = absent.filter((file) => this.fill(file).stored.size === 0)
    for (const { path } of unfilled) {
      const problem = findBackslashProblem(path, (each) => this.#project.directory.read(each) !== undefined)
      if (problem !== undefined) throw errorAt(`${place}.env_file`, `${place}.env_file: ${problem}`)
    }
    const missing = unfilled.find(({ isRequired }) => isRequired)
    if (missing !== undefined)
      throw errorAt(`${place}.env_file`, `${place}.env_file: open ${missing.path}: no such file or directory`, {
        envFile: missing.name,
      })
    const all = [...this.merge(files, warn), ...Object.entries(service.environment ?? {})]
    return new Map(all.map(([name, value]) => [name, value ?? valueOf(this.#project.environment, name) ?? null]))
  }

  /** Names the kept files, and the stack's variables that reach no service, or fewer than their author may expect. */
  listEffects(variablesOf: string): readonly ReleaseEffect[] {
    const keys = Object.keys(this.#project.stackVariables)
    const ofFiles = this.all.flatMap((file): readonly ReleaseEffect[] => {
      const { stored } = this.fill(file)
      const withheld = keys.filter((key) => !stored.has(key) && file.lines.some(({ Name }) => Name === key))
      if (withheld.length === 0) return []
      return [{ kind: 'withheld-variables', variablesOf, envFile: file.name, names: withheld }]
    })
    const ofKept = [...Map.groupBy(this.kept, ({ name }) => name)].flatMap(
      ([envFile, files]): readonly ReleaseEffect[] => {
        const names = [...new Set(files.flatMap(({ lines }) => lines.map(({ Name }) => Name)))]
        return names.length === 0 ? [] : [{ kind: 'kept-env-file', envFile, names }]
      },
    )
    return [...ofKept, ...ofFiles, ...listUnusedEffects(this.usage, keys, variablesOf)]
  }
}

/** Without all files, a name stays as ambiguous as it was in the running release. */
function findAmbiguous(filesOfServices: readonly (readonly EnvFile[])[], { usage }: Deployed): ReadonlySet<string> {
  const lastLines = filesOfServices.flatMap((files) => listLastLines(files, usage))
  const groups = [...Map.groupBy(lastLines, ({ Name }) => Name)]
  const differing = groups.filter(([, lines]) => new Set(lines.map(({ Template }) => Template)).size > 1)
  const earlier = filesOfServices.flat().every(({ exists }) => exists) ? [] : (usage?.Ambiguous ?? [])
  return new Set([...differing.map(([name]) => name), ...earlier])
}

/** Returns the last line for each name. It is unknown if a missing file had it, and the cluster has not kept it. */
function listLastLines(files: readonly EnvFile[], usage: VariableUsage | undefined): readonly EnvLine[] {
  const byName = new Map<string, EnvLine>()
  for (const { name, exists, lines } of files) {
    if (!exists) for (const each of namesOf(usage?.EnvFiles, name)) byName.delete(each)
    for (const line of lines) byName.set(line.Name, line)
  }
  return [...byName.values()]
}
