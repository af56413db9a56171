/**
 * Placement constraints such as `node.labels.disk==ssd`, as in `--constraint`.
 *
 * Pure. `parseConstraint` accepts the same expressions as swarm, with two exceptions. It refuses unknown keys and
 * malformed `node.ip` values, which swarm accepts but never satisfies. Values are compared without regard to case,
 * label keys with regard to case. A missing label is the empty string.
 *
 * The control API validates specs with `parseConstraint`. `../placement` filters nodes with `matchesConstraint`.
 */
import { NodeRole, type Node } from '../../../proto/gen/objects.ts'
import { invalidArgument } from '../base/errors.ts'
import { containsAddress, parseAddress, parseCidr } from '../ipam/index.ts'
import { splitConstraint } from '../syntax/constraint.ts'

export interface Constraint {
  readonly key: string
  readonly equal: boolean
  readonly value: string
  /** The expression as the user wrote it, for messages. */
  readonly text: string
}

const KEY_PATTERN = /^[a-z_][a-z0-9\-_.]+$/i
// Values must not contain '<', '>' or '~', which may become operators in the future.
const VALUE_PATTERN = /^[a-z0-9:\-_\s.*()?+[\]\\^$|/]+$/i
const PLAIN_KEYS = ['node.id', 'node.hostname', 'node.ip', 'node.role', 'node.platform.os', 'node.platform.arch']
const NODE_LABELS = 'node.labels.'
const ENGINE_LABELS = 'engine.labels.'

const refused = (code: string, message: string, expression: string): Error =>
  invalidArgument(code, message, { facts: { constraint: expression } })

/** @throws invalid-argument `bad-constraint`, or `unknown-constraint-key`. */
export function parseConstraint(expression: string): Constraint {
  const parts = splitConstraint(expression)
  if (parts === undefined) throw refused('bad-constraint', 'constraint expected one operator from ==, !=', expression)
  const { key, operator, value } = parts
  if (!KEY_PATTERN.test(key)) throw refused('bad-constraint', `key '${key}' is invalid`, expression)
  if (!VALUE_PATTERN.test(value)) throw refused('bad-constraint', `value '${value}' is invalid`, expression)
  if (!isKnownKey(key)) {
    throw invalidArgument('unknown-constraint-key', `unknown constraint key '${key}' in '${expression}'`, {
      facts: { constraint: expression, key },
      hint: `known keys are ${[...PLAIN_KEYS, `${NODE_LABELS}*`, `${ENGINE_LABELS}*`].join(', ')}`,
    })
  }
  if (key.toLowerCase() === 'node.ip' && !isAddressOrPrefix(value)) {
    throw refused('bad-constraint', `value '${value}' of node.ip is neither an address nor a prefix`, expression)
  }
  return { key, equal: operator === '==', value, text: expression.trim() }
}

export function matchesConstraint(constraint: Constraint, node: Node): boolean {
  if (constraint.key.toLowerCase() === 'node.ip') return matchesAddress(constraint, node.status?.address ?? '')
  const actual = nodeAttribute(constraint.key, node)
  if (actual === undefined) return false
  return (actual.toLowerCase() === constraint.value.toLowerCase()) === constraint.equal
}

/**
 * Returns the node's value for a key of a constraint or spread preference; '' if it has none, undefined for an unknown
 * key.
 */
export function nodeAttribute(key: string, node: Node): string | undefined {
  const folded = key.toLowerCase()
  if (folded.startsWith(NODE_LABELS) && key.length > NODE_LABELS.length) {
    return labelValue(node.spec?.annotations?.labels, key.slice(NODE_LABELS.length))
  }
  if (folded.startsWith(ENGINE_LABELS) && key.length > ENGINE_LABELS.length) {
    return labelValue(node.description?.engine?.labels, key.slice(ENGINE_LABELS.length))
  }
  switch (folded) {
    case 'node.id':
      return node.id
    case 'node.hostname':
      return node.description?.hostname ?? ''
    case 'node.role':
      return node.role === NodeRole.MANAGER ? 'manager' : 'worker'
    case 'node.platform.os':
      return node.description?.platform?.os ?? ''
    case 'node.platform.arch':
      return node.description?.platform?.architecture ?? ''
    default:
      return undefined
  }
}

/** Ignores inherited properties, such as `constructor`. */
function labelValue(labels: Readonly<Record<string, string>> | undefined, name: string): string {
  const value: unknown = labels?.[name]
  return typeof value === 'string' ? value : ''
}

function isKnownKey(key: string): boolean {
  const folded = key.toLowerCase()
  if (PLAIN_KEYS.includes(folded)) return true
  return [NODE_LABELS, ENGINE_LABELS].some((prefix) => folded.startsWith(prefix) && folded.length > prefix.length)
}

const isAddressOrPrefix = (text: string): boolean =>
  text.includes(':') || parseAddress(text) !== undefined || parseCidr(text) !== undefined

/** Compares the node's address with an address or a prefix. */
function matchesAddress(constraint: Constraint, nodeAddress: string): boolean {
  if (parseAddress(constraint.value) !== undefined || constraint.value.includes(':')) {
    return (constraint.value.toLowerCase() === nodeAddress.toLowerCase()) === constraint.equal
  }
  const cidr = parseCidr(constraint.value)
  if (cidr === undefined) return false
  const address = parseAddress(nodeAddress)
  return (address !== undefined && containsAddress(cidr, address)) === constraint.equal
}
