/** Parses the instructions of a Dockerfile, one at a time. Source: Dockerfile reference. */
import { durationNs } from '../base/units.ts'
import { distance } from 'fastest-levenshtein'
import { invalidArgument } from '../base/errors.ts'
import type { HealthConfig } from '../api-types/containers.ts'
import { takeFlags, type FlagRules, type InstructionFlags } from './flags.ts'
import { DOCUMENT_WORD, joinDocumentWords, type HereDocument, type Line } from './lines.ts'
import { jsonList, parseList, rawWords, type Escape } from './words.ts'

const TIMES = {
  interval: 'Interval',
  timeout: 'Timeout',
  'start-period': 'StartPeriod',
  'start-interval': 'StartInterval',
} as const

const HEALTH_FLAGS = {
  interval: 'text',
  timeout: 'text',
  'start-period': 'text',
  'start-interval': 'text',
  retries: 'text',
} as const

const bad = (message: string): Error => invalidArgument('bad-instruction', message)

/** Parses `HEALTHCHECK [--interval=…] CMD …` and `HEALTHCHECK NONE`. @throws invalid-argument `bad-instruction` */
function readHealthcheck(text: string, flags: InstructionFlags): HealthConfig {
  const [, kind = '', command = ''] = /^(\S+)\s*([\s\S]*)$/.exec(text) ?? []
  if (kind.toUpperCase() === 'NONE') {
    if (command !== '') throw bad('HEALTHCHECK NONE takes no arguments')
    return { Test: ['NONE'] }
  }
  if (kind.toUpperCase() !== 'CMD') throw bad(`Unknown type "${kind}" in HEALTHCHECK (try CMD)`)
  if (command === '') throw bad('Missing command after HEALTHCHECK CMD')
  const list = jsonList(command)
  const times = Object.entries(TIMES).flatMap(([name, field]) =>
    flags.text(name) === '' ? [] : [[field, nanoseconds(name, flags.text(name))] as const],
  )
  const retries = flags.text('retries')
  if (!/^\d*$/.test(retries)) throw bad(`--retries must be a number of at least 0, not: ${retries}`)
  return {
    Test: list === undefined ? ['CMD-SHELL', command] : ['CMD', ...list],
    ...Object.fromEntries(times),
    ...(retries === '' ? {} : { Retries: Number(retries) }),
  }
}

/** Minimum duration, as in Docker. */
const SHORTEST_NS = 1e6

/** Parses a Go duration such as `1h30m` or `500ms`. */
function nanoseconds(name: string, text: string): number {
  const total = durationNs(text)
  if (total === undefined || total < 0) throw bad(`time: invalid duration "${text}" of --${name}`)
  if (total > 0 && total < SHORTEST_NS) throw bad(`Interval "${name}" cannot be less than 1ms`)
  return total
}

/** `exec` is the JSON form: a program with its arguments. `shell` is a single text for the shell. */
export interface CommandForm {
  readonly form: 'exec' | 'shell'
  readonly words: readonly string[]
}

/** Name and value. The value still contains its quotes and variables. */
export type Pair = readonly [name: string, value: string]

/** One argument of an ARG instruction, with its default. */
export interface ArgumentDeclaration {
  readonly name: string
  readonly value: string | undefined
}

export type Action =
  | { readonly is: 'FROM'; readonly base: string; readonly name: string; readonly platform: string }
  | { readonly is: 'ARG'; readonly arguments: readonly ArgumentDeclaration[] }
  | {
      readonly is: 'RUN'
      readonly command: CommandForm
      readonly script: HereDocument | undefined
      readonly mounts: readonly string[]
      readonly network: string
    }
  | CopyAction
  | { readonly is: 'ENV' | 'LABEL'; readonly pairs: readonly Pair[] }
  | { readonly is: 'CMD' | 'ENTRYPOINT'; readonly command: CommandForm }
  | { readonly is: 'EXPOSE' | 'VOLUME'; readonly words: readonly string[] }
  | { readonly is: 'WORKDIR' | 'USER' | 'STOPSIGNAL' | 'MAINTAINER'; readonly text: string }
  | { readonly is: 'SHELL'; readonly words: readonly string[] }
  | { readonly is: 'HEALTHCHECK'; readonly health: HealthConfig }
  | { readonly is: 'ONBUILD'; readonly trigger: string }

export interface CopyAction {
  readonly is: 'COPY' | 'ADD'
  readonly sources: readonly string[]
  readonly documents: readonly HereDocument[]
  readonly destination: string
  /** Name or number of a stage, or an image; '' for the build context. */
  readonly from: string
  /** `user[:group]`; '' for root. */
  readonly owner: string
  /** Octal or symbolic; '' keeps each file's own mode. */
  readonly mode: string
  readonly excluded: readonly string[]
  /** Whether the parent directories of a source are also created in the destination. */
  readonly parents: boolean
  /** Expected digest of a download, as `sha256:…`, or the start of a repository's commit. */
  readonly checksum: string
  readonly keepsGitDirectory: boolean
  /** Whether archives are unpacked. When undefined, local archives are unpacked and downloaded ones are not. */
  readonly unpack: boolean | undefined
}

export type Instruction = Action & {
  readonly line: number
  /** The instruction as the build output shows it. */
  readonly shown: string
}

export type InstructionName = Action['is']

interface Body {
  readonly name: InstructionName
  readonly rest: string
  readonly flags: InstructionFlags
  readonly line: Line
  readonly escape: Escape
}

interface Rule {
  readonly read: (body: Body) => Action
  readonly flags?: FlagRules
  /** Whether the instruction may have no arguments. */
  readonly bare?: boolean
}

const COPY_FLAGS = { chown: 'text', chmod: 'text', link: 'flag', exclude: 'list' } as const

const RULES: Readonly<Record<InstructionName, Rule>> = {
  FROM: { read: from, flags: { platform: 'text' } },
  ARG: { read: argument },
  RUN: { read: run, flags: { mount: 'list', network: 'text', security: 'text', device: 'list' } },
  COPY: { read: copy, flags: { ...COPY_FLAGS, from: 'text', parents: 'flag' } },
  ADD: { read: copy, flags: { ...COPY_FLAGS, checksum: 'text', unpack: 'flag', 'keep-git-dir': 'flag' } },
  ENV: { read: ({ rest, escape }) => ({ is: 'ENV', pairs: parsePairs(rest, 'ENV', escape) }) },
  LABEL: { read: ({ rest, escape }) => ({ is: 'LABEL', pairs: parsePairs(rest, 'LABEL', escape) }) },
  CMD: { read: ({ rest }) => ({ is: 'CMD', command: parseCommand(rest) }), bare: true },
  ENTRYPOINT: { read: ({ rest }) => ({ is: 'ENTRYPOINT', command: parseCommand(rest) }), bare: true },
  EXPOSE: { read: ({ rest, escape }) => ({ is: 'EXPOSE', words: rawWords(rest, escape) }) },
  VOLUME: { read: volume },
  WORKDIR: { read: ({ rest }) => ({ is: 'WORKDIR', text: rest }) },
  USER: { read: ({ rest }) => ({ is: 'USER', text: rest }) },
  STOPSIGNAL: { read: ({ rest }) => ({ is: 'STOPSIGNAL', text: rest }) },
  MAINTAINER: { read: ({ rest }) => ({ is: 'MAINTAINER', text: rest }) },
  SHELL: { read: shell },
  HEALTHCHECK: {
    read: ({ rest, flags }) => ({ is: 'HEALTHCHECK', health: readHealthcheck(rest, flags) }),
    flags: HEALTH_FLAGS,
  },
  ONBUILD: { read: trigger },
}

function isInstruction(name: string): name is InstructionName {
  return Object.hasOwn(RULES, name)
}

/**
 * Parses one instruction. Variables are not expanded yet.
 *
 * @throws invalid-argument `bad-instruction`; the message does not contain the line number
 */
export function readInstruction(line: Line, escape: Escape): Instruction {
  const [, word = '', rest = ''] = /^(\S+)\s*([\s\S]*)$/.exec(line.text) ?? []
  const name = word.toUpperCase()
  if (!isInstruction(name)) throw bad(`unknown instruction: ${word}${suggestion(name)}`)
  const rule = RULES[name]
  const { flags, rest: afterFlags } = takeFlags(name, rest, rule.flags ?? {}, escape)
  if (afterFlags === '' && rule.bare !== true) throw bad(`${name} requires at least one argument`)
  return {
    ...rule.read({ name, rest: afterFlags, flags, line, escape }),
    line: line.number,
    shown: `${name} ${rest}`.trimEnd(),
  }
}

function suggestion(name: string): string {
  const close = Object.keys(RULES).find((known) => distance(name, known) <= 2)
  return close === undefined ? '' : ` (did you mean ${close}?)`
}

function from({ rest, flags, escape }: Body): Action {
  const [base = '', as, name = '', ...more] = rawWords(rest, escape)
  if ((as !== undefined && (as.toUpperCase() !== 'AS' || name === '')) || more.length > 0)
    throw bad('FROM requires either one or three arguments')
  if (name !== '' && !/^[a-z][a-z0-9-_.]*$/i.test(name))
    throw bad(`invalid name for build stage: "${name}", name can't start with a number or contain symbols`)
  return { is: 'FROM', base, name: name.toLowerCase(), platform: flags.text('platform') }
}

function argument({ rest, escape }: Body): Action {
  return {
    is: 'ARG',
    arguments: rawWords(rest, escape).map((word) => {
      const equals = word.indexOf('=')
      const name = equals === -1 ? word : word.slice(0, equals)
      if (name === '') throw bad('ARG names can not be blank')
      return { name, value: equals === -1 ? undefined : word.slice(equals + 1) }
    }),
  }
}

function parseCommand(text: string): CommandForm {
  const list = jsonList(text)
  if (list !== undefined) return { form: 'exec', words: list }
  return { form: 'shell', words: [text] }
}

/** Returns the words of an instruction that can have here-documents. */
function splitWords({ rest, line, escape }: Body): readonly string[] {
  return joinDocumentWords(rawWords(rest, escape), (name) => line.documents.some((each) => each.name === name))
}

function run(body: Body): Action {
  const { rest, flags, line } = body
  const common = { is: 'RUN', mounts: flags.list('mount'), network: flags.text('network') } as const
  const network = common.network
  if (!['', 'default', 'none', 'host'].includes(network))
    throw bad(`invalid network mode: "${network}" (allowed: default, none, host)`)
  if (!['', 'sandbox'].includes(flags.text('security')))
    throw bad(`security: "${flags.text('security')}" is not supported (allowed: sandbox)`)
  if (flags.list('device').length > 0) throw bad('RUN --device is not supported: a build gets no devices')
  const [document, ...others] = line.documents
  if (document === undefined) return { ...common, command: parseCommand(rest), script: undefined }
  // When the line holds only a here-document, its content is the script. Otherwise the shell reads the here-document
  // itself.
  const alone = others.length === 0 && splitWords(body).length === 1
  const text = alone ? document.content : `${rest}\n${line.source.slice(line.text.length + 1)}`
  return {
    ...common,
    command: { form: 'shell', words: [text] },
    script: alone && document.isScript ? document : undefined,
  }
}

function checkDocumentName(instruction: string, name: string): void {
  if (name.includes('/') || /^\.{1,2}$/.test(name))
    throw bad(`the name of a heredoc of ${instruction} must be a file name without a path: ${name}`)
}

function copy(body: Body): Action {
  const { name, rest, flags, line } = body
  const isHereDocument = (word: string): boolean => line.documents.length > 0 && DOCUMENT_WORD.test(word)
  const words = jsonList(rest) ?? splitWords(body)
  const destination = words.at(-1)
  if (destination === undefined || words.length < 2)
    throw bad(`${name} requires at least two arguments, but only one was provided. Destination could not be determined`)
  if (isHereDocument(destination)) throw bad(`${name} cannot accept a heredoc as a destination`)
  for (const document of line.documents) checkDocumentName(name, document.name)
  return {
    is: name === 'ADD' ? 'ADD' : 'COPY',
    sources: words.slice(0, -1).filter((word) => !isHereDocument(word)),
    documents: line.documents,
    destination,
    from: flags.text('from'),
    owner: flags.text('chown'),
    mode: flags.text('chmod'),
    excluded: flags.list('exclude'),
    parents: flags.flag('parents') ?? false,
    checksum: flags.text('checksum'),
    keepsGitDirectory: flags.flag('keep-git-dir') ?? false,
    unpack: flags.flag('unpack'),
  }
}

/**
 * Parses `name=value …`, or the old form `name value`, which sets a single name.
 *
 * @throws invalid-argument `bad-instruction` if a value is missing
 */
export function parsePairs(rest: string, instruction: string, escape: Escape): readonly Pair[] {
  const words = rawWords(rest, escape)
  const [first = ''] = words
  if (!first.includes('=')) {
    if (words.length < 2) throw bad(`${instruction} must have two arguments`)
    return [[first, rest.slice(first.length).trim()]]
  }
  return words.map((word) => {
    const equals = word.indexOf('=')
    if (equals === -1) throw bad(`Syntax error - can't find = in "${word}". Must be of the form: name=value`)
    if (equals === 0) throw bad(`${instruction} names can not be blank`)
    return [word.slice(0, equals), word.slice(equals + 1)]
  })
}

function volume({ rest }: Body): Action {
  const words = parseList(rest).map((word) => word.trim())
  if (words.length === 0 || words.includes('')) throw bad('VOLUME specified can not be an empty string')
  return { is: 'VOLUME', words }
}

function shell({ rest }: Body): Action {
  const words = jsonList(rest)
  if (words === undefined) throw bad('SHELL requires the arguments to be in JSON form')
  if (words.length === 0) throw bad('SHELL requires at least one argument')
  return { is: 'SHELL', words }
}

function trigger({ rest, line, escape }: Body): Action {
  const [word = ''] = rest.split(/\s/, 1)
  const name = word.toUpperCase()
  if (name === 'ONBUILD') throw bad("Chaining ONBUILD via `ONBUILD ONBUILD` isn't allowed")
  if (name === 'FROM' || name === 'MAINTAINER') throw bad(`${name} isn't allowed as an ONBUILD trigger`)
  // Parsing the trigger now reports its errors in this build, not in a later one.
  readInstruction({ ...line, text: rest }, escape)
  return { is: 'ONBUILD', trigger: line.source.slice(line.text.length - rest.length) }
}
