/** Finds problems of nodes, of their disks and network, and of the managers' majority. */
import { NodeAvailability, NodeState, type Node } from '../../../proto/gen/objects.ts'
import type { NodeReport } from '../../../proto/gen/status.ts'
import { PROXY_NOT_STARTED } from '../api-types/errors.ts'
import { CONDITIONS, findBlockingCondition } from '../causes/conditions.ts'
import { type NetworkProblem, listNetworkProblems, HEARTBEAT_FAILURE } from '../causes/nodes.ts'
import { explainStaleAddress, findLostAddress, listAddressCauses } from './addresses.ts'
import { findConditionProblems, listConditionCauses } from './conditions.ts'
import type { Checks } from './checks.ts'
import type { StatusFacts } from './facts.ts'
import { CLUSTER, createFinding, formatCount, toNodeReference, toNodeSubject, type ProblemFinding } from './finding.ts'
import { explainExpiry } from './keys.ts'
import { isRebooting } from './maintenance.ts'
import { findSpaceProblems } from './space.ts'

export const isDown = (node: Node | undefined): boolean => node?.status?.state === NodeState.DOWN

export const formatHostname = ({ nodes }: StatusFacts, id: string): string => nodes.get(id)?.description?.hostname ?? id

/** The ids of the problems that only the node's own report shows. */
export const listReported = (nodeId: string): string[] =>
  ['disk', 'fault', 'proxy', 'containers', 'memory', ...Object.keys(CONDITIONS)].map((what) => `${what}/${nodeId}`)

/**
 * Has the id that the leader gives to a lost manager. If a majority exists elsewhere, both sides then agree that the
 * problem lasts.
 */
export function findLostMajority(facts: StatusFacts): ProblemFinding {
  const { managers, ownNodeId } = facts
  const name = formatHostname(facts, ownNodeId)
  const lost = managers.filter(({ reachable }) => !reachable).map(({ nodeId }) => formatHostname(facts, nodeId))
  const cause = lost.length > 0 ? `it cannot reach ${lost.join(', ')}` : 'no manager can lead, perhaps for a full disk'
  return createFinding('no-majority', `node/${ownNodeId}`, {
    critical: true,
    subject: { type: 'node', id: ownNodeId, name, stack: '' },
    message: `Manager ${name} has no majority, because ${cause}; containers keep running, but nothing is changed or replaced`,
    advice: 'Bring the other managers back; if they are lost permanently, run "essaim swarm init --force-new-cluster"',
  })
}

export function findNodeProblems(facts: StatusFacts, checks: Checks): readonly ProblemFinding[] {
  const reports = new Map(facts.reports.map((report) => [report.nodeId, report]))
  const ofNodes = checks.each('node', facts.nodes.values(), (node) => [
    ...(isRebooting(facts, node) ? [] : findOutage(facts, node)),
    ...(isDown(node) ? [] : findConditionProblems(node)),
    ...(isDown(node) ? [] : findFaults(node, reports.get(node.id))),
  ])
  const ofCluster = [findLostAddress, findSilence, findSilentOnlyNode, findNetworkProblem, findWeakMajority]
  return [...ofNodes, ...ofCluster.flatMap((find) => checks.list('nodes', () => find(facts)))]
}

const SHUT_DOWN = { reason: 'its machine was shut down', remedy: 'Start the machine' }
const SILENT = {
  reason: 'it has stopped sending heartbeats',
  remedy: 'Check the machine, its network and essaimd on it',
}

const MAX_NAMED_VOLUMES = 3

/** `node rm` refuses a node that has the only copy of a volume. The advice then says what `--force` leaves behind. */
function describeRemoval({ onlyCopies, backups }: StatusFacts, { id }: Node, reference: string): string {
  const names = onlyCopies?.get(id) ?? []
  if (names.length === 0) return `"essaim node rm ${reference}"`
  const saved = new Set(
    backups?.items.flatMap(({ repository }) =>
      repository?.volume?.nodeId === id && repository.backups.length > 0 ? [repository.volume.name] : [],
    ),
  )
  const describe = (name: string): string =>
    saved.has(name)
      ? 'No other node has these volumes, so their data is lost unless you first restore it from a backup'
      : 'These volumes have no backup and no other copy, so their data is lost with the node'
  const losses = [...Map.groupBy(names, describe)].map(([text, each]) => `${text}: ${formatVolumes(each)}`)
  return [`"essaim node rm --force ${reference}"`, ...losses].join('. ')
}

function formatVolumes(names: readonly string[]): string {
  const others = names.length > MAX_NAMED_VOLUMES ? ` and ${names.length - MAX_NAMED_VOLUMES} more` : ''
  return names.slice(0, MAX_NAMED_VOLUMES).join(', ') + others
}

function findOutage(facts: StatusFacts, node: Node): readonly ProblemFinding[] {
  const { managers, nodes } = facts
  const subject = toNodeSubject(node)
  const { name } = subject
  const manager = managers.find(({ nodeId }) => nodeId === node.id)
  const spare = managers.filter(({ reachable }) => reachable).length - (Math.floor(managers.length / 2) + 1)
  const risk = manager?.reachable === false && spare === 0 ? '; if one more manager fails, the majority is lost' : ''
  // A drained node may be switched off, as long as the managers can spare it.
  const isPlanned = isDown(node) && node.spec?.availability === NodeAvailability.DRAIN
  if (isPlanned && risk === '') return []
  if (isDown(node)) {
    const reference = toNodeReference(nodes, node)
    const demotion = manager ? `"essaim node demote ${reference}" and ` : ''
    const removal = demotion + describeRemoval(facts, node, reference)
    const silence = node.description?.shutdown ? SHUT_DOWN : SILENT
    const { reason, remedy } = explainExpiry(facts, node) ?? explainStaleAddress(facts, node) ?? silence
    return [
      createFinding('node-down', `node/${node.id}`, {
        critical: !isPlanned,
        subject,
        message: `Node ${name} is down: ${reason}${risk}`,
        advice: `${remedy}; if it is gone permanently${reference === name ? '' : ' or has joined again'}, run ${removal}`,
        sinceMs: node.meta?.updatedAtMs ?? 0,
        causes: listAddressCauses(facts),
        covers: listReported(node.id),
      }),
    ]
  }
  if (manager?.reachable !== false) return []
  return [
    createFinding('majority-at-risk', `node/${node.id}`, {
      critical: spare === 0,
      subject,
      message: `The leader cannot reach the manager on ${name}${risk}`,
      advice: `Run "essaim info" on ${name}: its manager may be locked, or a firewall may block TCP port 7946`,
      causes: [...listConditionCauses(node), ...(node.description?.diskNearlyFull ? [`disk/${node.id}`] : [])],
    }),
  ]
}

/** Any other node with this message is down. */
function findSilentOnlyNode({ nodes, ownNodeId }: StatusFacts): readonly ProblemFinding[] {
  const node = nodes.get(ownNodeId)
  if (node?.status?.state !== NodeState.UNKNOWN || node.status.message !== HEARTBEAT_FAILURE) return []
  const subject = toNodeSubject(node)
  return [
    createFinding('node-fault', `node/${node.id}`, {
      critical: true,
      subject,
      message: `Node ${subject.name} sends no heartbeats to its own manager; containers keep running, but no task starts`,
      advice: 'Read "journalctl -u essaimd" there',
      causes: listConditionCauses(node),
    }),
  ]
}

function findWeakMajority({ managers }: StatusFacts): readonly ProblemFinding[] {
  if (managers.length !== 2) return []
  return [
    createFinding('majority-at-risk', 'majority', {
      subject: CLUSTER,
      message: 'The cluster has two managers, so it loses its majority if either of them fails',
      advice: 'Add a third with "essaim node promote", or demote one',
    }),
  ]
}

function findFaults(node: Node, report: NodeReport | undefined): readonly ProblemFinding[] {
  const subject = toNodeSubject(node)
  const { name } = subject
  const disk = findSpaceProblems(node, report)
  const { warnings = [], proxyProblem = '' } = report ?? {}
  const fault = createFinding('node-fault', `fault/${node.id}`, {
    subject,
    message: `Node ${name} reports ${formatCount(warnings.length, 'fault')}`,
    detail: warnings.join('; ').replaceAll('WARNING: ', ''),
    advice: `Read "journalctl -u essaimd" on ${name}`,
    causes: [...listConditionCauses(node), `disk/${node.id}`],
  })
  const isStarting = proxyProblem === PROXY_NOT_STARTED
  const proxy = createFinding('proxy', `proxy/${node.id}`, {
    critical: !isStarting,
    subject,
    message: `The HTTP proxy on node ${name} ${isStarting ? 'is not ready' : 'does not work'}`,
    detail: proxyProblem,
    advice: 'See "essaim http status"',
    causes: listConditionCauses(node),
  })
  return [disk, warnings.length > 0 ? fault : [], proxyProblem ? proxy : []].flat()
}

/**
 * When several nodes do not respond, the cause is usually a firewall or the manager that asks. So they are one problem.
 */
function findSilence(facts: StatusFacts): readonly ProblemFinding[] {
  // A node that is not ready is restarting, or is reported as down.
  const isNodeReady = (nodeId: string): boolean => facts.nodes.get(nodeId)?.status?.state === NodeState.READY
  const failed = facts.reports.filter(({ error }) => error !== '')
  const silent = failed.filter(({ nodeId }) => isNodeReady(nodeId) && !findBlockingCondition(facts.nodes.get(nodeId)))
  if (silent.length === 0) return []
  const names = silent.map(({ nodeId }) => formatHostname(facts, nodeId)).join(', ')
  return [
    createFinding('node-fault', 'silence', {
      subject: CLUSTER,
      message: `${silent.length === 1 ? `Node ${names} sends` : `The nodes ${names} send`} heartbeats, but no responses to calls`,
      detail: silent[0]?.error ?? '',
      advice: 'Check that the machines are not overloaded, and that TCP port 2378 is open',
      causes: listAddressCauses(facts),
      covers: failed.flatMap(({ nodeId }) => listReported(nodeId)),
    }),
  ]
}

/** Both ends report a broken path, and one firewall breaks many. So all reports are one problem. */
function findNetworkProblem(facts: StatusFacts): readonly ProblemFinding[] {
  const { nodes } = facts
  const silent = [...nodes.values()].filter(({ status }) => status?.state !== NodeState.READY)
  const isAboutSilent = ({ hostname }: NetworkProblem): boolean =>
    silent.some((node) => toNodeSubject(node).name === hostname)
  const [first, ...others] = [...nodes.values()]
    .filter((node) => !silent.includes(node))
    .flatMap(({ description }) => listNetworkProblems(description))
    .filter((problem) => !isAboutSilent(problem))
  if (first === undefined) return []
  return [
    createFinding('network', 'network', {
      critical: true,
      subject: CLUSTER,
      message: `Node ${first.text}${others.length > 0 ? ` (and ${formatCount(others.length, 'more broken path')})` : ''}`,
      advice: 'Run "essaim node ls" to see what each node reports',
      causes: listAddressCauses(facts),
    }),
  ]
}
