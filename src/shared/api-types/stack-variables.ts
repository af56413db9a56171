/** The variables for a stack's Compose files: the definitions that clients may import. The schemas are in `routes/`. */
import { invalidArgument } from '../base/errors.ts'
import type { VariableUsage } from './routes/stack-variables.ts'

export type * from './routes/stack-variables.ts'

type Variables = Readonly<Record<string, string>>
type NamesByFile = VariableUsage['EnvFiles']

/** The env file beside the Compose file. Its variables also supply the values for `${NAME}`. */
export const DOT_ENV = '.env'

/** Returns the key under which a stack keeps a variable for one env file. */
export const toFileKey = (file: string, name: string): string => `${file}:${name}`

/** `file` is '' for a variable of the whole stack. */
export function parseKey(key: string): { readonly file: string; readonly name: string } {
  const colon = key.lastIndexOf(':')
  return { file: key.slice(0, Math.max(0, colon)), name: key.slice(colon + 1) }
}

/**
 * Returns the keys of the stack's variables that an env file gets. If two variables have the same name, the later
 * variable wins.
 */
export function selectKeys(usage: VariableUsage, file: string, keys: readonly string[]): readonly string[] {
  const own = new Set([...namesOf(usage.EnvFiles, file), ...namesOf(usage.Inherited, file)])
  const listed = file === DOT_ENV ? listNamesInFiles(usage) : undefined
  const general = keys.filter((key) => parseKey(key).file === '')
  return [
    ...general.filter((name) => own.has(name) || listed?.has(name) === false),
    ...keys.filter((key) => parseKey(key).file === file),
  ]
}

export const listNamesInFiles = ({ EnvFiles, Ambiguous = [] }: VariableUsage): ReadonlySet<string> =>
  new Set([...Object.values(EnvFiles).flat(), ...Ambiguous])

export const namesOf = (byFile: NamesByFile | undefined, file: string): readonly string[] =>
  (byFile && Object.hasOwn(byFile, file) ? byFile[file] : undefined) ?? []

/**
 * Version 0.3 gave a project's only env file all variables that the project did not refer to. The file keeps these.
 * @param keys the stack's variables that are in use
 */
export function findInherited({ Mentioned, EnvFiles }: VariableUsage, keys: readonly string[]): NamesByFile {
  const [file = DOT_ENV, ...others] = Object.keys(EnvFiles)
  if (file === DOT_ENV || others.length > 0) return {}
  const requested = new Set([...Mentioned, ...namesOf(EnvFiles, file)])
  return { [file]: keys.filter((key) => parseKey(key).file === '' && !requested.has(key)) }
}

/** Returns the keys that have no effect on the project. */
export function listUnused(usage: VariableUsage, keys: readonly string[]): readonly string[] {
  const used = new Set([
    ...usage.Mentioned.flatMap((name) => [name, toFileKey(DOT_ENV, name)]),
    ...Object.keys(usage.EnvFiles).flatMap((file) => selectKeys(usage, file, keys)),
  ])
  return keys.filter((key) => !used.has(key)).sort()
}

/** Returns the variables that have an effect on the project. */
export function selectUsed(usage: VariableUsage, values: Variables): Variables {
  const unused = new Set(listUnused(usage, Object.keys(values)))
  return Object.fromEntries(Object.entries(values).filter(([key]) => !unused.has(key)))
}

/**
 * Returns the key that a user means by a name. If the stack has that name only for one env file, it is that variable.
 *
 * @throws invalid-argument `bad-variable` if several files have their own
 */
export function findKey(name: string, keys: readonly string[]): string {
  const ofFiles = keys.includes(name) ? [] : keys.filter((key) => parseKey(key).name === name)
  if (ofFiles.length <= 1) return ofFiles[0] ?? name
  throw invalidArgument('bad-variable', `several env files have their own ${name}; write ${ofFiles.join(' or ')}`)
}

/** A sentence names no more variables. */
const MAX_NAMED = 20

export function formatNames(names: readonly string[]): string {
  const rest = names.length > MAX_NAMED ? ` and ${names.length - MAX_NAMED} more` : ''
  return names.slice(0, MAX_NAMED).join(', ') + rest
}

/** Returns `A, B (.env); C (db.env)`. */
export function formatFileKeys(keys: readonly string[]): string {
  const byFile = Map.groupBy(keys.map(parseKey), ({ file }) => file)
  return [...byFile].map(([file, own]) => `${formatNames(own.map(({ name }) => name))} (${file})`).join('; ')
}
