/** A store with the nodes a, b and c, and builders for the objects around volumes. */
import { hash } from 'node:crypto'
import {
  Cluster,
  MountType,
  Node,
  NodeAvailability,
  NodeState,
  Service,
  Task,
  TaskState,
  Volume,
} from '../../../../proto/gen/objects.ts'
import { FEATURE_LEVEL } from '../../../../src/shared/base/feature-level.ts'
import { createStore, type Store } from '../../../../src/manager/store/index.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'
import { MemoryProposer } from '../../../kit/memory-proposer.ts'

type Fields<T extends { fromPartial(fields: never): unknown }> = Parameters<T['fromPartial']>[0]

export interface NodeFacts {
  readonly state?: NodeState
  readonly drained?: boolean
  readonly description?: NonNullable<Fields<typeof Node>['description']>
}

export const node = (id: string, { state = NodeState.READY, drained, description }: NodeFacts = {}): Node =>
  Node.fromPartial({
    id,
    spec: { availability: drained === true ? NodeAvailability.DRAIN : NodeAvailability.ACTIVE },
    status: { state },
    description: { hostname: id, featureLevel: FEATURE_LEVEL, resources: { memoryBytes: 100 }, ...description },
  })

export interface ServiceFacts {
  readonly sources?: readonly string[]
  readonly replicas?: number
  readonly labels?: Record<string, string>
  readonly constraints?: readonly string[]
  readonly memoryBytes?: number
}

export function service(name: string, facts: ServiceFacts = {}): Service {
  const { sources = ['data'], replicas = 1, labels = {}, constraints = [], memoryBytes = 0 } = facts
  const mounts = sources.map((source) => ({ type: MountType.VOLUME, source, target: `/${source}` }))
  return Service.fromPartial({
    id: name,
    spec: {
      annotations: { name, labels },
      mode: { mode: { $case: 'replicated', value: { replicas } } },
      task: {
        runtime: { $case: 'container', value: { mounts } },
        placement: { constraints },
        resources: { reservations: { memoryBytes } },
      },
    },
  })
}

export const task = ({ id, spec }: Service, slot: number, more: Fields<typeof Task> = {}): Task =>
  Task.fromPartial({
    id: `${id}.${slot}@${more.nodeId ?? ''}`,
    serviceId: id,
    serviceAnnotations: spec?.annotations,
    spec: spec?.task,
    slot,
    desiredState: TaskState.RUNNING,
    status: { state: more.nodeId === undefined ? TaskState.PENDING : TaskState.RUNNING },
    ...more,
  })

/** Returns the volume with the id and secret `name@node`. @param claims slots by service */
export function volume(
  id: string,
  claims: Record<string, readonly number[]> = {},
  more: Fields<typeof Volume> = {},
): Volume {
  const [name = '', nodeId = ''] = id.split('@')
  return Volume.fromPartial({
    id,
    name,
    nodeId,
    hostname: nodeId,
    driver: { name: 'local' },
    dataId: hash('sha256', id),
    claims: Object.entries(claims).map(([serviceName, slots]) => ({ serviceName, slots })),
    ...more,
  })
}

export interface World {
  readonly clock?: ManualClock
  readonly level?: number
  /** Replace the default nodes of the same id. */
  readonly nodes?: readonly Node[]
  readonly services?: readonly Service[]
  readonly tasks?: readonly Task[]
  readonly volumes?: readonly Volume[]
}

export async function storeWith({
  clock = new ManualClock(),
  level = FEATURE_LEVEL,
  nodes = [],
  services = [],
  tasks = [],
  volumes = [],
}: World): Promise<Store> {
  const proposer = new MemoryProposer({ firstIndex: 0 })
  const store = createStore({ proposer, clock })
  proposer.attach(store)
  await store.update((view) => {
    view.create('cluster', Cluster.fromPartial({ id: 'cluster', featureLevel: level }))
    for (const id of ['a', 'b', 'c']) view.create('node', nodes.find((each) => each.id === id) ?? node(id))
    for (const each of services) view.create('service', each)
    for (const each of tasks) view.create('task', each)
    for (const each of volumes) view.create('volume', each)
  })
  return store
}
