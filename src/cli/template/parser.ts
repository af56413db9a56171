/** Parses the pieces of a template into a tree. */
import { splitTemplate, templateError, type Piece, type Token } from './lexer.ts'

export type Operand =
  | { readonly is: 'field'; readonly path: readonly string[]; readonly at: string }
  | { readonly is: 'variable'; readonly name: string; readonly path: readonly string[]; readonly at: string }
  | { readonly is: 'literal'; readonly value: string | number | boolean | null }
  | { readonly is: 'function'; readonly name: string }
  | { readonly is: 'pipeline'; readonly pipeline: Pipeline }

/** An operand, or a function with its arguments. */
export type TemplateCommand = readonly Operand[]

export interface Pipeline {
  readonly declares: readonly string[]
  readonly assigns: boolean
  readonly commands: readonly TemplateCommand[]
}

export type TemplateNode =
  | { readonly is: 'text'; readonly text: string }
  | { readonly is: 'print'; readonly pipeline: Pipeline }
  | {
      readonly is: 'if' | 'with' | 'range'
      readonly pipeline: Pipeline
      readonly then: readonly TemplateNode[]
      readonly otherwise: readonly TemplateNode[]
    }
  | { readonly is: 'break' | 'continue' }

export function parseTemplate(source: string): readonly TemplateNode[] {
  const pieces = splitTemplate(source)
  const reader = { pieces, at: 0 }
  const nodes = parseNodes(reader)
  const rest = pieces[reader.at]
  if (rest?.kind === 'action') throw templateError(`unexpected {{${rest.source}}}`)
  return nodes
}

interface Reader {
  readonly pieces: readonly Piece[]
  at: number
}

const BLOCKS = ['if', 'with', 'range'] as const

/** Parses nodes up to an `else`, an `end`, or the end of the template. */
function parseNodes(reader: Reader): readonly TemplateNode[] {
  const nodes: TemplateNode[] = []
  for (;;) {
    const piece = reader.pieces[reader.at]
    if (piece === undefined) return nodes
    if (piece.kind === 'text') {
      reader.at += 1
      if (piece.text !== '') nodes.push({ is: 'text', text: piece.text })
      continue
    }
    const word = wordOf(piece.tokens[0])
    if (word === 'end' || word === 'else') return nodes
    reader.at += 1
    const block = BLOCKS.find((each) => each === word)
    if (block !== undefined) nodes.push(parseBlock(reader, block, piece.tokens.slice(1), true))
    else if (word === 'break' || word === 'continue') nodes.push({ is: word })
    else nodes.push({ is: 'print', pipeline: parsePipeline(piece.tokens) })
  }
}

function wordOf(token: Token | undefined): string | undefined {
  return token?.kind === 'word' ? token.text : undefined
}

/**
 * Parses a block. `consumeEnd` is false for the inner block of `else if`, because it shares the `end` of the outer
 * block.
 */
function parseBlock(
  reader: Reader,
  is: 'if' | 'with' | 'range',
  tokens: readonly Token[],
  consumeEnd: boolean,
): TemplateNode {
  const pipeline = parsePipeline(tokens)
  const then = parseNodes(reader)
  const piece = reader.pieces[reader.at]
  if (piece?.kind !== 'action') throw templateError('unexpected EOF')
  if (wordOf(piece.tokens[0]) === 'end') {
    if (consumeEnd) reader.at += 1
    return { is, pipeline, then, otherwise: [] }
  }
  reader.at += 1
  const next = wordOf(piece.tokens[1])
  const nested = BLOCKS.find((each) => each === next)
  const otherwise =
    nested === undefined ? parseNodes(reader) : [parseBlock(reader, nested, piece.tokens.slice(2), false)]
  const last = reader.pieces[reader.at]
  if (last?.kind !== 'action' || wordOf(last.tokens[0]) !== 'end') throw templateError('unexpected EOF')
  if (consumeEnd) reader.at += 1
  return { is, pipeline, then, otherwise }
}

function isSymbol(token: Token | undefined, text: string): boolean {
  return token?.kind === 'symbol' && token.text === text
}

function parsePipeline(tokens: readonly Token[]): Pipeline {
  const sign = tokens.findIndex((token) => isSymbol(token, ':=') || isSymbol(token, '='))
  const declares =
    sign < 0 ? [] : tokens.slice(0, sign).flatMap((token) => (token.kind === 'variable' ? [token.name] : []))
  const reader = { tokens: tokens.slice(sign + 1), at: 0 }
  const commands = parseCommands(reader)
  if (reader.at < reader.tokens.length) throw templateError('unexpected ")"')
  return { declares, assigns: sign >= 0 && isSymbol(tokens[sign], '='), commands }
}

function parseCommands(reader: { readonly tokens: readonly Token[]; at: number }): readonly TemplateCommand[] {
  const commands: Operand[][] = [[]]
  for (;;) {
    const token = reader.tokens[reader.at]
    if (token === undefined || isSymbol(token, ')')) break
    reader.at += 1
    if (isSymbol(token, '|')) commands.push([])
    else if (isSymbol(token, '(')) {
      const inner = parseCommands(reader)
      if (!isSymbol(reader.tokens[reader.at], ')')) throw templateError('unclosed left paren')
      reader.at += 1
      commands.at(-1)?.push({ is: 'pipeline', pipeline: { declares: [], assigns: false, commands: inner } })
    } else commands.at(-1)?.push(parseOperand(token))
  }
  if (commands.some((command) => command.length === 0)) throw templateError('missing value for command')
  return commands
}

const LITERALS: Readonly<Record<string, boolean | null>> = { true: true, false: false, nil: null }

function parseOperand(token: Token): Operand {
  switch (token.kind) {
    case 'field':
      return { is: 'field', path: token.path, at: token.at }
    case 'variable':
      return { is: 'variable', name: token.name, path: token.path, at: token.at }
    case 'string':
      return { is: 'literal', value: token.text }
    case 'number':
      return { is: 'literal', value: token.value }
    case 'word':
      return token.text in LITERALS
        ? { is: 'literal', value: LITERALS[token.text] ?? null }
        : { is: 'function', name: token.text }
    case 'symbol':
      throw templateError(`unexpected "${token.text}" in operand`)
  }
}
