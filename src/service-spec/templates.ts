/**
 * Expands templates in task specs. Supports Swarm's placeholders in Go's syntax. Pure.
 *
 * Supported are fields (`{{.Service.Name}}`) and labels (`{{index .Service.Labels "x"}}`, `{{.Service.Labels.x}}`).
 * Secrets and configs may also use the functions `secret`, `config` and `env` with one quoted name. Any other
 * placeholder is an error. Errors quote only names of fields, because viewers read them, and the text may be a password.
 */
import type { Task } from '../../proto/gen/objects.ts'
import { hasCode, invalidArgument, messageOf } from '../base/errors.ts'

export interface TaskNode {
  readonly id: string
  readonly hostname: string
  readonly os: string
  readonly architecture: string
}

export interface TemplateContext {
  readonly service: { readonly id: string; readonly name: string; readonly labels: Readonly<Record<string, string>> }
  readonly node: TaskNode
  readonly task: { readonly id: string; readonly name: string; readonly slot: string }
}

/** Functions for the templates of secrets and configs. Each throws if the object does not exist. */
export interface PayloadFunctions {
  secret(target: string): string
  config(target: string): string
  env(name: string): string
}

/** A pattern that also matched the spaces around the expression would take hours for `{{` and many spaces. */
const ACTION = /\{\{([^{}]*)\}\}/g
const FIELD = /^\.(Service|Node|Task)(\.[A-Za-z]{1,32}){0,3}$/
const INDEX = /^index\s+\.Service\.Labels\s+("(?:[^"\\]|\\.)*"|`[^`]*`)$/
const CALL = /^(secret|config|env)\s+("(?:[^"\\]|\\.)*"|`[^`]*`)$/

/** Four times the largest config. Short placeholders can stand for long values. */
const MAX_EXPANDED_CHARACTERS = 4 << 20

/** Returns `web.1.<task id>`, or `web.<node id>.<task id>` for a global service. */
export function containerName(task: Task): string {
  if (task.annotations !== undefined && task.annotations.name !== '') return task.annotations.name
  return `${task.serviceAnnotations?.name ?? ''}.${task.slot > 0 ? task.slot : task.nodeId}.${task.id}`
}

export function templateContext(task: Task, node: TaskNode): TemplateContext {
  return {
    service: {
      id: task.serviceId,
      name: task.serviceAnnotations?.name ?? '',
      labels: task.serviceAnnotations?.labels ?? {},
    },
    node,
    task: { id: task.id, name: containerName(task), slot: task.slot > 0 ? String(task.slot) : task.nodeId },
  }
}

export function expandTemplate(text: string, context: TemplateContext, functions?: PayloadFunctions): string {
  if (!text.includes('{{')) return text
  let out = ''
  let at = 0
  let trimNext = false
  for (const match of text.matchAll(ACTION)) {
    let before = text.slice(at, match.index)
    if (trimNext) before = before.trimStart()
    const [, action = ''] = match
    const trimsBefore = /^-\s/.test(action)
    if (trimsBefore) before = before.trimEnd()
    trimNext = /\s-$/.test(action)
    const expression = action.slice(trimsBefore ? 1 : 0, trimNext ? -1 : undefined).trim()
    out += before + (expression.startsWith('/*') ? '' : evaluate(expression, context, functions))
    if (out.length > MAX_EXPANDED_CHARACTERS)
      throw invalidArgument('bad-template', 'template: the result is larger than 4 MiB')
    at = match.index + match[0].length
  }
  const rest = text.slice(at)
  if (rest.includes('{{')) throw invalidArgument('bad-template', 'template: "{{" is not closed')
  return out + (trimNext ? rest.trimStart() : rest)
}

/** Adds the place of a template, such as `secret key`, to the errors of its expansion. */
export function inPlace<T>(place: string, expand: () => T): T {
  try {
    return expand()
  } catch (error) {
    throw hasCode(error, 'bad-template') ? invalidArgument('bad-template', `${place}: ${messageOf(error)}`) : error
  }
}

function evaluate(expression: string, context: TemplateContext, functions: PayloadFunctions | undefined): string {
  const field = fieldOf(expression, context)
  if (field !== undefined) return field
  const index = INDEX.exec(expression)
  if (index?.[1] !== undefined) return labelOf(context.service.labels, unquote(index[1])) ?? ''
  const call = CALL.exec(expression)
  if (call?.[1] !== undefined && call[2] !== undefined && functions !== undefined) {
    return functions[call[1] as keyof PayloadFunctions](unquote(call[2]))
  }
  const what = FIELD.test(expression) ? `"{{${expression}}}"` : 'the text between "{{" and "}}"'
  throw invalidArgument('bad-template', `template: ${what} is not a known placeholder`)
}

function fieldOf(expression: string, { service, node, task }: TemplateContext): string | undefined {
  switch (expression) {
    case '.Service.ID':
      return service.id
    case '.Service.Name':
      return service.name
    case '.Service.Labels':
      return `map[${Object.entries(service.labels)
        .sort()
        .map(([key, value]) => `${key}:${value}`)
        .join(' ')}]`
    case '.Node.ID':
      return node.id
    case '.Node.Hostname':
      return node.hostname
    case '.Node.Platform.Architecture':
      return node.architecture
    case '.Node.Platform.OS':
      return node.os
    case '.Task.ID':
      return task.id
    case '.Task.Name':
      return task.name
    case '.Task.Slot':
      return task.slot
  }
  const prefix = '.Service.Labels.'
  return expression.startsWith(prefix)
    ? (labelOf(service.labels, expression.slice(prefix.length)) ?? '<no value>')
    : undefined
}

const labelOf = (labels: Readonly<Record<string, string>>, name: string): string | undefined =>
  Object.hasOwn(labels, name) ? labels[name] : undefined

function unquote(literal: string): string {
  return literal.startsWith('`') ? literal.slice(1, -1) : parseQuoted(literal)
}

function parseQuoted(literal: string): string {
  try {
    return JSON.parse(literal) as string
  } catch {
    throw invalidArgument('bad-template', 'template: a quoted name has an invalid escape')
  }
}
