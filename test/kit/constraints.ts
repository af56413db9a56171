import type { Node } from '../../proto/gen/objects.ts'
import { matchesConstraint, parseConstraint } from '../../src/shared/constraint/index.ts'

/** Returns true if the node satisfies all expressions of `--constraint`. */
export function meetsConstraints(expressions: readonly string[], node: Node): boolean {
  return expressions.map(parseConstraint).every((constraint) => matchesConstraint(constraint, node))
}
