/** Parses `.env` and the files of `env_file`. Follows compose-spec, 05-services.md ("Env_file format"). */
import { invalidArgument } from '../base/errors.ts'
import { interpolate, valueOf, type Environment } from './interpolate.ts'

const BLANK = /\s*(?:#.*\s*)*/y
const NAME = /(?:export[ \t]+)?([\w.[\]-]+)[ \t]*(?:([=:])[ \t]*|(?=#|\r?$))/my
/** Quoted values may span several lines. Without quotes, a comment needs a space before it. */
const VALUE =
  /(?:'((?:\\'|[^'])*)'|"((?:\\[^]|[^"\\])*)")(?=[ \t]*(?:#|\r?$))|(?!['"])(.*?)(?=[ \t]*\r?$|[ \t]*(?<=[ \t])#)/my
const ESCAPES: Readonly<Record<string, string>> = { n: '\n', r: '\r', t: '\t', '\\': '\\', '"': '"', $: '$$' }

/**
 * Returns the variables of a file. `$NAME` and a name without a value are read from `outer`, or else from earlier lines.
 *
 * @param warn called for a `$NAME` that is not set, which is often part of a password
 * @throws invalid-argument `compose-file`. Errors and warnings name the line, but do not show it: it may be a secret
 */
export function parseEnvFile(
  text: string,
  path: string,
  outer: Environment,
  warn?: (text: string) => void,
): Readonly<Record<string, string>> {
  const variables = new Map<string, string>()
  let at = 0
  const take = (pattern: RegExp): RegExpExecArray | null => {
    pattern.lastIndex = at
    const found = pattern.exec(text)
    at += found?.[0].length ?? 0
    return found
  }
  for (take(BLANK); at < text.length; take(BLANK)) {
    const place = `${path}:${text.slice(0, at).split('\n').length}`
    const [, name, separator] = take(NAME) ?? []
    const written = separator === undefined ? undefined : take(VALUE)
    if (name === undefined || written === null)
      throw invalidArgument('compose-file', `${place}: expected NAME=value, NAME='value' or NAME="value"`)
    const known = { ...Object.fromEntries(variables), ...outer }
    const value = written === undefined ? valueOf(outer, name) : toValue(written, known, place, warn)
    if (value !== undefined) variables.set(name, value)
  }
  return Object.fromEntries(variables)
}

function toValue(written: RegExpExecArray, known: Environment, place: string, warn?: (text: string) => void): string {
  const [, literal, quoted, plain = ''] = written
  if (literal !== undefined) return literal.replaceAll("\\'", "'")
  const unescaped = quoted?.replaceAll(/\\(.)/g, (whole, letter: string) => ESCAPES[letter] ?? whole) ?? plain
  const unset: string[] = []
  const value = expand(unescaped, known, place, (name) => unset.push(name))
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
