/** Replaces `${NAME}` in compose files. Follows compose-spec, 12-interpolation.md. */
import { invalidArgument } from '../base/errors.ts'

export type Environment = Readonly<Record<string, string | undefined>>

/** Maximum depth of defaults within defaults. A deeper file is reported as an error. */
const MAX_DEPTH = 20

/**
 * Replaces `$NAME`, `${NAME}`, `${NAME:-default}`, `${NAME-default}`, `${NAME:?error}`, `${NAME?error}`, `${NAME:+set}`
 * and `${NAME+set}`. `$$` becomes a dollar sign.
 *
 * @param place path of the text for errors, such as `services.web.image`
 */
export function interpolate(text: string, environment: Environment, place: string, depth = 0): string {
  if (depth > MAX_DEPTH) throw invalid(text, place)
  let result = ''
  for (let at = 0; at < text.length;) {
    if (text[at] !== '$') {
      result += text[at] ?? ''
      at += 1
    } else if (text[at + 1] === '$') {
      result += '$'
      at += 2
    } else if (text[at + 1] === '{') {
      const end = closingBrace(text, at + 2)
      if (end < 0) throw invalid(text, place)
      result += braced(text.slice(at + 2, end), environment, place, depth, text)
      at = end + 1
    } else {
      const name = /^[A-Za-z_]\w*/.exec(text.slice(at + 1))?.[0]
      if (name === undefined) throw invalid(text, place)
      result += environment[name] ?? ''
      at += name.length + 1
    }
  }
  return result
}

function invalid(text: string, place: string): Error {
  return invalidArgument(
    'interpolation',
    `invalid interpolation format for ${place}: "${text}"; you may need to escape any $ with another $`,
  )
}

function closingBrace(text: string, from: number): number {
  let depth = 1
  for (let at = from; at < text.length; at += 1) {
    if (text[at] === '$' && text[at + 1] === '{') depth += 1
    else if (text[at] === '}') depth -= 1
    if (depth === 0) return at
  }
  return -1
}

function braced(inner: string, environment: Environment, place: string, depth: number, whole: string): string {
  const found = /^([A-Za-z_]\w*)(?:(:?[-?+])(.*))?$/s.exec(inner)
  if (found?.[1] === undefined) throw invalid(whole, place)
  const [, name, operator = '', word = ''] = found
  const value = environment[name]
  const present = operator.startsWith(':') ? value !== undefined && value !== '' : value !== undefined
  switch (operator.at(-1)) {
    case '-':
      return present ? (value ?? '') : interpolate(word, environment, place, depth + 1)
    case '+':
      return present ? interpolate(word, environment, place, depth + 1) : ''
    case '?':
      if (present) return value ?? ''
      throw invalidArgument(
        'interpolation',
        `required variable ${name} is missing a value: ${interpolate(word, environment, place, depth + 1)}`,
        { facts: { place } },
      )
    default:
      return value ?? ''
  }
}

/**
 * Interpolates every string of a parsed file, but not the keys.
 *
 * @param where returns the file and line of a path, for errors
 */
export function interpolateTree(
  value: unknown,
  environment: Environment,
  where: (path: Path) => string = () => '',
  path: Path = [],
): unknown {
  if (typeof value === 'string') {
    // Only look up the line for strings with a variable, because most have none.
    return value.includes('$') ? interpolate(value, environment, `${formatPlace(path)} (${where(path)})`) : value
  }
  if (Array.isArray(value))
    return value.map((each, index) => interpolateTree(each, environment, where, [...path, index]))
  if (typeof value !== 'object' || value === null) return value
  return Object.fromEntries(
    Object.entries(value).map(([key, each]) => [key, interpolateTree(each, environment, where, [...path, key])]),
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
