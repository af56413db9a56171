import type { Node } from '../../proto/gen/objects.ts'
import { matchesConstraint, parseConstraints } from '../../src/manager/constraint/index.ts'

/** Returns true if the node satisfies all expressions of `--constraint`. */
export function meetsConstraints(expressions: readonly string[], node: Node): boolean {
  return parseConstraints(expressions).every((constraint) => matchesConstraint(constraint, node))
}
