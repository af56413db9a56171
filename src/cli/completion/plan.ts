/**
 * Decides what can be completed at the cursor. The words come from the command tables, so new commands and flags are
 * completed automatically.
 *
 * Pure. If only the engine knows the names, the result says which kind of name is needed.
 */
import { isGroup, type CommandSpec, type GroupSpec, type OptionSpec } from '../command.ts'
import { toFlag, type Flag } from '../flags/index.ts'

type Spec = CommandSpec | GroupSpec

export interface Candidate {
  readonly word: string
  readonly help: string
}

export type NameKind =
  | 'container'
  | 'running'
  | 'stopped'
  | 'paused'
  | 'image'
  | 'network'
  | 'volume'
  | 'plugin'
  | 'service'
  | 'compose-service'
  | 'node'
  | 'secret'
  | 'config'
  | 'stack'
  | 'context'
  | 'any'
  | 'copied'

export type Completion =
  | { readonly is: 'words'; readonly words: readonly Candidate[]; readonly before?: string }
  | { readonly is: 'names'; readonly kind: NameKind; readonly before?: string }
  | { readonly is: 'files' }
  | { readonly is: 'nothing' }

const NOTHING: Completion = { is: 'nothing' }
const FILES: Completion = { is: 'files' }

/** Maps the name of an argument or of a flag's value, as used in the command tables, to the kind of object. */
const KINDS: Readonly<Record<string, NameKind>> = {
  container: 'container',
  image: 'image',
  repository: 'image',
  network: 'network',
  volume: 'volume',
  plugin: 'plugin',
  service: 'service',
  'service=replicas': 'service',
  node: 'node',
  secret: 'secret',
  config: 'config',
  stack: 'stack',
  context: 'context',
  'name|id': 'any',
}

/** Commands that only accept containers in one state. */
const STATES: Readonly<Record<string, NameKind>> = {
  attach: 'running',
  exec: 'running',
  kill: 'running',
  pause: 'running',
  stats: 'running',
  stop: 'running',
  top: 'running',
  start: 'stopped',
  unpause: 'paused',
}

/** Arguments of commands for which the name in the command table does not tell the kind of object. */
const ARGUMENTS: Readonly<Record<string, readonly NameKind[]>> = { cp: ['copied', 'copied'], tag: ['image'] }

/** Flags whose value is the name of an object. `-add` and `-rm` are removed from the flag's name first. */
const NAMING_FLAGS: Readonly<Record<string, NameKind>> = {
  network: 'network',
  net: 'network',
  secret: 'secret',
  config: 'config',
  context: 'context',
  'volumes-from': 'container',
  link: 'container',
  from: 'context',
  'project-name': 'stack',
}
const FILE_FLAGS = new Set([
  'env-file',
  'label-file',
  'cidfile',
  'iidfile',
  'file',
  'compose-file',
  'project-directory',
  'input',
  'output',
  'tlscacert',
  'tlscert',
  'tlskey',
  'ca-cert',
  'ca-key',
  'add-file',
])

/**
 * Decides what to complete for a command line.
 *
 * @param words the words after the program's name. The last one is at the cursor, and may be empty
 */
export function planCompletion(
  specs: readonly Spec[],
  globals: readonly OptionSpec[],
  words: readonly string[],
): Completion {
  const before = words.slice(0, -1)
  const current = words.at(-1) ?? ''
  const start = readFlags(globals, before, true)
  if (start.pending !== undefined) return parseValue(start.pending, start.options)
  if (start.args.length === 0) return current.startsWith('-') ? flagWords(globals, current) : commandWords(specs)
  return below(specs, start.args, current)
}

function below(specs: readonly Spec[], words: readonly string[], current: string): Completion {
  const [name = '', ...rest] = words
  const spec = specs.find((each) => each.name === name || (each.aliases ?? []).includes(name))
  if (spec === undefined) return NOTHING
  if (isGroup(spec)) return inGroup(spec, rest, current)
  const options = spec.options ?? []
  const { args, pending, ended } = readFlags(options, rest, spec.passThrough === true)
  if (pending !== undefined) return parseValue(pending, options)
  if (current.startsWith('-') && !ended) return flagWords(options, current)
  return argument(spec, args.length)
}

function inGroup({ name, commands, options = [] }: GroupSpec, words: readonly string[], current: string): Completion {
  const completion = planCompletion(commands, options, [...words, current])
  if (name !== 'compose' || completion.is !== 'names') return completion
  // These commands name a service as the Compose file does, without the stack's prefix.
  if (completion.kind === 'service') return { ...completion, kind: 'compose-service' }
  return completion.kind === 'copied' ? FILES : completion
}

interface Read {
  readonly options: readonly OptionSpec[]
  readonly args: readonly string[]
  /** The flag whose value is the word at the cursor. */
  readonly pending: Flag | undefined
  /** True when no more flags are parsed: the rest of the line are arguments, or belongs to the container. */
  readonly ended: boolean
}

/** Reads the flags of an unfinished line. Unlike `parseFlags`, it ignores errors. */
function readFlags(options: readonly OptionSpec[], words: readonly string[], passThrough: boolean): Read {
  const flags = options.map(toFlag)
  const args: string[] = []
  for (let at = 0; at < words.length; at += 1) {
    const word = words[at] ?? ''
    if (word === '--') return { options, args: [...args, ...words.slice(at + 1)], pending: undefined, ended: true }
    if (!word.startsWith('-') || word === '-') {
      if (passThrough) return { options, args: words.slice(at), pending: undefined, ended: true }
      args.push(word)
      continue
    }
    const flag = word.startsWith('--')
      ? flags.find(({ long }) => `--${long}` === word)
      : flags.find(({ short }) => short === word.at(-1))
    if (flag?.kind !== 'value') continue
    at += 1
    if (at === words.length) return { options, args, pending: flag, ended: false }
  }
  return { options, args, pending: undefined, ended: false }
}

const shownSpecs = (specs: readonly Spec[]): readonly Spec[] =>
  specs.filter((spec) => !('hidden' in spec && spec.hidden))

const commandWords = (specs: readonly Spec[]): Completion => ({
  is: 'words',
  words: shownSpecs(specs).map(({ name, help }) => ({ word: name, help })),
})

function flagWords(options: readonly OptionSpec[], current: string): Completion {
  const [, name, text] = /^--([\w-]+)=(.*)$/.exec(current) ?? []
  if (name !== undefined && text !== undefined) {
    const flag = options.map(toFlag).find(({ long }) => long === name)
    const value = flag === undefined ? NOTHING : parseValue(flag, options)
    return value.is === 'words' || value.is === 'names' ? { ...value, before: `--${name}=` } : value
  }
  const words = options
    .filter(({ hidden }) => hidden !== true)
    .map((option) => ({ word: `--${toFlag(option).long}`, help: option.help }))
  return { is: 'words', words: [...words, { word: '--help', help: 'Print usage' }] }
}

function parseValue({ long, value }: Flag, options: readonly OptionSpec[]): Completion {
  const choices = options.find((option) => toFlag(option).long === long)?.choices
  if (choices !== undefined) return { is: 'words', words: choices.map((word) => ({ word, help: '' })) }
  if (FILE_FLAGS.has(long) || value === 'file') return FILES
  const kind = NAMING_FLAGS[long.replace(/-(?:add|rm)$/, '')]
  return kind === undefined ? NOTHING : { is: 'names', kind }
}

/** Completes an argument. If the last argument can be repeated (`...`), it is used for all further ones. */
function argument(spec: CommandSpec, at: number): Completion {
  const words = (spec.arguments ?? '').split(' ')
  const word = words[at] ?? (words.at(-1)?.includes('...') === true ? words.at(-1) : undefined)
  if (word === undefined || word === '') return NOTHING
  const special = ARGUMENTS[spec.name]
  if (special !== undefined) return special[at] === undefined ? NOTHING : { is: 'names', kind: special[at] }
  const name = word.replace(/^[<[]|(?:\.\.\.)?[>\]]$/g, '')
  if (name === 'role') return { is: 'words', words: ['worker', 'manager'].map((role) => ({ word: role, help: '' })) }
  if (name === 'path' || name.split('|').includes('file')) return FILES
  const kind = KINDS[name]
  if (kind === undefined) return NOTHING
  return { is: 'names', kind: kind === 'container' ? (STATES[spec.name] ?? kind) : kind }
}
