/** Reports the conditions of nodes, and names them as the causes of other problems. */
import type { Node } from '../../../proto/gen/objects.ts'
import type { ProblemList } from '../../../proto/gen/status.ts'
import { CONDITIONS, findBlockingCondition, listConditions, type ConditionKind } from '../causes/conditions.ts'
import { EVERY_STACK } from './alert-targets.ts'
import { createFinding, toNodeSubject, type ProblemFinding } from './finding.ts'

const toProblemId = (node: Node, kind: ConditionKind): string => `${kind === 'disk-full' ? 'disk' : kind}/${node.id}`

export function findConditionProblems(node: Node): readonly ProblemFinding[] {
  const subject = toNodeSubject(node)
  const conditions = listConditions(node)
  return conditions.flatMap(({ kind, detail, sinceMs = 0 }, at) => {
    // space.ts reports a full disk, with the sizes.
    if (kind === 'disk-full') return []
    const { text, advice, blocksStarts } = CONDITIONS[kind]
    return createFinding('node-condition', toProblemId(node, kind), {
      critical: blocksStarts,
      subject,
      message: `Node ${subject.name} ${text}`,
      detail,
      advice,
      sinceMs,
      causes: blocksStarts ? conditions.slice(0, at).map((earlier) => toProblemId(node, earlier.kind)) : [],
    })
  })
}

/** Returns the id of the problem that keeps the node from working, for `ProblemFinding.causes`. Empty if it works. */
export function listConditionCauses(node: Node | undefined): readonly string[] {
  const condition = findBlockingCondition(node)
  return node && condition ? [toProblemId(node, condition.kind)] : []
}

/**
 * Puts the failed disk of the manager that responds first. It may be the reason why the store does not know of it.
 *
 * @param node has the conditions that this manager's essaimd sees
 */
export function withOwnCondition(list: ProblemList, node: Node): ProblemList {
  const [own] = findConditionProblems(node)
  if (own === undefined || list.problems.some(({ id }) => id === own.id)) return list
  if (list.hasMajority) return { ...list, problems: [{ ...own, stacks: [EVERY_STACK] }, ...list.problems] }
  // This replaces the finding about the lost majority. Only its id may cause an alert now.
  const message = `${own.message}, so its manager cannot change or replace anything, and services that write there may be down`
  return { ...list, problems: [{ ...own, id: `node/${node.id}`, message }] }
}
