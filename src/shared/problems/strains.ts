/**
 * Finds who exhausts the memory, the CPUs, the process ids or the HTTP proxy of a node.
 *
 * A culprit may belong to another stack or be a plain container. So its name is a detail, which only admins see.
 */
import type { Node, Task } from '../../../proto/gen/objects.ts'
import type { Strain } from '../../../proto/gen/status.ts'
import { toPlainText } from '../base/safe-text.ts'
import { formatSize, humanDuration } from '../base/units.ts'
import type { KillReason } from '../causes/task-codes.ts'
import { formatProcessKill } from '../causes/task-sentences.ts'
import { findTaskCause } from '../causes/tasks.ts'
import type { CheckedService, StatusFacts } from './facts.ts'
import { createFinding, describeLimitChange, toNodeSubject, toServiceSubject, type ProblemFinding } from './finding.ts'
import { formatHostname } from './nodes.ts'

/** The problem must outlast the delay of alerts. */
const KILL_SHOWN_MS = 10 * 60_000

/** By the kind of the strain. */
const PROXY_LIMITS = new Map([
  ['proxy-connections', { effect: 'refuses connections', counted: 'connections' }],
  ['proxy-requests', { effect: 'refuses requests', counted: 'open requests' }],
  ['proxy-downloads', { effect: 'delays requests', counted: 'slow or unread downloads' }],
])

export function findStrainProblems(facts: StatusFacts): readonly ProblemFinding[] {
  const reported = facts.reports.flatMap(({ nodeId, strains }) => {
    const node = facts.nodes.get(nodeId)
    return node ? strains.flatMap((strain) => toFinding(facts, node, strain) ?? []) : []
  })
  return [...reported, ...facts.services.flatMap((service) => findKill(facts, service) ?? [])]
}

function toFinding(facts: StatusFacts, node: Node, strain: Strain): ProblemFinding | undefined {
  if (strain.kind === 'cpu') return toSaturation(node, strain)
  if (strain.kind === 'growth') return toGrowth(facts, node, strain)
  if (strain.kind === 'files') return toSkippedMove(facts, node, strain)
  if (strain.kind === 'node-pids' || strain.kind === 'stack-pids') return toProcessShortage(facts, node, strain)
  return toProxyLimit(node, strain)
}

function toProxyLimit(node: Node, { kind, culprit, amount }: Strain): ProblemFinding | undefined {
  const limit = PROXY_LIMITS.get(kind)
  if (limit === undefined) return undefined
  const subject = toNodeSubject(node)
  return createFinding('proxy-limit', `${kind}/${node.id}`, {
    subject,
    message: `The HTTP proxy on node ${subject.name} ${limit.effect} from one address`,
    detail: `${toPlainText(culprit)} has too many ${limit.counted} (the limit is ${amount})`,
    advice: 'If this address is your tunnel, CDN or load balancer, add it to "essaim http enable --trusted-proxy"',
  })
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

const adviseLimit = (name: string): string => `Look for a leak, and limit it with ${describeLimitChange(name)}`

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

function toSkippedMove(facts: StatusFacts, node: Node, strain: Strain): ProblemFinding | undefined {
  const subject = findService(facts, node, strain)
  if (subject === undefined) return undefined
  return createFinding('move-skipped', `move/${subject.id}`, {
    subject,
    message: `A task of service ${subject.name} is not moved off ${toNodeSubject(node).name}, because it would lose its files`,
    detail: `${toPlainText(strain.culprit)} is in no volume`,
    advice: `Put them into a volume, or discard them with "essaim service update --force ${subject.name}"`,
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

/** Returns what to do about a service that has lost a process, because its node ran out of memory. */
export function adviseOnKill(name: string, reason: KillReason | undefined): string {
  if (reason === 'grown') return adviseLimit(name)
  const room = 'add a node, or free memory: "essaim top" shows what uses it'
  return reason === 'arrived'
    ? `If it should not need that much, look for a leak. Otherwise ${room}`
    : `To prevent this, ${room}`
}

/** A new version of the service ends the problem. */
function findKill(facts: StatusFacts, { service, slots }: CheckedService): ProblemFinding | undefined {
  const subject = toServiceSubject(service)
  for (const task of slots.flat().filter(({ specVersion }) => specVersion === service.specVersion)) {
    const kill = describeNodeKill(facts, task)
    if (kill === undefined) continue
    return createFinding(kill.kind, `kill/${service.id}`, {
      subject,
      message: `${kill.text} (on ${formatHostname(facts, task.nodeId)})`,
      advice: adviseOnKill(subject.name, kill.reason),
      causes: [`service/${service.id}`],
      ...(kill.kind === 'evicted' && { causeCode: kill.kind, sinceMs: task.status?.appliedAtMs ?? 0 }),
    })
  }
  return undefined
}

/** Describes a recent kill of the task or of one of its processes, if the reason was a full node. */
export function describeNodeKill({ reports, nowMs }: StatusFacts, { id, nodeId, status, serviceAnnotations }: Task) {
  const name = serviceAnnotations?.name ?? ''
  const cause = findTaskCause(status)
  const isRecent = nowMs - (status?.appliedAtMs ?? 0) <= KILL_SHOWN_MS
  if (status && cause?.code === 'evicted' && isRecent)
    return { kind: 'evicted', text: `A task of service ${name} was ${status.error}`, reason: cause.reason } as const
  const strains = reports.find((report) => report.nodeId === nodeId)?.strains
  const strain = strains?.find(({ kind, taskId }) => kind === 'kill' && taskId === id)
  if (strain === undefined && !(cause?.code === 'node-out-of-memory' && isRecent)) return undefined
  const { culprit: process = '', amount: grownBytes = 0 } = strain ?? {}
  const text = formatProcessKill(name, { process, grownBytes })
  return { kind: 'out-of-memory', text, reason: grownBytes > 0 ? 'grown' : undefined } as const
}
