/**
 * Finds who exhausts the memory, the CPUs or the process ids of a node.
 *
 * A culprit may belong to another stack or be a plain container. So its name is a detail, which only admins see.
 */
import type { Node, Task } from '../../../proto/gen/objects.ts'
import type { Strain } from '../../../proto/gen/status.ts'
import { formatSize, humanDuration } from '../base/units.ts'
import type { TaskEviction } from '../causes/task-codes.ts'
import { formatEviction } from '../causes/task-sentences.ts'
import { findTaskCause } from '../causes/tasks.ts'
import type { CheckedService, StatusFacts } from './facts.ts'
import { createFinding, toNodeSubject, toServiceSubject, type ProblemFinding } from './finding.ts'
import { formatHostname } from './nodes.ts'

/** The problem must outlast the delay of alerts. */
const EVICTION_SHOWN_MS = 10 * 60_000

export function findStrainProblems(facts: StatusFacts): readonly ProblemFinding[] {
  const reported = facts.reports.flatMap(({ nodeId, strains }) => {
    const node = facts.nodes.get(nodeId)
    return node ? strains.flatMap((strain) => toFinding(facts, node, strain) ?? []) : []
  })
  return [...reported, ...facts.services.flatMap((service) => findEviction(facts, service) ?? [])]
}

function toFinding(facts: StatusFacts, node: Node, strain: Strain): ProblemFinding | undefined {
  if (strain.kind === 'cpu') return toSaturation(node, strain)
  if (strain.kind === 'growth') return toGrowth(facts, node, strain)
  return ['node-pids', 'stack-pids'].includes(strain.kind) ? toProcessShortage(facts, node, strain) : undefined
}

/** A node can report only its own tasks. */
function findService({ services }: StatusFacts, node: Node, { taskId }: Strain) {
  const isReported = ({ id, nodeId }: Task): boolean => id === taskId && nodeId === node.id
  const found = services.find(({ slots }) => slots.some((tasks) => tasks.some(isReported)))
  return found && toServiceSubject(found.service)
}

const formatPeriod = ({ durationMs }: Strain): string => humanDuration(durationMs / 1_000).toLowerCase()

function toSaturation(node: Node, strain: Strain): ProblemFinding {
  const subject = toNodeSubject(node)
  const user = strain.culprit === '' ? 'programs outside services use' : `service ${strain.culprit} uses`
  return createFinding('cpu-saturated', `cpu/${node.id}`, {
    subject,
    message: `All CPUs of node ${subject.name} have been busy for ${formatPeriod(strain)}`,
    detail: `${user} the most, ${strain.amount.toFixed(1)} CPUs`,
    advice:
      strain.culprit === ''
        ? 'Find these programs with "top" on the node'
        : 'Limit the largest user with "essaim service update --limit-cpu CPUS SERVICE", or add a node',
  })
}

const adviseLimit = (name: string): string =>
  `Look for a leak, and limit it with "essaim service update --limit-memory SIZE ${name}"`

function toGrowth(facts: StatusFacts, node: Node, strain: Strain): ProblemFinding | undefined {
  const subject = findService(facts, node, strain)
  if (subject === undefined) return undefined
  const growth = `by ${formatSize(strain.amount)} in ${formatPeriod(strain)}`
  return createFinding('memory-growth', `growth/${subject.id}`, {
    subject,
    message: `The memory of service ${subject.name} keeps growing, ${growth} (on ${toNodeSubject(node).name})`,
    advice: adviseLimit(subject.name),
  })
}

/** The subject is the node, because the problems of a preview are not reported. */
function toProcessShortage(facts: StatusFacts, node: Node, strain: Strain): ProblemFinding {
  const subject = toNodeSubject(node)
  const service = findService(facts, node, strain)
  const isWholeNode = strain.kind === 'node-pids'
  return createFinding('out-of-pids', `${strain.kind}/${node.id}`, {
    critical: isWholeNode,
    subject,
    message: isWholeNode
      ? `The containers of node ${subject.name} have used up their process ids`
      : `A stack has used up its share of the process ids of node ${subject.name}`,
    detail: `${service ? `service ${service.name}` : `container ${strain.culprit}`} has ${strain.amount} processes and threads`,
    advice: 'Stop the largest user, or limit it with "essaim service update --limit-pids NUMBER SERVICE"',
    causes: [`node-pids/${node.id}`],
  })
}

/** Returns what to do about an evicted task, and names the culprit if that is another container. */
export function explainEviction(facts: StatusFacts, name: string, task: Task, { reason }: TaskEviction) {
  if (reason === 'grown') return { advice: adviseLimit(name) }
  if (reason === 'arrived')
    return {
      advice:
        'If it should not need that much, look for a leak. Otherwise add a node, or free memory: "essaim top" shows what uses it',
    }
  const strains = facts.reports.find(({ nodeId }) => nodeId === task.nodeId)?.strains
  const culprit = strains?.find(({ kind, taskId }) => kind === 'eviction' && taskId === task.id)?.culprit
  return {
    ...(culprit && { detail: `${culprit} needed the memory` }),
    advice: 'Add a node, or free memory: "essaim top" shows what uses it',
  }
}

/** A new version of the service ends the problem. */
function findEviction(facts: StatusFacts, { service, slots }: CheckedService): ProblemFinding | undefined {
  for (const task of slots.flat()) {
    const cause = findTaskCause(task.status)
    const sinceMs = task.status?.appliedAtMs ?? 0
    if (cause?.code !== 'evicted' || task.specVersion !== service.specVersion) continue
    if (facts.nowMs - sinceMs > EVICTION_SHOWN_MS) continue
    const subject = toServiceSubject(service)
    return createFinding('evicted', `eviction/${service.id}`, {
      subject,
      message: `A task of service ${subject.name} was ${formatEviction(cause)} (on ${formatHostname(facts, task.nodeId)})`,
      ...explainEviction(facts, subject.name, task, cause),
      causeCode: cause.code,
      sinceMs,
      causes: [`service/${service.id}`],
    })
  }
  return undefined
}
