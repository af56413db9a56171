/**
 * Executes Go templates for `--format`. A template is parsed once and executed for each object. Fields are found by
 * their JSON name, regardless of case.
 */
import { FUNCTIONS, formatText, isTruthy } from './functions.ts'
import { templateError } from './lexer.ts'
import { parseTemplate, type TemplateCommand, type TemplateNode, type Operand, type Pipeline } from './parser.ts'

export interface Template {
  /**
   * Returns the output for an object.
   * @throws invalid-argument `template` for an unknown function, or a field of a value without fields
   */
  execute(data: unknown): string
}

/** Limit for `range`. Further items are skipped. */
const MAX_ITERATIONS = 1_000_000

type Scope = Map<string, { value: unknown }>

interface Frame {
  readonly dot: unknown
  readonly root: unknown
  readonly scope: Scope
}

class LoopExit extends Error {
  readonly kind: 'break' | 'continue'
  constructor(kind: 'break' | 'continue') {
    super(kind)
    this.kind = kind
  }
}

/**
 * What happens when a field is missing. `keys` throws Go's error for a missing map key, as in `docker inspect`.
 * `fields` throws Go's error for a missing struct field, as in lists. Otherwise `<no value>` is printed.
 */
export type Strictness = 'keys' | 'fields' | undefined

export function compileTemplate(source: string, options: { readonly strict?: Strictness } = {}): Template {
  const nodes = parseTemplate(source)
  const { strict } = options
  return {
    execute: (data) => runNodes(nodes, { dot: data, root: data, scope: new Map() }, strict),
  }
}

function runNodes(nodes: readonly TemplateNode[], frame: Frame, strict: Strictness): string {
  return nodes.map((node) => runNode(node, frame, strict)).join('')
}

function runNode(node: TemplateNode, frame: Frame, strict: Strictness): string {
  switch (node.is) {
    case 'text':
      return node.text
    case 'print': {
      const value = evaluate(node.pipeline, frame, strict)
      return node.pipeline.declares.length > 0 ? '' : formatText(value)
    }
    case 'if': {
      const inner = { ...frame, scope: new Map(frame.scope) }
      return runNodes(isTruthy(evaluate(node.pipeline, inner, strict)) ? node.then : node.otherwise, inner, strict)
    }
    case 'with': {
      const inner = { ...frame, scope: new Map(frame.scope) }
      const value = evaluate(node.pipeline, inner, strict)
      return isTruthy(value)
        ? runNodes(node.then, { ...inner, dot: value }, strict)
        : runNodes(node.otherwise, inner, strict)
    }
    case 'range':
      return runRange(node, frame, strict)
    case 'break':
    case 'continue':
      throw new LoopExit(node.is)
  }
}

function runRange(
  node: Extract<TemplateNode, { is: 'if' | 'with' | 'range' }>,
  frame: Frame,
  strict: Strictness,
): string {
  const value = evaluate({ ...node.pipeline, declares: [] }, frame, strict)
  const entries: readonly (readonly [unknown, unknown])[] = Array.isArray(value)
    ? value.map((each: unknown, index) => [index, each] as const)
    : typeof value === 'object' && value !== null
      ? Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1))
      : []
  if (entries.length === 0) return runNodes(node.otherwise, frame, strict)
  const { declares } = node.pipeline
  let text = ''
  for (const [key, each] of entries.slice(0, MAX_ITERATIONS)) {
    const scope = new Map(frame.scope)
    if (declares.length === 1) scope.set(declares[0] ?? '', { value: each })
    if (declares.length === 2) scope.set(declares[0] ?? '', { value: key }).set(declares[1] ?? '', { value: each })
    try {
      text += runNodes(node.then, { ...frame, dot: each, scope }, strict)
    } catch (error) {
      if (!(error instanceof LoopExit)) throw error
      if (error.kind === 'break') break
    }
  }
  return text
}

function evaluate(pipeline: Pipeline, frame: Frame, strict: Strictness): unknown {
  let value: unknown
  pipeline.commands.forEach((command, index) => {
    value = runCommand(command, frame, strict, index === 0 ? [] : [value])
  })
  for (const name of pipeline.declares) {
    const known = frame.scope.get(name)
    if (pipeline.assigns && known !== undefined) known.value = value
    else frame.scope.set(name, { value })
  }
  return value
}

function runCommand(command: TemplateCommand, frame: Frame, strict: Strictness, piped: readonly unknown[]): unknown {
  const [head, ...rest] = command
  if (head === undefined) throw templateError('missing value for command')
  if (head.is !== 'function') {
    const value = operand(head, frame, strict)
    const parameters = [...rest.map((each) => operand(each, frame, strict)), ...piped]
    if (parameters.length === 0) return value
    if (typeof value !== 'function') throw templateError("can't give argument to non-function")
    return (value as (...all: readonly unknown[]) => unknown)(...parameters)
  }
  const action = FUNCTIONS[head.name]
  if (action === undefined) throw templateError(`function "${head.name}" not defined`)
  return action(...rest.map((each) => operand(each, frame, strict)), ...piped)
}

function operand(each: Operand, frame: Frame, strict: Strictness): unknown {
  switch (each.is) {
    case 'literal':
      return each.value
    case 'field':
      return fieldOf(frame.dot, each, strict)
    case 'variable': {
      const value = each.name === '' ? { value: frame.root } : frame.scope.get(each.name)
      if (value === undefined) throw templateError(`undefined variable "$${each.name}"`)
      return fieldOf(value.value, each, strict)
    }
    case 'function':
      return runCommand([each], frame, strict, [])
    case 'pipeline':
      return evaluate(each.pipeline, frame, strict)
  }
}

function fieldOf(
  value: unknown,
  { path, at }: { readonly path: readonly string[]; readonly at: string },
  strict: Strictness,
): unknown {
  const fault = (why: string): Error => templateError(`executing "" at <.${path.join('.')}>: ${why}`, at)
  return path.reduce((inner, name) => {
    if (inner === undefined || inner === null) {
      if (strict !== undefined) throw fault(`nil data; no entry for key "${name}"`)
      return undefined
    }
    if (typeof inner !== 'object') throw fault(`can't evaluate field ${name} in type ${typeof inner}`)
    const record = inner as Record<string, unknown>
    const key = name in record ? name : Object.keys(record).find((each) => each.toLowerCase() === name.toLowerCase())
    if (key !== undefined) return record[key]
    if (strict === 'keys') throw fault(`map has no entry for key "${name}"`)
    if (strict === 'fields') throw fault(`can't evaluate field ${name}`)
    return undefined
  }, value)
}
