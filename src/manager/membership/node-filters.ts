/**
 * The filters of `node ls`. A node must match every key. As in swarm, it needs all labels, but only one value of other
 * keys.
 */
import { invalidArgument } from '../../shared/base/errors.ts'
import type { ListRequest } from '../../../proto/gen/control.ts'
import { NodeRole, type Node } from '../../../proto/gen/objects.ts'
import { matchesLabel } from '../../shared/base/label-filter.ts'

type Test = (node: Node, value: string) => boolean

const TESTS: Readonly<Record<string, Test>> = {
  id: (node, value) => node.id.startsWith(value),
  name: (node, value) => nodeName(node).startsWith(value),
  label: (node, value) => matchesLabel(node.description?.engine?.labels ?? {}, value),
  'engine.label': (node, value) => matchesLabel(node.description?.engine?.labels ?? {}, value),
  'node.label': (node, value) => matchesLabel(node.spec?.annotations?.labels ?? {}, value),
  role: (node, value) => node.role === parseRole(value),
  // The store contains only accepted nodes.
  membership: (_node, value) => parseMembership(value) === 'accepted',
}

/** Returns a function that tests a node. Throws immediately if a key or value is invalid. */
export function nodeFilter(request: ListRequest): (node: Node) => boolean {
  const entries = Object.entries(request.filters).map(([key, { values }]) => {
    const test = Object.hasOwn(TESTS, key) ? TESTS[key] : undefined
    if (!test) throw invalidArgument('bad-filter', `invalid filter '${key}'`)
    if (key === 'role') values.forEach(parseRole)
    if (key === 'membership') values.forEach(parseMembership)
    return { test, values, needsAll: key.endsWith('label') }
  })
  return (node) =>
    entries.every(({ test, values, needsAll }) => {
      const fits = (value: string): boolean => test(node, value)
      return needsAll || values.length === 0 ? values.every(fits) : values.some(fits)
    })
}

export function nodeName(node: Node): string {
  const given = node.spec?.annotations?.name ?? ''
  return given === '' ? (node.description?.hostname ?? '') : given
}

function parseRole(value: string): NodeRole {
  if (value === 'manager') return NodeRole.MANAGER
  if (value === 'worker') return NodeRole.WORKER
  throw invalidArgument('bad-filter', `invalid role filter: '${value}'`)
}

function parseMembership(value: string): 'accepted' | 'pending' {
  if (value === 'accepted' || value === 'pending') return value
  throw invalidArgument('bad-filter', `invalid membership filter: '${value}'`)
}
