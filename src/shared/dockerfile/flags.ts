/** Parses the flags (`--name=value`) after an instruction's name. */
import { invalidArgument } from '../base/errors.ts'
import { rawWords, unquote, type Escape } from './words.ts'

export type FlagRules = Readonly<Record<string, 'text' | 'flag' | 'list'>>

export interface InstructionFlags {
  /** Returns '' when the flag was not given. */
  text(name: string): string
  flag(name: string): boolean | undefined
  list(name: string): readonly string[]
}

/** Real instructions have a few mounts, or some dozen excluded patterns. */
const MAX_FLAGS = 256

const bad = (message: string): Error => invalidArgument('bad-instruction', message)

/**
 * Splits the text after an instruction's name into its flags and the rest.
 *
 * @throws invalid-argument `bad-instruction` for a flag that the instruction does not have
 */
export function takeFlags(
  instruction: string,
  text: string,
  rules: FlagRules,
  escape: Escape,
): { readonly flags: InstructionFlags; readonly rest: string } {
  const given = new Map<string, string[]>()
  let rest = text
  for (let count = 1; rest.startsWith('--'); count += 1) {
    if (count > MAX_FLAGS) throw bad(`${instruction} has more than ${MAX_FLAGS} flags`)
    const [word = ''] = rawWords(rest, escape, 1)
    rest = rest.slice(word.length).trimStart()
    if (word === '--') break
    const [, name = '', , value] = /^--([^=]*)(=([\s\S]*))?$/.exec(unquote(word, escape)) ?? []
    given.set(name, [...(given.get(name) ?? []), checked(instruction, name, value, rules)])
  }
  const all = (name: string): readonly string[] => given.get(name) ?? []
  const flags: InstructionFlags = {
    text: (name) => all(name).at(-1) ?? '',
    flag: (name) => (given.has(name) ? all(name).at(-1) !== 'false' : undefined),
    list: all,
  }
  return { flags, rest }
}

function checked(instruction: string, name: string, value: string | undefined, rules: FlagRules): string {
  const kind = Object.hasOwn(rules, name) ? rules[name] : undefined
  if (kind === undefined) {
    const known = Object.keys(rules).map((each) => `--${each}`)
    throw bad(`unknown flag: --${name} (${instruction} takes ${known.length === 0 ? 'none' : known.join(', ')})`)
  }
  if (kind === 'flag') {
    if (value !== undefined && !/^(?:true|false)$/i.test(value))
      throw bad(`expecting boolean value for flag --${name}, not: ${value}`)
    return value?.toLowerCase() ?? 'true'
  }
  if (value === undefined) throw bad(`missing a value on flag: --${name}`)
  return value
}
