/** Parses the pieces of a template into a tree. As in Go, unknown functions and variables are errors already here. */
import { splitTemplate, templateError, type Piece, type Token } from './lexer.ts'

export type Operand =
  /** The fields in `path` of a value. Without `of`, the value is the dot. */
  | { readonly is: 'field'; readonly of?: Operand; readonly path: readonly string[]; readonly at: number }
  /** Each declaration has its own slot. Slot 0 is `$`. */
  | { readonly is: 'variable'; readonly slot: number }
  | { readonly is: 'literal'; readonly value: string | number | boolean | null }
  | { readonly is: 'function'; readonly name: string }
  | { readonly is: 'pipeline'; readonly pipeline: Pipeline }

/** An operand, or a function with its arguments. */
export type TemplateCommand = readonly Operand[]

export interface Pipeline {
  /** The slots of the variables that get the result. */
  readonly sets: readonly number[]
  readonly commands: readonly TemplateCommand[]
}

export interface TemplateBlock {
  readonly is: 'if' | 'with' | 'range'
  readonly pipeline: Pipeline
  readonly then: readonly TemplateNode[]
  readonly otherwise: readonly TemplateNode[]
}

export type TemplateNode =
  | { readonly is: 'text'; readonly text: string }
  | { readonly is: 'print'; readonly pipeline: Pipeline }
  | TemplateBlock
  | { readonly is: 'template'; readonly name: string; readonly pipeline: Pipeline | undefined }
  | { readonly is: 'break' | 'continue' }

export interface ParsedTemplate {
  readonly nodes: readonly TemplateNode[]
  /** The templates of `define` and `block`. */
  readonly defined: ReadonlyMap<string, readonly TemplateNode[]>
}

/** Limit for blocks, parentheses and calls of templates within each other. It keeps the stack from overflowing. */
export const MAX_NESTING = 200
export const tooDeep = (): Error => templateError('exceeded maximum depth', '1', { limit: 'is nested too deeply' })

const BLOCKS = ['if', 'with', 'range'] as const
const LITERALS = new Map<string, boolean | null>([
  ['true', true],
  ['false', false],
  ['nil', null],
])

const wordOf = (token: Token | undefined): string | undefined => (token?.kind === 'word' ? token.text : undefined)
const isSymbol = (token: Token | undefined, text: string): boolean => token?.kind === 'symbol' && token.text === text

/** The variables that a block declares, by name. */
interface Scope {
  readonly slots: Map<string, number>
  readonly outer?: Scope
  readonly depth: number
  readonly isInLoop: boolean
}

function inner(outer: Scope, isInLoop = outer.isInLoop): Scope {
  if (outer.depth >= MAX_NESTING) throw tooDeep()
  return { slots: new Map(), outer, depth: outer.depth + 1, isInLoop }
}

const topScope = (depth: number): Scope => inner({ slots: new Map([['', 0]]), depth, isInLoop: false })

function slotOf(scope: Scope | undefined, name: string): number {
  if (scope === undefined) throw templateError(`undefined variable "$${name}"`)
  return scope.slots.get(name) ?? slotOf(scope.outer, name)
}

interface TokenReader {
  readonly tokens: readonly Token[]
  at: number
}

export function parseTemplate(source: string, isFunction: (name: string) => boolean): ParsedTemplate {
  return new Parser(splitTemplate(source), isFunction).parse()
}

class Parser {
  readonly #pieces: readonly Piece[]
  readonly #isFunction: (name: string) => boolean
  readonly #defined = new Map<string, readonly TemplateNode[]>()
  #at = 0
  #slots = 0

  constructor(pieces: readonly Piece[], isFunction: (name: string) => boolean) {
    this.#pieces = pieces
    this.#isFunction = isFunction
  }

  parse(): ParsedTemplate {
    const { nodes, end } = this.#list(topScope(0))
    if (end !== undefined) throw templateError(`unexpected {{${wordOf(end[0]) ?? ''}}}`)
    return { nodes, defined: this.#defined }
  }

  /** Parses nodes up to an `else`, an `end`, or the end of the template. */
  #list(scope: Scope): { readonly nodes: readonly TemplateNode[]; readonly end?: readonly Token[] } {
    const nodes: TemplateNode[] = []
    for (let piece = this.#pieces[this.#at++]; piece !== undefined; piece = this.#pieces[this.#at++]) {
      if (piece.kind === 'text') {
        if (piece.text !== '') nodes.push({ is: 'text', text: piece.text })
      } else if (['end', 'else'].includes(wordOf(piece.tokens[0]) ?? '')) return { nodes, end: piece.tokens }
      else nodes.push(...this.#action(piece.tokens, scope))
    }
    return { nodes }
  }

  #untilEnd(scope: Scope): readonly TemplateNode[] {
    const { nodes, end } = this.#list(scope)
    if (end === undefined) throw templateError('unexpected EOF')
    if (end.length > 1 || wordOf(end[0]) !== 'end') throw templateError('expected {{end}}')
    return nodes
  }

  #action(tokens: readonly Token[], scope: Scope): readonly TemplateNode[] {
    const word = wordOf(tokens[0])
    const block = BLOCKS.find((each) => each === word)
    if (block !== undefined) return [this.#block(block, tokens.slice(1), scope)]
    if (word === 'define' || word === 'block' || word === 'template') return this.#template(word, tokens, scope)
    if (word !== 'break' && word !== 'continue') return [{ is: 'print', pipeline: this.#wholePipeline(tokens, scope) }]
    if (!scope.isInLoop || tokens.length > 1) throw templateError(`{{${word}}} outside {{range}}`)
    return [{ is: word }]
  }

  #block(is: TemplateBlock['is'], tokens: readonly Token[], outer: Scope): TemplateBlock {
    const scope = inner(outer)
    const pipeline = this.#wholePipeline(tokens, scope, is === 'range')
    const { nodes: then, end } = this.#list(inner(scope, is === 'range' || scope.isInLoop))
    if (end === undefined) throw templateError('unexpected EOF')
    const first = wordOf(end[0])
    const next = wordOf(end[1])
    // `else if` shares the `end` of its outer block.
    if (first === 'else' && next === is && is !== 'range')
      return { is, pipeline, then, otherwise: [this.#block(is, end.slice(2), scope)] }
    if (end.length > 1) throw templateError(`unexpected words in ${first ?? ''}`)
    return { is, pipeline, then, otherwise: first === 'else' ? this.#untilEnd(inner(scope)) : [] }
  }

  #template(word: string, [, quoted, ...rest]: readonly Token[], scope: Scope): readonly TemplateNode[] {
    const name = quoted?.kind === 'literal' ? quoted.value : undefined
    if (typeof name !== 'string' || (word === 'define' && (rest.length > 0 || scope.depth > 1)))
      throw templateError(`unexpected words in ${word} clause`)
    const pipeline = rest.length > 0 || word === 'block' ? this.#wholePipeline(rest, scope) : undefined
    if (word !== 'template') this.#defined.set(name, this.#untilEnd(topScope(scope.depth)))
    return word === 'define' ? [] : [{ is: 'template', name, pipeline }]
  }

  #wholePipeline(tokens: readonly Token[], scope: Scope, isRange = false): Pipeline {
    const signAt = isRange && isSymbol(tokens[1], ',') ? 3 : 1
    const sign = [':=', '='].find((each) => isSymbol(tokens[signAt], each))
    const names = (sign === undefined ? [] : signAt === 1 ? [tokens[0]] : [tokens[0], tokens[2]]).map((token) => {
      if (token?.kind !== 'variable' || token.path.length > 0) throw templateError('only variables can be set')
      return token.name
    })
    const reader = { tokens, at: sign === undefined ? 0 : signAt + 1 }
    const commands = this.#commands(reader, scope)
    if (reader.at < tokens.length) throw templateError('unexpected right paren')
    if (sign === ':=') for (const name of names) scope.slots.set(name, (this.#slots += 1))
    return { sets: names.map((name) => slotOf(scope, name)), commands }
  }

  #commands(reader: TokenReader, scope: Scope): readonly TemplateCommand[] {
    const commands: Operand[][] = [[]]
    for (let token = reader.tokens[reader.at]; token && !isSymbol(token, ')'); token = reader.tokens[reader.at]) {
      reader.at += 1
      if (isSymbol(token, '|')) commands.push([])
      else commands.at(-1)?.push(isSymbol(token, '(') ? this.#group(reader, scope) : this.#operand(token, scope))
    }
    if (commands.some((command) => command.length === 0)) throw templateError('missing value for command')
    return commands
  }

  #group(reader: TokenReader, scope: Scope): Operand {
    const group: Operand = { is: 'pipeline', pipeline: { sets: [], commands: this.#commands(reader, inner(scope)) } }
    if (!isSymbol(reader.tokens[reader.at], ')')) throw templateError('unclosed left paren')
    const next = reader.tokens[reader.at + 1]
    const isChained = next?.kind === 'field' && next.isChained
    reader.at += isChained ? 2 : 1
    return isChained ? { is: 'field', of: group, path: next.path, at: next.at } : group
  }

  #operand(token: Token, scope: Scope): Operand {
    switch (token.kind) {
      case 'field':
        return { is: 'field', path: token.path, at: token.at }
      case 'variable':
        return { is: 'field', of: { is: 'variable', slot: slotOf(scope, token.name) }, path: token.path, at: token.at }
      case 'literal':
        return { is: 'literal', value: token.value }
      case 'word':
        if (LITERALS.has(token.text)) return { is: 'literal', value: LITERALS.get(token.text) ?? null }
        if (!this.#isFunction(token.text)) throw templateError(`function "${token.text}" not defined`)
        return { is: 'function', name: token.text }
      case 'symbol':
        throw templateError(`unexpected "${token.text}" in operand`)
    }
  }
}
