/** Collects the metrics that essaimd reads from the manager process. */
import type { ManagerMetrics } from '../../../proto/gen/local.ts'
import { NodeState, TaskState } from '../../../proto/gen/objects.ts'
import type { Manager } from '../../manager/index.ts'
import type { ReadView } from '../../manager/store/contract.ts'

const NODE_STATES = namesOf(NodeState)
const TASK_STATES = namesOf(TaskState)

export function managerMetrics(manager: Manager): ManagerMetrics {
  const status = manager.raft.status()
  const usage = process.cpuUsage()
  return {
    ...manager.store.view(countObjects),
    leader: manager.leadership.leader()?.here === true,
    raftTerm: status.term,
    raftCommitIndex: status.commitIndex,
    raftAppliedIndex: status.appliedIndex,
    raftSnapshotIndex: status.snapshotIndex,
    raftMembers: status.members.length,
    faultsByPart: Object.fromEntries(manager.faults.counts()),
    residentBytes: process.memoryUsage.rss(),
    cpuSeconds: (usage.user + usage.system) / 1e6,
  }
}

type Counts = Pick<ManagerMetrics, 'nodesByState' | 'tasksByState' | 'services' | 'networks' | 'secrets' | 'configs'>

function countObjects(view: ReadView): Counts {
  return {
    nodesByState: nodesByState(view),
    // Metrics are read every few seconds, so use the index instead of counting up to a million tasks.
    tasksByState: Object.fromEntries([...TASK_STATES].map(([state, name]) => [name, view.countTasksIn(state)])),
    services: view.count('service'),
    networks: view.count('network'),
    secrets: view.count('secret'),
    configs: view.count('config'),
  }
}

/** Counts nodes by state. States without nodes have the value 0, because a graph needs a value at every point. */
function nodesByState(view: ReadView): Record<string, number> {
  const counts: Record<string, number> = Object.fromEntries([...NODE_STATES.values()].map((name) => [name, 0]))
  for (const { status } of view.list('node')) {
    const name = NODE_STATES.get(status?.state ?? NodeState.UNKNOWN)
    if (name !== undefined) counts[name] = (counts[name] ?? 0) + 1
  }
  return counts
}

function namesOf<State extends number>(states: Readonly<Record<string, State>>): ReadonlyMap<State, string> {
  return new Map(
    Object.entries(states).flatMap(([name, value]) => (value >= 0 ? [[value, name.toLowerCase()] as const] : [])),
  )
}
