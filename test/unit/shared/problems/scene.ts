/** Puts objects into a real store, and returns the problems that the manager's handler reports. */
import { Cluster, Network, Node, NodeRole, NodeState, Release, Service } from '../../../../proto/gen/objects.ts'
import { Task, TaskState, Volume, type DeepPartial, type Maintenance } from '../../../../proto/gen/objects.ts'
import { ProblemsRequest, type Problem, type ProblemList } from '../../../../proto/gen/status.ts'
import { createStatusHandlers } from '../../../../src/manager/control/index.ts'
import type { ReadView } from '../../../../src/manager/store/contract.ts'
import { Faults, type FaultSite } from '../../../../src/shared/base/faults.ts'
import { systemRandom } from '../../../../src/shared/base/ids.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { ManualClock, memoryStore } from '../../manager/control/cluster.ts'

export interface Scene {
  /** Changes to the ready nodes m1, m2, m3 and w1. */
  readonly nodes?: Readonly<Record<string, DeepPartial<Node>>>
  readonly managers?: readonly string[]
  readonly unreachable?: readonly string[]
  readonly hasLeader?: boolean
  readonly services?: readonly Service[]
  /** Of the service `web`, unless they name another. The oldest first. */
  readonly tasks?: readonly TaskSketch[]
  readonly networks?: readonly DeepPartial<Network>[]
  readonly volumes?: readonly DeepPartial<Volume>[]
  readonly release?: DeepPartial<Release>
  readonly maintenance?: DeepPartial<Maintenance>
  readonly request?: DeepPartial<ProblemsRequest>
  /** The faults of the manager that responds, which is m1. */
  readonly faults?: readonly FaultSite[]
  /** Changes stored objects in place, as no transaction could. */
  readonly damage?: (view: ReadView) => void
  /** Time since the last task was created. */
  readonly laterMs?: number
}

export type TaskSketch = DeepPartial<Task> & {
  readonly state: TaskState
  readonly error?: string
  readonly cause?: { readonly code: string }
}

export const DOWN = { status: { state: NodeState.DOWN } }
export const running: TaskSketch = { state: TaskState.RUNNING }
export const starting: TaskSketch = { state: TaskState.PREPARING }
export const failed: TaskSketch = { state: TaskState.FAILED, error: 'task: non-zero exit (3)' }
export const completed: TaskSketch = { state: TaskState.COMPLETE }
export const unplaced: TaskSketch = {
  state: TaskState.PENDING,
  nodeId: '',
  error: 'no suitable node (insufficient memory)',
}
export const lost: TaskSketch = { state: TaskState.RUNNING, desiredState: TaskState.SHUTDOWN }
export const JOB = { $case: 'replicatedJob', value: { totalCompletions: 1 } } as const

export function service(name: string, fields: DeepPartial<Service> = {}, replicas = 1): Service {
  const annotations = { name, labels: { [STACK_LABEL]: name } }
  const mode = { mode: { $case: 'replicated', value: { replicas } } } as const
  return Service.fromPartial({ id: name, ...fields, spec: { annotations, mode, ...fields.spec } })
}

export const findProblems = async (scene: Scene): Promise<readonly Problem[]> => (await readStatus(scene)).problems

export async function readStatus(scene: Scene): Promise<ProblemList> {
  const { managers = ['m1', 'm2', 'm3'], services = [service('web')], tasks = [running] } = scene
  const clock = new ManualClock()
  const store = memoryStore(clock)
  await store.update((view) => {
    const maintenance = scene.maintenance && {
      changedAtMs: store.clock.wallMs(),
      timeoutMs: 60_000,
      ...scene.maintenance,
    }
    view.create('cluster', Cluster.fromPartial({ id: 'c', http: { enabled: true }, maintenance }))
    for (const id of ['m1', 'm2', 'm3', 'w1']) {
      const { description, ...changes } = scene.nodes?.[id] ?? {}
      const role = managers.includes(id) ? NodeRole.MANAGER : NodeRole.WORKER
      const ready = {
        id,
        role,
        spec: {},
        status: { state: NodeState.READY },
        description: { hostname: id, ...description },
      }
      view.create('node', Node.fromPartial({ ...ready, ...changes }))
    }
    for (const each of services) view.create('service', each)
    if (scene.release) view.create('release', Release.fromPartial({ id: 'web/2', stack: 'web', ...scene.release }))
    for (const each of scene.networks ?? [])
      view.create(
        'network',
        Network.fromPartial({ id: 'n', vni: 1, ipam: { configs: [{ subnet: '10.0.3.0/24' }] }, ...each }),
      )
    for (const each of scene.volumes ?? [])
      view.create('volume', Volume.fromPartial({ id: 'v', name: 'data', nodeId: 'w1', hostname: 'w1', ...each }))
  })
  for (const [index, { state, error = '', cause, ...fields }] of tasks.entries()) {
    clock.advance(5_000)
    const desiredState = state > TaskState.RUNNING ? TaskState.SHUTDOWN : TaskState.RUNNING
    const status = { state, error, cause, message: 'preparing', appliedAtMs: store.clock.wallMs() + 1_000 }
    const task = { id: `t${index}`, serviceId: 'web', slot: 1, nodeId: 'w1', desiredState, status, ...fields }
    await store.update((view) => view.create('task', Task.fromPartial(task)))
  }
  store.view((view) => scene.damage?.(view))
  clock.advance(scene.laterMs ?? 2_000)
  const members = managers.map((nodeId, raftId) => {
    return { nodeId, raftId, voter: true, reachable: !scene.unreachable?.includes(nodeId) }
  })
  const raft = { status: () => ({ members, raftId: 0, leader: scene.hasLeader === false ? undefined : members[0] }) }
  const faults = new Faults({ clock, logger: silentLogger })
  for (const site of scene.faults ?? []) faults.record(site, new TypeError('broken'))
  const handlers = createStatusHandlers({ store, clock, faults, random: systemRandom, raft: raft as never })
  return handlers.getProblems(ProblemsRequest.fromPartial(scene.request ?? {}))
}
