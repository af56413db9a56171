/** Parses `.env` and the files of `env_file`. Follows compose-spec, 05-services.md ("Env_file format"). */
import type { VariableLine } from '../api-types/stack-variables.ts'
import { invalidArgument } from '../base/errors.ts'
import { hasInvalidBytes, invalidEncoding } from '../base/text.ts'
import { escapeDollars, interpolate, listNames, valueOf, type Environment } from './interpolate.ts'
import { createSizeLimit } from './limits.ts'

const BLANK = /\s*(?:#.*\s*)*/y
const NAME = /(?:export[ \t]+)?([\w.[\]-]+)[ \t]*(?:([=:])[ \t]*|(?=#|\r?$))/my
/**
 * Quoted values may span several lines. As in Compose, a value ends at its closing quote, and another entry may follow.
 * A single word there is skipped: it may be the rest of a password, which must not be recorded as a name.
 */
const QUOTED =
  /(?:'((?:\\'|[^'])*)'|"([^"\\]*(?:\\[^][^"\\]*)*)")[ \t]*(?:[\w.[\]-]+(?=[ \t]*\r?$)|(?=#|\r?$|[\w.[\]-]+=))/my
/** Without quotes, a comment needs a space before it. */
const PLAIN = /(?!['"]).*?(?=$|(?<=[ \t])#)/my
const ESCAPES: Readonly<Record<string, string>> = { n: '\n', r: '\r', t: '\t', '\\': '\\', '"': '"', $: '$$' }

export type Lookup = (name: string) => string | undefined

export interface EnvLine extends VariableLine {
  /** As `file:line`. */
  readonly place?: string
}

export interface Expansion {
  /** Called for a `$NAME` that is not set, which is often part of a password. */
  readonly warn?: ((text: string) => void) | undefined
  /** Called before each line, with the length that its value can have at most. */
  readonly spend?: (length: number) => void
}

/**
 * Returns the variables of a file. `$NAME` and a name without a value are read from `outer`, or else from earlier
 * lines.
 *
 * @throws invalid-argument `compose-file`. Errors and warnings name the line, but do not show it: it may be a secret
 */
export function parseEnvFile(
  text: string,
  path: string,
  outer: Environment,
  warn?: (text: string) => void,
): Readonly<Record<string, string>> {
  return Object.fromEntries(expandLines(parseEnvLines(text, path), (name) => valueOf(outer, name), { warn }))
}

/** Returns the entries of a file, with their `$NAME` still in them. @throws invalid-argument `compose-file` */
export function parseEnvLines(text: string, path: string): readonly EnvLine[] {
  const lines: EnvLine[] = []
  let at = 0
  const take = (pattern: RegExp): RegExpExecArray | null => {
    pattern.lastIndex = at
    const found = pattern.exec(text)
    at += found?.[0].length ?? 0
    return found
  }
  let line = 1
  let entryStart = 0
  for (take(BLANK); at < text.length; take(BLANK)) {
    line += text.slice(entryStart, at).split('\n').length - 1
    entryStart = at
    const place = `${path}:${line}`
    const [, name, separator] = take(NAME) ?? []
    const written = separator === undefined ? undefined : (take(QUOTED) ?? take(PLAIN))
    const isMalformed = name === undefined || written === null
    const entry = text.slice(entryStart, isMalformed ? undefined : at)
    if (hasInvalidBytes(isMalformed ? entry.replace(/\n[^]*/, '') : entry)) throw invalidEncoding(place)
    if (isMalformed)
      throw invalidArgument('compose-file', `${place}: expected NAME=value, NAME='value' or NAME="value"`)
    lines.push({ Name: name, place, ...(written && { Template: toTemplate(written) }) })
  }
  return lines
}

function toTemplate([plain, literal, quoted]: RegExpExecArray): string {
  if (literal !== undefined) return escapeDollars(literal.replaceAll("\\'", "'"))
  return quoted?.replaceAll(/\\(.)/g, (whole, letter: string) => ESCAPES[letter] ?? whole) ?? plain.trimEnd()
}

/** Returns the variables that a line refers to. */
export const listReferences = ({ Name, Template }: VariableLine): readonly string[] =>
  Template === undefined ? [Name] : listNames(Template)

/** @throws invalid-argument `compose-file` */
export function expandLines(lines: readonly EnvLine[], outer: Lookup, expansion: Expansion): Map<string, string> {
  const variables = new Map<string, string>()
  const size = createSizeLimit()
  const limited = { spend: (length: number) => size.spend(length), ...expansion }
  for (const line of lines) {
    const value = expandLine(line, (name) => outer(name) ?? variables.get(name), limited)
    if (value !== undefined) variables.set(line.Name, value)
  }
  return variables
}

/** Returns undefined for a name without a value that is not set. @throws invalid-argument `compose-file` */
export function expandLine(line: EnvLine, lookup: Lookup, { warn, spend }: Expansion): string | undefined {
  const { Name, Template, place = Name } = line
  const known = listReferences(line).map((name) => [name, lookup(name)] as const)
  spend?.(known.reduce((sum, [, value = '']) => sum + value.length, Name.length + (Template?.length ?? 0)))
  if (Template === undefined) return lookup(Name)
  const unset: string[] = []
  const value = expand(Template, Object.fromEntries(known), place, (name) => unset.push(name))
  if (unset.length > 0)
    warn?.(`${place}: a variable in this value is not set, and becomes empty; use single quotes to keep a $`)
  return value
}

function expand(text: string, known: Environment, place: string, onUnset: (name: string) => void): string {
  try {
    return interpolate(text, known, place, onUnset)
  } catch (cause) {
    const advice = 'a ${…} in this value is not valid, or requires a variable that is not set'
    throw invalidArgument('compose-file', `${place}: ${advice}; use single quotes to keep a $`, { cause })
  }
}
