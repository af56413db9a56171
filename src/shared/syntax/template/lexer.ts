/** Splits templates into text and actions, in linear time. https://pkg.go.dev/text/template */
import { invalidArgument } from '../../base/errors.ts'

/** `at` is an offset in the template. */
export type Token =
  /** `isChained` if it follows a parenthesis without a space, as in `(index .Ports 0).Port`. */
  | { readonly kind: 'field'; readonly path: readonly string[]; readonly at: number; readonly isChained: boolean }
  | { readonly kind: 'variable'; readonly name: string; readonly path: readonly string[]; readonly at: number }
  | { readonly kind: 'word' | 'symbol'; readonly text: string }
  | { readonly kind: 'literal'; readonly value: string | number }

export type Piece =
  { readonly kind: 'text'; readonly text: string } | { readonly kind: 'action'; readonly tokens: readonly Token[] }

/**
 * Returns an error in Go's format. It may quote the template.
 *
 * @param at place in the template: the line (`1`), or the line and column (`1:8`)
 */
export function templateError(message: string, at = '1', facts: Readonly<Record<string, string>> = {}): Error {
  return invalidArgument('template', `template parsing error: template: :${at}: ${message}`, { facts })
}

/** Limits the time and memory for parsing. A larger template is refused. */
const MAX_TOKENS = 200_000

const SPACE = ' \t\r\n'
const END = /[ \t\r\n]-\}\}|\}\}/y
const NAME = String.raw`[\p{L}\p{N}_]+`
const TOKEN = new RegExp(
  [
    String.raw`(?<number>[-+]?\.?\d(?:[eE][-+]|[\w.])*)`,
    String.raw`\$(?<variable>${NAME})?(?<fields>(?:\.${NAME}){0,64})`,
    String.raw`(?<field>(?:\.${NAME}){1,64}|\.)`,
    String.raw`(?<symbol>:=|[|(),=])`,
    String.raw`(?<word>${NAME})`,
  ].join('|'),
  'uy',
)

/**
 * Splits a template at `{{ … }}`. `{{-` and `-}}` remove the white space next to them. Comments are removed.
 *
 * @throws invalid-argument `template` for a syntax error or too many actions
 */
export function splitTemplate(source: string): readonly Piece[] {
  const pieces: Piece[] = []
  const reader = { source, at: 0, tokens: 0 }
  for (let open = source.indexOf('{{'); open >= 0; open = source.indexOf('{{', reader.at)) {
    const trims = /^-[ \t\r\n]/.test(source.slice(open + 2, open + 4))
    let end = open
    while (trims && end > reader.at && SPACE.includes(source.charAt(end - 1))) end -= 1
    pieces.push({ kind: 'text', text: source.slice(reader.at, end) })
    reader.at = open + (trims ? 4 : 2)
    const tokens = readAction(reader)
    if (tokens !== undefined) pieces.push({ kind: 'action', tokens })
  }
  return [...pieces, { kind: 'text', text: source.slice(reader.at) }]
}

interface Reader {
  readonly source: string
  at: number
  tokens: number
}

function take(reader: Reader, pattern: RegExp): RegExpExecArray | null {
  pattern.lastIndex = reader.at
  const found = pattern.exec(reader.source)
  reader.at += found?.[0].length ?? 0
  return found
}

/** Reads up to the end of an action. Returns undefined for a comment. */
function readAction(reader: Reader): readonly Token[] | undefined {
  const { source } = reader
  const tokens: Token[] = []
  let isComment = false
  for (;;) {
    reader.tokens += 1
    if (reader.tokens > MAX_TOKENS) throw templateError('too many actions', '1', { limit: 'has too many actions' })
    // One space is left for the mark that trims.
    take(reader, /[ \t\r\n]*(?=[ \t\r\n])/y)
    const [end] = take(reader, END) ?? []
    if (end !== undefined && end !== '}}') take(reader, /[ \t\r\n]*/y)
    if (end !== undefined) return isComment ? undefined : tokens
    if (take(reader, /[ \t\r\n]/y) !== null) continue
    if (reader.at >= source.length) throw templateError('unclosed action')
    if (isComment) throw templateError('comment ends before closing delimiter')
    isComment = tokens.length === 0 && source.startsWith('/*', reader.at)
    if (isComment) skipComment(reader)
    else tokens.push(readToken(reader))
  }
}

function skipComment(reader: Reader): void {
  const end = reader.source.indexOf('*/', reader.at + 2)
  if (end < 0) throw templateError('unclosed comment')
  reader.at = end + 2
}

function readToken(reader: Reader): Token {
  const { source, at } = reader
  if ('"`\''.includes(source.charAt(at))) return { kind: 'literal', value: readQuoted(reader) }
  const { number, variable = '', fields, field, symbol, word } = take(reader, TOKEN)?.groups ?? {}
  if (number !== undefined) return { kind: 'literal', value: parseNumber(number) }
  const path = (fields ?? field ?? '').split('.').filter(Boolean)
  if (fields !== undefined) return { kind: 'variable', name: variable, path, at: reader.at - fields.length }
  // For a nested field, Go gives the column of the second name.
  if (field !== undefined)
    return { kind: 'field', path, at: at + Math.max(0, field.indexOf('.', 1)), isChained: source[at - 1] === ')' }
  if (symbol !== undefined) return { kind: 'symbol', text: symbol }
  if (word !== undefined) return { kind: 'word', text: word }
  throw templateError(`unexpected "${source.charAt(at)}" in command`)
}

function parseNumber(text: string): number {
  const value = Number(text.replaceAll(/^[-+]|_/g, '').replace(/^0(?=\d+$)/, '0o'))
  if (!Number.isFinite(value)) throw templateError(`bad number syntax: "${text}"`)
  return text.startsWith('-') ? -value : value
}

const ESCAPES: Readonly<Record<string, string>> = { a: '\x07', b: '\b', f: '\f', n: '\n', r: '\r', t: '\t', v: '\v' }

/** Reads a string, or a character such as `'a'`, which is a number. */
function readQuoted(reader: Reader): string | number {
  const { source } = reader
  const quote = source.charAt(reader.at)
  const start = reader.at + 1
  let end = start
  while (end < source.length && source[end] !== quote) end += quote !== '`' && source[end] === '\\' ? 2 : 1
  const written = source.slice(start, end)
  if (end >= source.length || (quote !== '`' && written.includes('\n')))
    throw templateError('unterminated quoted string')
  reader.at = end + 1
  if (quote === '`') return written.replaceAll('\r', '')
  const text = written.replaceAll(
    /\\(x[\da-fA-F]{2}|u[\da-fA-F]{4}|U00(?:0[\da-fA-F]|10)[\da-fA-F]{4}|[0-3][0-7]{2}|.)/g,
    (_whole, code: string) => {
      if (code.length > 1)
        return String.fromCodePoint(/^\d/.test(code) ? parseInt(code, 8) : parseInt(code.slice(1), 16))
      const letter = code === quote || code === '\\' ? code : ESCAPES[code]
      if (letter === undefined) throw templateError('invalid syntax')
      return letter
    },
  )
  if (quote === '"') return text
  if (!/^.$/su.test(text)) throw templateError('malformed character constant')
  return text.codePointAt(0) ?? 0
}
