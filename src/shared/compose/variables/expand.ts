/** Gives templates their values. The client does this for a deployment, and the leader when the values change. */
import { DOT_ENV, parseKey, selectKeys } from '../../api-types/stack-variables.ts'
import type { ServiceTemplates, VariableLine, VariableSources, VariableUsage } from '../../api-types/stack-variables.ts'
import { splitCommand } from '../commands.ts'
import { expandLine, expandLines, type EnvLine, type Expansion, type Lookup } from '../env-file.ts'

type Values = Readonly<Record<string, string>>

/** A value of null removes the image's variable. */
export type ServiceEnvironment = ReadonlyMap<string, string | null>

export interface FilledEnvFile {
  readonly lines: readonly EnvLine[]
  /** The stack's variables for this file, by name. */
  readonly stored: ReadonlyMap<string, string>
}

/** Returns the stack's variables that `${NAME}` can refer to, by name. */
export function toGeneralVariables(stored: Values): Values {
  const entries = Object.entries(stored).map(([key, value]) => ({ ...parseKey(key), value }))
  const general = ['', DOT_ENV].flatMap((scope) => entries.filter(({ file }) => file === scope))
  return Object.fromEntries(general.map(({ name, value }) => [name, value]))
}

/** Returns the stack's variables for an env file, by name. */
export function selectStored(usage: VariableUsage, file: string, stored: Values): ReadonlyMap<string, string> {
  return new Map(selectKeys(usage, file, Object.keys(stored)).map((key) => [parseKey(key).name, stored[key] ?? '']))
}

/** Returns the variables of a service's env files. Later files win. @throws invalid-argument `compose-file` */
export function mergeEnvFiles(
  files: readonly FilledEnvFile[],
  outer: Lookup,
  expansion: Expansion,
): Map<string, string> {
  const merged = new Map<string, string>()
  for (const { lines, stored } of files) {
    expansion.spend?.(lines.length)
    const remaining = lines.filter(({ Name }) => !stored.has(Name))
    const own = expandLines(remaining, (name) => stored.get(name) ?? outer(name) ?? merged.get(name), expansion)
    for (const [name, value] of stored) expansion.spend?.(name.length + value.length)
    for (const [name, value] of [...own, ...stored]) merged.set(name, value)
  }
  return merged
}

/** Expands the templates that a release has recorded. Its methods throw invalid-argument `compose-file`. */
export class Expander {
  readonly #values: Map<string, string>
  readonly #files = new Map<string, FilledEnvFile>()
  readonly #expansion: Expansion

  constructor({ Usage, Stack, Shell, Defaults, EnvFiles }: VariableSources, expansion: Expansion = {}) {
    this.#expansion = expansion
    this.#values = new Map(Object.entries({ ...Shell, ...toGeneralVariables(Stack) }))
    for (const { Lines } of Defaults) {
      const remaining = Lines.filter(({ Name }) => !this.#values.has(Name))
      for (const [name, value] of expandLines(remaining, this.lookup, expansion)) this.#values.set(name, value)
    }
    for (const { Name, Lines } of EnvFiles)
      this.#files.set(Name, { lines: Lines, stored: selectStored(Usage, Name, Stack) })
  }

  readonly lookup: Lookup = (name) => this.#values.get(name)

  expandLine(line: VariableLine): string | undefined {
    return expandLine(line, this.lookup, this.#expansion)
  }

  /** @param Name for errors */
  expandText(Name: string, Template: string): string {
    return this.expandLine({ Name, Template }) ?? ''
  }

  expandCommand({ Field, Words, IsLine }: ServiceTemplates['Commands'][number]): readonly string[] {
    const words = Words.map((word) => this.expandText(Field, word))
    return IsLine ? splitCommand(words.join(' '), Field).words : words
  }

  /** Leaves out the entries with a fixed value. */
  expandEnvironment({ EnvFiles, Environment, Literals }: ServiceTemplates): ServiceEnvironment {
    const files = EnvFiles.flatMap((name) => this.#files.get(name) ?? [])
    const environment = new Map<string, string | null>(mergeEnvFiles(files, this.lookup, this.#expansion))
    for (const line of Environment) environment.set(line.Name, this.expandLine(line) ?? null)
    for (const name of Literals) environment.delete(name)
    return environment
  }
}

/** A placeholder of Swarm, or the escape for braces. */
const FOR_SWARM =
  /\.(Service\.(ID|Name|Labels)|Node\.(ID|Hostname|Platform)|Task\.(ID|Name|Slot))\b|\{\{(- )? ?(["`]|\/\*)/

/**
 * For Compose, `{{` is text, such as a template for the program. The cluster would take it for a template of its own.
 */
export const escapeTemplate = (value: string): string =>
  FOR_SWARM.test(value) ? value : value.replaceAll(/\{\{+/g, '{{"$&"}}')

/** Returns an entry of a spec's `Env`. */
export const formatEntry = (name: string, value: string | null): string =>
  value === null ? name : `${name}=${escapeTemplate(value)}`
