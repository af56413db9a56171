/** Complete objects with defaults, which a test can override. */
import { Network, Node, NodeState, Service, Task, TaskState } from '../../../../proto/gen/objects.ts'

export interface NodeOptions {
  readonly cpus?: number
  readonly memory?: number
  readonly labels?: Record<string, string>
  readonly down?: boolean
  readonly gpus?: readonly string[]
  readonly localSubnets?: readonly string[]
  readonly featureLevel?: number
  readonly networkPlugin?: string
  readonly diskNearlyFull?: boolean
  readonly condition?: string
}

export function makeNode(id: string, options: NodeOptions = {}): Node {
  return Node.fromPartial({
    id,
    spec: { annotations: { name: '', labels: options.labels ?? {} }, availability: 0 },
    description: {
      hostname: id,
      platform: { architecture: 'x86_64', os: 'linux' },
      resources: {
        nanoCpus: (options.cpus ?? 4) * 1e9,
        memoryBytes: options.memory ?? 2 ** 33,
        generic: (options.gpus ?? []).map((named) => ({ kind: 'gpu', named })),
      },
      engine: { plugins: options.networkPlugin ? [{ type: 'Network', name: options.networkPlugin }] : [] },
      localSubnets: [...(options.localSubnets ?? [])],
      featureLevel: options.featureLevel ?? 0,
      diskNearlyFull: options.diskNearlyFull ?? false,
    },
    status: {
      state: options.down === true ? NodeState.DOWN : NodeState.READY,
      ...(options.condition && { conditions: { items: [{ kind: options.condition }] } }),
    },
  })
}

export interface TaskOptions {
  readonly service?: string
  readonly cpus?: number
  readonly memory?: number
  readonly gpus?: number
  readonly constraints?: readonly string[]
  readonly preferences?: readonly string[]
  readonly maxReplicas?: number
  readonly strategy?: string
  readonly hostPort?: number
  readonly node?: string
  readonly state?: number
  readonly specVersion?: number
  readonly networks?: readonly string[]
  readonly architecture?: string
}

export function makeTask(id: string, options: TaskOptions = {}): Task {
  return Task.fromPartial({
    id,
    serviceId: options.service ?? 'service',
    specVersion: options.specVersion ?? 1,
    slot: 1,
    nodeId: options.node ?? '',
    desiredState: TaskState.RUNNING,
    status: { state: (options.state ?? TaskState.PENDING) as TaskState },
    networks: (options.networks ?? []).map((networkId) => ({ networkId })),
    endpoint: {
      ports: options.hostPort === undefined ? [] : [{ mode: 1, publishedPort: options.hostPort, targetPort: 80 }],
    },
    spec: {
      runtime: { $case: 'container', value: { image: 'busybox' } },
      resources: {
        reservations: {
          nanoCpus: (options.cpus ?? 0) * 1e9,
          memoryBytes: options.memory ?? 0,
          generic: options.gpus === undefined ? [] : [{ kind: 'gpu', discrete: options.gpus }],
        },
      },
      placement: {
        constraints: [...(options.constraints ?? [])],
        preferences: (options.preferences ?? []).map((spreadDescriptor) => ({ spreadDescriptor })),
        maxReplicasPerNode: options.maxReplicas ?? 0,
        strategy: options.strategy ?? '',
        platforms: options.architecture === undefined ? [] : [{ architecture: options.architecture, os: 'linux' }],
      },
    },
  })
}

export function makeService(id: string, replicas: number): Service {
  return Service.fromPartial({
    id,
    spec: { annotations: { name: id }, mode: { mode: { $case: 'replicated', value: { replicas } } } },
  })
}

export function makeNetwork(id: string, subnet: string): Network {
  return Network.fromPartial({ id, spec: { annotations: { name: id } }, ipam: { configs: [{ subnet }] } })
}
