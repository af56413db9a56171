/** Replaces the values of variables by their names, in texts that may reach the log of a CI job. */
import {
  parseKey,
  type ReleaseVariables,
  type VariableFile,
  type VariableSources,
} from '../../api-types/stack-variables.ts'
import { expandLines, type Expansion } from '../env-file.ts'
import { listNames } from '../interpolate.ts'
import { Expander } from './expand.ts'
import { unlessInvalid } from './templates.ts'

/** The names of variables, by their values. */
export type NamesByValue = ReadonlyMap<string, string>

const PASSWORD_NAME = /(PASS|PASSWORD|PASSWD|PASSPHRASE|PWD?|SECRET|TOKEN|KEY|KEY_BASE|AUTH|CREDENTIALS?|SALT)$/i
const URL_WITH_LOGIN = /:\/\/[^\s/@]*:[^\s/@]+@/
/** As in `USE_AUTH=1`. */
const SWITCH = /^(\d|true|false|yes|no|on|off)$/i
const PUBLIC_NAME = /(^|_)(DOMAIN|FQDN|HOST|HOSTNAME|PORT|TAG|VERSION)$/i
const PUBLIC_VALUE = /^[\w.:-]+$/
const BARE_URL = /^https?:\/\/[\w.-]+(:\d+)?\/?$/
/** In a program's output, a shorter value counts only as a whole word. */
const MIN_DISTINCT_LENGTH = 8
/** These limit the time for a deployer's variables. A text that exceeds one is hidden completely. */
const MAX_VALUES = 2_000
const MAX_MATCHES = 10
const MAX_TEXT_LENGTH = 4_096
/** So many characters of a password's start or end count as a piece of it, if a cut is near enough. */
const PIECE_LENGTH = 3

export const toReference = (name: string): string => `\${${name}}`

/** Returns true for an image's tag, a port or a domain. */
export function isPublicValue({ InImages }: Pick<ReleaseVariables, 'InImages'>, name: string, value: string): boolean {
  return (PUBLIC_NAME.test(name) && PUBLIC_VALUE.test(value)) || BARE_URL.test(value) || InImages.includes(name)
}

/**
 * Returns the values to hide in the output of a program. Hiding every value would make that unreadable, so these are
 * the likely passwords, and the long values in commands.
 * @throws invalid-argument `compose-file`; the errors of `expansion`
 */
export function listPasswords(record: ReleaseVariables, expansion: Expansion = {}): NamesByValue {
  const words = record.Services.flatMap(({ Commands }) => Commands.flatMap(({ Words }) => Words))
  const inCommands = new Set(words.flatMap(listNames))
  const isPassword = (name: string, value: string): boolean => {
    if (value === '' || SWITCH.test(value)) return false
    if (PASSWORD_NAME.test(name) || URL_WITH_LOGIN.test(value)) return true
    return inCommands.has(name) && value.length >= MIN_DISTINCT_LENGTH && !isPublicValue(record, name, value)
  }
  const sources = [record.Sources, record.Settings?.Sources].filter((each) => each !== undefined)
  const variables = sources.flatMap((each) => listVariables(each, expansion))
  const passwords = variables.filter(([name, value]) => isPassword(name, value))
  return new Map(passwords.flatMap(([name, value]) => withLines(value).map((text) => [text, name] as const)))
}

/** A log has a private key as single lines. */
function withLines(value: string): readonly string[] {
  return [value, ...value.split(/\r?\n/).filter((line) => line.length >= MIN_DISTINCT_LENGTH)]
}

function listVariables(sources: VariableSources, expansion: Expansion): readonly (readonly [string, string])[] {
  const { Stack, Shell, Defaults, EnvFiles } = sources
  const { lookup } = new Expander(sources, expansion)
  const names = [...Object.keys(Shell), ...Defaults.flatMap(({ Lines }) => Lines.map(({ Name }) => Name))]
  // A file that needs the variables of another one is invalid by itself.
  const readFile = ({ Lines }: VariableFile) => [...(unlessInvalid(() => expandLines(Lines, lookup, expansion)) ?? [])]
  return [
    ...EnvFiles.flatMap(readFile),
    ...Object.entries(Stack).map(([key, value]) => [parseKey(key).name, value] as const),
    ...names.map((name) => [name, lookup(name) ?? ''] as const),
  ]
}

/** Hides the result of `listPasswords` in a program's output. A shortened text must have `…` at its cut. */
export function hidePasswords(text: string, passwords: NamesByValue): string {
  const toPattern = (value: string): string =>
    value.length < MIN_DISTINCT_LENGTH ? `(?<![A-Za-z\\d])${RegExp.escape(value)}(?![A-Za-z\\d])` : RegExp.escape(value)
  const hidden = replaceValues(text, passwords, toPattern)
  if (hidden === undefined) return '(hidden)'
  const values = [...passwords.keys()]
  return values.reduce(withoutCutEnd, values.reduce(withoutCutStart, hidden))
}

/** Moves the last cut of a text back, if it may lie in the password. Dropping too much keeps the time linear. */
function withoutCutStart(text: string, password: string): string {
  const cut = text.lastIndexOf('…')
  for (let at = Math.max(0, cut - password.length + 1); at < cut; at += 1) {
    const piece = text.slice(at, Math.min(at + PIECE_LENGTH, cut))
    if (password.startsWith(piece)) return text.slice(0, at) + text.slice(cut)
  }
  return text
}

/** The same for the first cut of a text that has lost its beginning. */
function withoutCutEnd(text: string, password: string): string {
  const afterCut = text.indexOf('…') + 1
  if (afterCut === 0) return text
  for (let at = Math.min(text.length, afterCut + password.length - 1); at > afterCut; at -= 1) {
    const piece = text.slice(Math.max(at - PIECE_LENGTH, afterCut), at)
    if (password.endsWith(piece)) return text.slice(0, afterCut) + text.slice(at)
  }
  return text
}

/** Replaces each occurrence of the values. Returns undefined if the text must be hidden completely. */
export function replaceValues(
  text: string,
  names: NamesByValue,
  toPattern = (value: string): string => RegExp.escape(value),
): string | undefined {
  if (names.size > MAX_VALUES) return undefined
  const found = [...names.keys()].filter((value) => text.includes(value))
  if (found.length === 0) return text
  if (found.length > MAX_MATCHES || text.length > MAX_TEXT_LENGTH) return undefined
  // One value may be the start of another.
  const patterns = found.sort((a, b) => b.length - a.length).map(toPattern)
  return text.replaceAll(new RegExp(patterns.join('|'), 'g'), (value) => toReference(names.get(value) ?? ''))
}
