/**
 * Splits templates into text and actions. Supports the part of Go's text/template that `--format` needs.
 * https://pkg.go.dev/text/template
 */
import { invalidArgument } from '../../base/errors.ts'

export type Token =
  | { readonly kind: 'field'; readonly path: readonly string[]; readonly at: string }
  | { readonly kind: 'variable'; readonly name: string; readonly path: readonly string[]; readonly at: string }
  | { readonly kind: 'word'; readonly text: string }
  | { readonly kind: 'string'; readonly text: string }
  | { readonly kind: 'number'; readonly value: number }
  | { readonly kind: 'symbol'; readonly text: '|' | '(' | ')' | ':=' | '=' | ',' }

export type Piece =
  | { readonly kind: 'text'; readonly text: string }
  | { readonly kind: 'action'; readonly tokens: readonly Token[]; readonly source: string }

/**
 * Returns an error in Go's format.
 *
 * @param at place in the template: the line (`1`), or the line and column (`1:8`)
 */
export function templateError(message: string, at = '1'): Error {
  return invalidArgument('template', `template parsing error: template: :${at}: ${message}`)
}

/** Splits a template at `{{ … }}`. `{{-` and `-}}` remove the white space next to them. Comments are removed. */
export function splitTemplate(source: string): readonly Piece[] {
  const pieces: Piece[] = []
  let rest = source
  let trimNext = false
  while (rest !== '') {
    const open = rest.indexOf('{{')
    const head = open < 0 ? rest : rest.slice(0, open)
    const trimmed = trimNext ? head.trimStart() : head
    if (open < 0) {
      pieces.push({ kind: 'text', text: trimmed })
      break
    }
    const close = findClosing(rest, open + 2)
    let body = rest.slice(open + 2, close)
    // Offset of the action's first word in the template.
    const start = source.length - rest.length + open + 2 + (/^(?:-\s)?\s*/.exec(body)?.[0].length ?? 0)
    const trimBefore = /^-\s/.test(body)
    trimNext = /\s-$/.test(body)
    body = body.replace(/^-\s/, '').replace(/\s-$/, '').trim()
    pieces.push({ kind: 'text', text: trimBefore ? trimmed.trimEnd() : trimmed })
    if (!body.startsWith('/*')) pieces.push({ kind: 'action', tokens: parseTokens(body, source, start), source: body })
    rest = rest.slice(close + 2)
  }
  return pieces
}

/** Returns the position of the next `}}` that is not in a string. */
function findClosing(text: string, from: number): number {
  let quote = ''
  for (let at = from; at < text.length; at += 1) {
    const char = text[at] ?? ''
    if (quote !== '') {
      if (char === '\\' && quote === '"') at += 1
      else if (char === quote) quote = ''
    } else if (char === '"' || char === '`') quote = char
    else if (text.startsWith('}}', at)) return at
  }
  throw templateError('unclosed action')
}

const PATTERNS: readonly (readonly [
  RegExp,
  (found: RegExpExecArray, at: (offset: number) => string) => Token | undefined,
])[] = [
  [/^\s+/, () => undefined],
  [/^"((?:[^"\\]|\\.)*)"/, (found) => ({ kind: 'string', text: unquote(found[0]) })],
  [/^`([^`]*)`/, (found) => ({ kind: 'string', text: found[1] ?? '' })],
  [/^-?\d+(?:\.\d+)?/, (found) => ({ kind: 'number', value: Number(found[0]) })],
  [
    /^\$([\w]*)((?:\.[\w-]+)*)/,
    (found, at) => ({
      kind: 'variable',
      name: found[1] ?? '',
      path: parsePath(found[2] ?? ''),
      at: at(found[0].length - (found[2] ?? '').length),
    }),
  ],
  [
    /^((?:\.[\w]+)+|\.)/,
    (found, at) => ({ kind: 'field', path: parsePath(found[0]), at: at(Math.max(0, found[0].indexOf('.', 1))) }),
  ],
  [/^(:=|[|(),=])/, (found) => ({ kind: 'symbol', text: found[0] as '|' })],
  [/^\w+/, (found) => ({ kind: 'word', text: found[0] })],
]

function parsePath(text: string): readonly string[] {
  return text.split('.').filter(Boolean)
}

function unquote(text: string): string {
  try {
    return JSON.parse(text) as string
  } catch {
    throw templateError(`invalid syntax: ${text}`)
  }
}

/**
 * Splits an action into tokens.
 *
 * @param start offset of the action's body in the source
 */
function parseTokens(body: string, source: string, start: number): readonly Token[] {
  const tokens: Token[] = []
  let rest = body
  // Go counts lines from 1 and columns from 0. For a nested field, it gives the column of the second name.
  const at = (offset: number): string => {
    const lines = source.slice(0, start + body.length - rest.length + offset).split('\n')
    return `${lines.length}:${Buffer.byteLength(lines.at(-1) ?? '')}`
  }
  while (rest !== '') {
    const matched = PATTERNS.map(([pattern, make]) => ({ found: pattern.exec(rest), make })).find(
      ({ found }) => found !== null,
    )
    if (!matched?.found) throw templateError(`unexpected "${rest[0] ?? ''}" in command`)
    const token = matched.make(matched.found, at)
    if (token !== undefined) tokens.push(token)
    rest = rest.slice(matched.found[0].length)
  }
  return tokens
}
