/**
 * Executes Go's templates (text/template), for `--format` and for the specs, secrets and configs of services. Pure.
 *
 * A template is parsed once and executed for each object. A caller with hostile templates passes a `budget`, and must
 * not show errors to others: they may quote the template. Errors about a limit have the fact `limit`.
 */
import {
  FIXED_ARGUMENTS,
  formatText,
  GO_FUNCTIONS,
  isTruthy,
  listEntries,
  sizeOf,
  type TemplateFunction,
} from './functions.ts'
import { templateError } from './lexer.ts'
import { MAX_NESTING, parseTemplate, tooDeep, type Operand, type ParsedTemplate, type Pipeline } from './parser.ts'
import type { TemplateBlock, TemplateCommand, TemplateNode } from './parser.ts'

export interface Template {
  /** Returns the output for an object. @throws invalid-argument `template` */
  execute(data: unknown): string
}

/** The remaining budget for templates. Executions count it down, and fail when it is used up. */
export interface TemplateBudget {
  /** Operands, actions and rounds of loops. Long arguments count for several. */
  steps: number
  /** The output, and the strings that functions return. */
  characters: number
}

export interface TemplateOptions {
  /** Functions in addition to Go's built-in functions. */
  readonly functions?: Readonly<Record<string, TemplateFunction>>
  /**
   * The behaviour when a field is missing. `keys` throws Go's error for a missing map key, as in `docker inspect`.
   * `fields` throws Go's error for a missing struct field, as in lists. Otherwise `<no value>` is printed.
   */
  readonly strict?: 'keys' | 'fields'
  /** Whether fields are found regardless of case, because the data has JSON names instead of Go names. */
  readonly ignoresCase?: boolean
  readonly budget?: TemplateBudget
}

/** @throws invalid-argument `template` */
export function createTemplate(source: string, options: TemplateOptions): Template {
  const functions = new Map(Object.entries({ ...GO_FUNCTIONS, ...options.functions }))
  const parsed = parseTemplate(source, (name) => functions.has(name) || name === 'and' || name === 'or')
  return { execute: (data) => new Execution({ ...options, ...parsed, source, all: functions }).run(data) }
}

interface Program extends TemplateOptions, ParsedTemplate {
  readonly source: string
  readonly all: ReadonlyMap<string, TemplateFunction>
}

interface Frame {
  readonly dot: unknown
  /** By their slots. */
  readonly variables: Map<number, unknown>
  readonly depth: number
}

type LoopExit = 'break' | 'continue' | undefined

const CHARACTERS_PER_STEP = 64

class Execution {
  readonly #program: Program
  #output = ''

  constructor(program: Program) {
    this.#program = program
  }

  run(data: unknown): string {
    this.#nodes(this.#program.nodes, { dot: data, variables: new Map([[0, data]]), depth: 0 })
    return this.#output
  }

  #charge(steps: number, characters = 0): void {
    const { budget } = this.#program
    if (budget === undefined) return
    budget.steps -= steps
    budget.characters -= characters
    if (budget.steps < 0) throw templateError('too many steps', '1', { limit: 'takes too many steps' })
    if (budget.characters < 0) throw templateError('too large', '1', { limit: 'gives a result larger than the limit' })
  }

  #write(text: string): void {
    this.#charge(0, text.length)
    this.#output += text
  }

  #nodes(nodes: readonly TemplateNode[], frame: Frame): LoopExit {
    if (frame.depth > MAX_NESTING) throw tooDeep()
    for (const node of nodes) {
      this.#charge(1)
      const exit = this.#node(node, frame)
      if (exit !== undefined) return exit
    }
    return undefined
  }

  #node(node: TemplateNode, frame: Frame): LoopExit {
    const depth = frame.depth + 1
    switch (node.is) {
      case 'text':
        this.#write(node.text)
        return undefined
      case 'print': {
        const value = this.#evaluate(node.pipeline, frame)
        if (node.pipeline.sets.length === 0) this.#write(formatText(value))
        return undefined
      }
      case 'if':
      case 'with': {
        const value = this.#evaluate(node.pipeline, frame)
        if (!isTruthy(value)) return this.#nodes(node.otherwise, { ...frame, depth })
        return this.#nodes(node.then, { ...frame, depth, dot: node.is === 'with' ? value : frame.dot })
      }
      case 'range':
        return this.#range(node, { ...frame, depth })
      case 'template': {
        const nodes = this.#program.defined.get(node.name)
        if (nodes === undefined) throw templateError(`template "${node.name}" not defined`)
        const dot = node.pipeline && this.#evaluate(node.pipeline, frame)
        return this.#nodes(nodes, { dot, variables: new Map([[0, dot]]), depth })
      }
      case 'break':
      case 'continue':
        return node.is
    }
  }

  #range({ pipeline, then, otherwise }: TemplateBlock, frame: Frame): LoopExit {
    const value = this.#evaluate(pipeline, frame)
    if (typeof value === 'string' || typeof value === 'boolean')
      throw templateError(`range can't iterate over ${formatText(value)}`)
    // All rounds count in advance, because sorting the keys of a map takes time even if the loop breaks.
    this.#charge(typeof value === 'number' ? Math.max(0, value) : sizeOf(value))
    const entries = listEntries(value)
    if (entries.length === 0) return this.#nodes(otherwise, frame)
    for (const entry of entries) {
      pipeline.sets.forEach((slot, index) => frame.variables.set(slot, entry.at(index - pipeline.sets.length)))
      if (this.#nodes(then, { ...frame, dot: entry[1] }) === 'break') break
    }
    return undefined
  }

  #evaluate({ commands, sets }: Pipeline, frame: Frame): unknown {
    const [value] = commands.reduce<readonly unknown[]>((piped, command) => [this.#command(command, frame, piped)], [])
    for (const slot of sets) frame.variables.set(slot, value)
    return value
  }

  #command([head, ...rest]: TemplateCommand, frame: Frame, piped: readonly unknown[]): unknown {
    if (head === undefined) throw templateError('missing value for command')
    if (head.is === 'function' && (head.name === 'and' || head.name === 'or'))
      return this.#firstWith(head.name === 'or', rest, frame, piped)
    const callee = head.is === 'function' ? this.#program.all.get(head.name) : this.#operand(head, frame)
    const parameters = [...rest.map((each) => this.#operand(each, frame)), ...piped]
    if (head.is !== 'function' && parameters.length === 0) return callee
    if (typeof callee !== 'function') throw templateError("can't give argument to non-function")
    const most = head.is === 'function' && FIXED_ARGUMENTS.includes(head.name) ? callee.length : MAX_NESTING
    if (parameters.length < callee.length || parameters.length > most) throw templateError('wrong number of args')
    if (this.#program.budget !== undefined) {
      // `index` does not read its whole first argument.
      for (const each of callee === GO_FUNCTIONS['index'] ? parameters.slice(1) : parameters) this.#chargeFor(each)
    }
    const result = (callee as TemplateFunction)(...parameters)
    this.#charge(1, typeof result === 'string' ? result.length : 0)
    return result
  }

  #chargeFor(value: unknown): void {
    // An object is sorted and formatted, which takes longer than copying a string.
    this.#charge(formatText(value).length / (typeof value === 'object' ? 4 : CHARACTERS_PER_STEP))
  }

  /** Implements `and` and `or`, which evaluate only the arguments that they need. */
  #firstWith(truth: boolean, operands: readonly Operand[], frame: Frame, piped: readonly unknown[]): unknown {
    if (operands.length + piped.length === 0) throw templateError('wrong number of args')
    let value: unknown
    for (const each of operands) {
      value = this.#operand(each, frame)
      if (isTruthy(value) === truth) return value
    }
    return piped.length > 0 ? piped[0] : value
  }

  #operand(each: Operand, frame: Frame): unknown {
    this.#charge(1)
    switch (each.is) {
      case 'literal':
        return each.value
      case 'variable':
        return frame.variables.get(each.slot)
      case 'field':
        return each.path.reduce(
          (value, name) => this.#field(value, name, each),
          each.of ? this.#operand(each.of, frame) : frame.dot,
        )
      case 'function':
        return this.#command([each], frame, [])
      case 'pipeline':
        return this.#evaluate(each.pipeline, frame)
    }
  }

  #field(value: unknown, name: string, { path, at }: Operand & { is: 'field' }): unknown {
    const { strict, ignoresCase, source } = this.#program
    const fault = (why: string): Error =>
      templateError(`executing "" at <.${path.join('.')}>: ${why}`, formatPosition(source, at), {
        field: `.${path.join('.')}`,
      })
    if (value === undefined || value === null) {
      if (strict !== undefined) throw fault(`nil data; no entry for key "${name}"`)
      return undefined
    }
    if (value instanceof Map) return value.get(name)
    if (typeof value !== 'object') throw fault(`can't evaluate field ${name} in type ${typeof value}`)
    const matchesName = (key: string): boolean => ignoresCase === true && key.toLowerCase() === name.toLowerCase()
    // Never a property of JavaScript's own, such as `constructor`.
    const key = Object.hasOwn(value, name) ? name : Object.keys(value).find(matchesName)
    if (key !== undefined) return (value as Record<string, unknown>)[key]
    if (strict === 'keys') throw fault(`map has no entry for key "${name}"`)
    if (strict === 'fields') throw fault(`can't evaluate field ${name}`)
    return undefined
  }
}

/** Go counts lines from 1, and columns in bytes from 0. */
function formatPosition(source: string, offset: number): string {
  const lines = source.slice(0, offset).split('\n')
  return `${lines.length}:${new TextEncoder().encode(lines.at(-1)).length}`
}
