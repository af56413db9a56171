/** Replaces `${NAME}` in compose files. Follows compose-spec, 12-interpolation.md. */
import { invalidArgument } from '../base/errors.ts'

export type Environment = Readonly<Record<string, string | undefined>>

/** Maximum depth of defaults within defaults. A deeper file is reported as an error. */
const MAX_DEPTH = 20

interface Interpolation {
  readonly environment: Environment
  readonly place: string
  readonly onUnset: ((name: string) => void) | undefined
}

/**
 * Replaces `$NAME`, `${NAME}`, `${NAME:-default}`, `${NAME-default}`, `${NAME:?error}`, `${NAME?error}`, `${NAME:+set}`
 * and `${NAME+set}`. `$$` becomes a dollar sign, and a `$` that starts no variable stays.
 *
 * @param place where the text is, for errors. They do not show the text, which may be a password
 * @param onUnset called for a variable without a default that is not set
 * @throws invalid-argument `interpolation` if the syntax is invalid or a required variable has no value
 */
export function interpolate(
  text: string,
  environment: Environment,
  place: string,
  onUnset?: (name: string) => void,
): string {
  return expand(text, { environment, place, onUnset }, 0)
}

function expand(text: string, context: Interpolation, depth: number): string {
  if (depth > MAX_DEPTH) throw invalid(context)
  const start = /\$(\$|\{|[A-Za-z_]\w*)/g
  let result = ''
  let at = 0
  for (let found = start.exec(text); found !== null; found = start.exec(text)) {
    const [, word = ''] = found
    result += text.slice(at, found.index)
    if (word === '{') {
      const end = closingBrace(text, start.lastIndex)
      if (end < 0) throw invalid(context)
      result += substitute(text.slice(start.lastIndex, end), context, depth)
      start.lastIndex = end + 1
    } else result += word === '$' ? word : substitute(word, context, depth)
    at = start.lastIndex
  }
  return result + text.slice(at)
}

function invalid({ place }: Interpolation): Error {
  return invalidArgument(
    'interpolation',
    `invalid interpolation format for ${place}: write \${NAME} or \${NAME:-default}; you may need to escape any $ with another $`,
  )
}

/** Braces in a default come in pairs, as in `${SETTINGS:-{"a":1}}`. If they do not, the last one ends the variable. */
function closingBrace(text: string, from: number): number {
  let depth = 1
  let last = -1
  for (let at = from; at < text.length && depth > 0; at += 1) {
    if (text[at] === '{') depth += 1
    else if (text[at] === '}') {
      depth -= 1
      last = at
    }
  }
  return last
}

export const valueOf = (environment: Environment, name: string): string | undefined =>
  Object.hasOwn(environment, name) ? environment[name] : undefined

function substitute(inner: string, context: Interpolation, depth: number): string {
  const found = /^([A-Za-z_]\w*)(?:(:?[-?+])(.*))?$/s.exec(inner)
  if (found?.[1] === undefined) throw invalid(context)
  const [, name, operator = '', word = ''] = found
  const value = valueOf(context.environment, name)
  const present = operator.startsWith(':') ? value !== undefined && value !== '' : value !== undefined
  switch (operator.at(-1)) {
    case '-':
      return present ? (value ?? '') : expand(word, context, depth + 1)
    case '+':
      return present ? expand(word, context, depth + 1) : ''
    case '?':
      if (present) return value ?? ''
      throw invalidArgument(
        'interpolation',
        `${context.place}: required variable ${name} is missing a value: ${expand(word, context, depth + 1)}`,
        { facts: { variable: name } },
      )
    default:
      if (value === undefined) context.onUnset?.(name)
      return value ?? ''
  }
}

const REFERENCE = /\$(?:\$|([A-Za-z_]\w*)|\{([A-Za-z_]\w*)(\})?)/g

/** Returns the name of each reference to a variable, also of those in defaults. */
export const listNames = (text: string): readonly string[] =>
  [...text.matchAll(REFERENCE)].flatMap(([, bare, braced]) => bare ?? braced ?? [])

/** Returns the names of the references that have no default. */
export const listRequiredNames = (text: string): readonly string[] =>
  [...text.matchAll(REFERENCE)].flatMap(([, bare, braced, end]) => bare ?? (end && braced) ?? [])

/** Returns a text that `interpolate` turns into this value. */
export const escapeDollars = (value: string): string => value.replaceAll('$', () => '$$')

/** Changes every string with a `$` in a parsed file, but not the keys. */
export function interpolateTree(
  value: unknown,
  change: (text: string, path: Path) => string,
  path: Path = [],
): unknown {
  if (typeof value === 'string') return value.includes('$') ? change(value, path) : value
  if (Array.isArray(value)) return value.map((each, index) => interpolateTree(each, change, [...path, index]))
  if (typeof value !== 'object' || value === null) return value
  return Object.fromEntries(
    Object.entries(value).map(([key, each]) => [key, interpolateTree(each, change, [...path, key])]),
  )
}

/** Formats a path, such as `services.web.ports[0]`. */
export function formatPlace(path: Path): string {
  return path.reduce<string>(
    (text, key) => (typeof key === 'number' ? `${text}[${String(key)}]` : text === '' ? key : `${text}.${key}`),
    '',
  )
}

export type Path = readonly (string | number)[]
