/** Creates findings, and formats them for users. */
import type { Node, Service, Volume } from '../../../proto/gen/objects.ts'
import { Problem, type Problem_Subject as Subject } from '../../../proto/gen/status.ts'
import type { Problem as ApiProblem, ProblemKind, ProblemSubject } from '../api-types/status.ts'
import { ownerOf } from '../base/stack-labels.ts'
import { formatRfc3339 } from '../base/units.ts'
import { toSafeText } from '../base/safe-text.ts'

export interface ProblemFinding extends Problem {
  /** The ids of findings that would explain this one. They need not exist. */
  readonly causes: readonly string[]
}

type FindingFields = Pick<ProblemFinding, 'subject' | 'message' | 'advice'> &
  Partial<
    Pick<ProblemFinding, 'critical' | 'detail' | 'sinceMs' | 'causes' | 'covers' | 'causeCode' | 'reason' | 'quote'>
  >

/** Two such texts fit into a message of Discord, the smallest among the targets of alerts. */
const MAX_TEXT_LENGTH = 600

/** Texts quote containers and nodes. */
function toText(text: string): string {
  const plain = toSafeText(text).trim()
  return plain.length > MAX_TEXT_LENGTH ? `${plain.slice(0, MAX_TEXT_LENGTH).toWellFormed()}…` : plain
}

export function createFinding(
  kind: ProblemKind,
  id: string,
  { causes = [], ...fields }: FindingFields,
): ProblemFinding {
  const [message = '', detail = '', advice = ''] = [fields.message, fields.detail ?? '', fields.advice].map(toText)
  const reason = fields.reason && toText(fields.reason)
  const quote = fields.quote && toText(fields.quote)
  return { ...Problem.create({ ...fields, id: toText(id), kind, message, detail, advice, reason, quote }), causes }
}

export const CLUSTER: Subject = { type: 'cluster', id: '', name: 'cluster', stack: '' }

export function toNodeSubject({ id, description }: Node): Subject {
  return { type: 'node', id, name: description?.hostname ?? id, stack: '' }
}

/** Returns how a command must name the node. A machine that has left and joined again is two nodes with one name. */
export function toNodeReference(nodes: ReadonlyMap<string, Node>, node: Node): string {
  const { name } = toNodeSubject(node)
  const hasName = ({ spec, description }: Node): boolean =>
    spec?.annotations?.name === name || description?.hostname === name
  return nodes.values().some((other) => other !== node && hasName(other)) ? node.id : name
}

export function toServiceSubject({ id, spec }: Service): Subject {
  return { type: 'service', id, name: spec?.annotations?.name ?? id, stack: ownerOf(spec?.annotations?.labels) }
}

export function toVolumeSubject({ id, name, labels }: Volume): Subject {
  return { type: 'volume', id, name, stack: ownerOf(labels) }
}

/** Returns "1 task" or "2 tasks". */
export const formatCount = (count: number, noun: string): string => `${count} ${noun}${count === 1 ? '' : 's'}`

/** Returns the first item of each group, then the second of each, and so on. */
export function takeTurns<T>(items: readonly T[], groupOf: (item: T) => string): readonly T[] {
  const numbered = [...Map.groupBy(items, groupOf).values()].flatMap((group) => [...group.entries()])
  return numbered.sort(([a], [b]) => a - b).map(([, item]) => item)
}

/** Returns what is wrong and why, as a sentence. */
export function formatMessage({ message, detail }: Pick<Problem, 'message' | 'detail'>): string {
  return `${(detail === '' ? message : `${message}: ${detail}`).replace(/\.$/, '')}.`
}

/** Returns the problem and its advice in one line. */
export const formatProblem = (problem: Problem): string => `${formatMessage(problem)} ${problem.advice}.`

export function toApiProblem(problem: Problem): ApiProblem {
  const { type, id, name, stack } = problem.subject ?? CLUSTER
  const reason = problem.reason ?? problem.detail
  return {
    ID: problem.id,
    Kind: problem.kind as ProblemKind,
    Severity: problem.critical ? 'critical' : 'warning',
    Subject: { Type: type as ProblemSubject['Type'], ID: id, Name: name },
    Stack: stack,
    Message: formatMessage(problem),
    ...(reason !== '' && { Reason: reason }),
    ...(problem.causeCode !== undefined && { CauseCode: problem.causeCode }),
    Advice: `${problem.advice}.`,
    Services: problem.services.map((service) => service.name),
    Since: problem.sinceMs === 0 ? null : formatRfc3339(problem.sinceMs),
  }
}

/** Returns how to set a service's memory limit. The next deployment would undo the command alone. */
export const describeLimitChange = (service: string): string =>
  `"essaim service update --limit-memory SIZE ${service}", and with mem_limit if it has a Compose file`
