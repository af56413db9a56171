/**
 * Finds the command that a command line names, checks its flags and arguments, and returns the error message if they
 * are wrong.
 */
import { isGroup, type CommandSpec, type GroupSpec, type OptionValues } from '../command.ts'
import { argumentFault, parseFlags, type ParsedFlags } from './index.ts'
import { commandHelp, groupHelp, usageLine } from './usage.ts'

type Spec = CommandSpec | GroupSpec

export interface Located {
  /** The command's full name as messages show it: `essaim service ls`. */
  readonly path: string
  readonly spec: Spec
  readonly rest: readonly string[]
  /** The values of `GroupSpec.options`. */
  readonly groupOptions?: OptionValues
}

export type Reading =
  | {
      readonly is: 'command'
      readonly command: CommandSpec
      readonly options: OptionValues
      readonly args: readonly string[]
    }
  | { readonly is: 'help'; readonly text: string; readonly asked: boolean }
  | { readonly is: 'error'; readonly text: string; readonly status: number }

/** Docker's exit status for an invalid flag. */
export const FLAG_STATUS = 125

const named = (spec: Spec, name: string | undefined): boolean =>
  name !== undefined && (spec.name === name || (spec.aliases ?? []).includes(name))

/** Returns the deepest command or group that the words name, or undefined when the first word is unknown. */
export function locate(program: string, specs: readonly Spec[], words: readonly string[]): Located | undefined {
  let found: Located | undefined
  let level: readonly Spec[] = specs
  let at = 0
  for (;;) {
    const spec = level.find((each) => named(each, words[at]))
    if (spec === undefined) return found
    at += 1
    found = { ...found, path: `${found?.path ?? program} ${spec.name}`, spec, rest: words.slice(at) }
    if (!isGroup(spec)) return found
    if (spec.options !== undefined) {
      const parsed = parseFlags(spec.options, found.rest, false)
      if (parsed.is !== 'parsed') return found
      found = { ...found, groupOptions: parsed.options }
      at = words.length - parsed.args.length
    }
    level = spec.commands
    const implied = level.find((each) => named(each, spec.defaultCommand))
    if (implied !== undefined && /^(-(?!h$|-help$)|$)/.test(words[at] ?? ''))
      return { ...found, path: `${found.path} ${implied.name}`, spec: implied }
  }
}

export function readCommandLine(program: string, located: Located, columns?: number): Reading {
  const { path, spec, rest } = located
  if (isGroup(spec)) return readGroup(program, located, columns)
  const parsed = parseFlags(spec.options ?? [], rest, spec.passThrough !== true)
  if (parsed.is === 'help') return { is: 'help', text: formatHelp(program, located, columns), asked: true }
  if (parsed.is === 'error') return refuseFlag(located, parsed)
  const fault = argumentFault(spec.arguments, parsed.args.length)
  if (fault !== undefined)
    return {
      is: 'error',
      status: 1,
      text: `${program}: '${path}' ${fault.message}\n\n${usageHint(located, fault.see)}`,
    }
  if (spec.needsFlags === true && Object.keys(parsed.options).length === 0)
    return { is: 'help', text: formatHelp(program, located, columns), asked: true }
  return { is: 'command', command: spec, options: { ...located.groupOptions, ...parsed.options }, args: parsed.args }
}

function refuseFlag(located: Located, { message, unknownFlag = '' }: Extract<ParsedFlags, { is: 'error' }>): Reading {
  const problem = describeUnsupported(located, unknownFlag) ?? message
  return { is: 'error', status: FLAG_STATUS, text: `${problem}\n\n${usageHint(located)}` }
}

function describeUnsupported({ path, spec }: Located, word: string): string | undefined {
  const advice = new Map(Object.entries(spec.unsupported ?? {})).get(word)
  return advice && `${path} ${word} is not supported: ${advice}`
}

/** Returns the usage line and a hint to `--help`. */
export function usageHint({ path, spec }: Located, see: 'See' | 'Run' = 'Run'): string {
  return `Usage:  ${isGroup(spec) ? path : usageLine(path, spec)}\n\n${see} '${path} --help' for more information\n`
}

export function formatHelp(program: string, { path, spec }: Located, columns?: number): string {
  if (isGroup(spec)) return groupHelp(path, spec, columns)
  const parent = path.slice(0, path.lastIndexOf(' '))
  const names =
    spec.knownAs ?? [spec.name, ...(spec.aliases ?? [])].map((name) => `${parent} ${name}`.slice(program.length + 1))
  return commandHelp(
    path,
    spec,
    names.map((name) => `${program} ${name}`),
    columns,
  )
}

function readGroup(program: string, located: Located, columns?: number): Reading {
  const parsed = parseFlags(located.spec.options ?? [], located.rest, false)
  if (parsed.is === 'help') return { is: 'help', text: formatHelp(program, located, columns), asked: true }
  if (parsed.is === 'error') return refuseFlag(located, parsed)
  const [word] = parsed.args
  // A group without a command shows its help on standard error, because the command line is incomplete.
  if (word === undefined) return { is: 'help', text: formatHelp(program, located, columns), asked: false }
  const refusal = describeUnsupported(located, word)
  if (refusal !== undefined) return { is: 'error', status: 1, text: `${refusal}\n` }
  return {
    is: 'error',
    status: 1,
    text: `${program}: unknown command: ${located.path} ${word}\n\n${usageHint(located)}`,
  }
}
