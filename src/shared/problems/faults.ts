/**
 * Reports the bugs that Essaim has contained, and names them as the causes of the problems that they explain. See
 * docs/design/faults.md.
 */
import { TaskState, type Node, type Task } from '../../../proto/gen/objects.ts'
import { FaultReport, type Problem_Subject as Subject, type ProblemList } from '../../../proto/gen/status.ts'
import type { Fault } from '../base/faults.ts'
import type { CheckedFault, StatusFacts } from './facts.ts'
import { createFinding, formatCount, takeTurns, toNodeSubject, type ProblemFinding } from './finding.ts'

const MAX_NAMED_NODES = 3

const HOW_TO_REPORT = 'Please report it, with the output of "essaim system support-bundle"'

/** The leader's loops that replace a failed task, or a lost node. */
const HEALING_LOOPS = ['replicated-orchestrator', 'global-orchestrator', 'supervision', 'scheduler', 'replication']

/** The parts without which a failed task is not replaced, or not restarted. See `FaultSite.part`. */
const HEALING_PARTS = {
  inManager: new Set([
    ...HEALING_LOOPS.map((name) => `${name} loop`),
    'allocator loop',
    'assignments',
    'checking of statuses',
    'writing of statuses',
  ]),
  inEssaimd: new Set([
    'agent',
    'handling of assignments',
    'recovery of assignments',
    'task runner',
    'conversion of networks',
    'network setup',
  ]),
}

/** Returns the faults of one process. A report is cut, so the errors take turns: one must not hide the others. */
export function toFaultReports(faults: readonly Fault[], inManager: boolean): readonly FaultReport[] {
  return takeTurns(faults, ({ part, error }) => `${part}\n${error}`).map(({ part, object, error, forMs }) =>
    FaultReport.create({ part, objectType: object?.type ?? '', objectId: object?.id ?? '', error, forMs, inManager }),
  )
}

/** One bug is one problem, however many nodes it affects, and however many tasks of a service. */
function toProblemId({ part, objectType, owner }: CheckedFault): string {
  if (owner) return `bug/${part}/${owner.type}/${owner.id || owner.name}`
  return objectType === '' ? `bug/${part}` : `bug/${part}/${objectType}`
}

export function findFaultProblems(
  faults: readonly CheckedFault[],
  facts: Pick<StatusFacts, 'nodes' | 'nowMs'>,
): readonly ProblemFinding[] {
  // The first fault of a group provides its texts. A hostile worker must not replace those of a manager.
  const rank = ({ isFromManagerNode, mayName }: CheckedFault): number => Number(isFromManagerNode) + Number(mayName)
  const sorted = faults.toSorted((a, b) => rank(b) - rank(a))
  return [...Map.groupBy(sorted, toProblemId).values()].flatMap(([first, ...others]) =>
    first ? toFaultProblem(first, [first, ...others], facts) : [],
  )
}

function toFaultProblem(
  first: CheckedFault,
  group: readonly CheckedFault[],
  { nodes, nowMs }: Pick<StatusFacts, 'nodes' | 'nowMs'>,
): ProblemFinding {
  const toSubject = (id: string): Subject => {
    const node = nodes.get(id)
    return node ? toNodeSubject(node) : { type: 'node', id, name: id, stack: '' }
  }
  const hostnames = [...new Set(group.map(({ nodeId }) => nodeId))].map((id) => toSubject(id).name).sort()
  const more = hostnames.length > MAX_NAMED_NODES ? ` and ${hostnames.length - MAX_NAMED_NODES} more` : ''
  const place = `the ${first.part} on ${hostnames.slice(0, MAX_NAMED_NODES).join(', ')}${more}`
  const objects = describeObjects(first, group)
  const owner = first.mayName ? first.owner : undefined
  // A node is named if its work as a whole fails. Any object may be the cause, and would affect other nodes too.
  const isRemovable = owner !== undefined && owner.type !== 'node' && !first.isOfCheck
  // Every user sees a problem of a node, but only admins see its detail.
  const texts = owner
    ? { message: `A bug in Essaim affects ${objects}, in ${place}`, detail: first.error }
    : { message: `A bug in Essaim affects ${place}`, detail: objects ? `${objects}: ${first.error}` : first.error }
  return createFinding('internal-fault', toProblemId(first), {
    ...texts,
    critical: group.some(stopsHealing),
    subject: owner ?? toSubject(first.nodeId),
    advice: isRemovable ? `${HOW_TO_REPORT}. ${describeRemoval(owner)}` : HOW_TO_REPORT,
    sinceMs: Math.max(0, Math.round(nowMs - first.forMs)),
    covers: [...new Set(group.flatMap(({ unchecked }) => unchecked))],
  })
}

/** Such a fault is critical even while all tasks run, because the next crash would be an outage. */
function stopsHealing({ part, inManager, objectType, mayName }: CheckedFault): boolean {
  const isWhole = objectType === ''
  if (!isWhole && !mayName) return false
  if (!inManager) return HEALING_PARTS.inEssaimd.has(part)
  // A listener that fails without an object makes its loop start again, which repairs it.
  const missesChanges = !isWhole && HEALING_LOOPS.some((name) => part === `listener of the ${name} loop`)
  return missesChanges || HEALING_PARTS.inManager.has(part)
}

/** Returns a text such as "service web" or "3 tasks of service web". '' if the part has failed as a whole. */
function describeObjects({ objectType, objectId, owner }: CheckedFault, group: readonly CheckedFault[]): string {
  if (objectType === '') return ''
  const count = new Set(group.map((fault) => fault.objectId)).size
  if (owner === undefined) return `${objectType} ${objectId}${count > 1 ? ` and ${count - 1} more` : ''}`
  const name = `${owner.type} ${owner.name}`
  return objectType === owner.type ? name : `${formatCount(count, objectType)} of ${name}`
}

function describeRemoval({ type, name }: Subject): string {
  return `If you can do without the ${type}, "essaim ${type} rm ${name}" removes it`
}

/**
 * Returns the ids of the faults that explain why a slot has no running task, for `ProblemFinding.causes`. A node's
 * essaimd explains only the tasks on that node, so a hostile worker cannot hide the problems of others.
 *
 * @param tasks of one slot, the newest first
 */
export function listFaultCauses({ faults = [] }: StatusFacts, tasks: readonly Task[]): readonly string[] {
  const [newest] = tasks
  if (newest === undefined) return []
  const explains = ({ nodeId, inManager, objectType, objectId, serviceIds }: CheckedFault): boolean => {
    if (!inManager && nodeId !== newest.nodeId) return false
    if (objectType === '') return inManager && waitsForLeader(newest)
    if (objectType === 'task') return tasks.some(({ id }) => id === objectId)
    return serviceIds.includes(newest.serviceId)
  }
  return faults.filter(explains).map(toProblemId)
}

/** Returns true if the leader has neither placed the task nor said why, or has not reacted to its end. */
function waitsForLeader({ status, desiredState }: Task): boolean {
  const state = status?.state ?? TaskState.NEW
  if (state < TaskState.ASSIGNED) return !status?.error
  return state > TaskState.RUNNING && desiredState <= TaskState.RUNNING
}

/** Returns the ids of the faults in the routes of a service. Every node has all routes, so only managers count. */
export function listRouteFaultCauses({ faults = [] }: StatusFacts, serviceId: string): readonly string[] {
  return faults
    .filter(({ objectType, owner, isFromManagerNode }) => {
      return objectType === 'route' && owner?.id === serviceId && isFromManagerNode
    })
    .map(toProblemId)
}

/** Returns a fault whose object is known only by its id. */
export const toUnnamedFault = (report: FaultReport, nodeId: string): CheckedFault => ({
  ...report,
  nodeId,
  isFromManagerNode: false,
  owner: undefined,
  mayName: false,
  serviceIds: [],
  unchecked: [],
})

/**
 * Returns what essaimd knows by itself while its manager process has crashed or hangs.
 *
 * @param trouble continues "its process", such as `does not respond`
 */
export function listProblemsWithoutManager(
  node: Node,
  trouble: string,
  reports: readonly FaultReport[],
  nowMs: number,
): ProblemList['problems'] {
  const subject = toNodeSubject(node)
  // Without a majority, only this id may cause an alert.
  const outage = createFinding('no-majority', `node/${node.id}`, {
    critical: true,
    subject,
    message: `Manager ${subject.name} does not work; containers keep running`,
    detail: `its process ${trouble}`,
    advice: 'Read manager.log in its data root. If there are other managers, run "essaim status" there too',
  })
  const faults = reports.map((report) => toUnnamedFault(report, node.id))
  return [outage, ...findFaultProblems(faults, { nodes: new Map([[node.id, node]]), nowMs })]
}
