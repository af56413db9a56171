/** Builders for the objects of these tests. */
import {
  Node,
  NodeAvailability,
  NodeState,
  Service,
  Task,
  TaskState,
  type DeepPartial,
} from '../../../../proto/gen/objects.ts'

export const NOW_MS = 1_000_000

export function task(id: string, state: TaskState, more: DeepPartial<Task> = {}): Task {
  return Task.fromPartial({
    id,
    slot: 1,
    nodeId: 'n1',
    serviceId: 's',
    desiredState: TaskState.RUNNING,
    meta: { createdAtMs: NOW_MS - 60_000, updatedAtMs: NOW_MS - 60_000 },
    ...more,
    status: { state, timestampMs: NOW_MS, appliedAtMs: NOW_MS, ...more.status },
  })
}

export function node(
  id: string,
  more: {
    readonly down?: boolean
    readonly drained?: boolean
    readonly paused?: boolean
    readonly diskNearlyFull?: boolean
    readonly labels?: Record<string, string>
  } = {},
): Node {
  const availability =
    more.drained === true
      ? NodeAvailability.DRAIN
      : more.paused === true
        ? NodeAvailability.PAUSE
        : NodeAvailability.ACTIVE
  return Node.fromPartial({
    id,
    spec: { availability, annotations: { name: id, labels: more.labels ?? {} } },
    status: { state: more.down === true ? NodeState.DOWN : NodeState.READY },
    description: {
      hostname: id,
      resources: { nanoCpus: 4e9, memoryBytes: 4e9 },
      diskNearlyFull: more.diskNearlyFull === true,
    },
  })
}

export function service(more: DeepPartial<Service> = {}): Service {
  return Service.fromPartial({
    id: 's',
    spec: { annotations: { name: 'web' }, task: {}, mode: { mode: { $case: 'replicated', value: { replicas: 3 } } } },
    ...more,
  })
}
