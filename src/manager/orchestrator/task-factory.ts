/** Creates tasks. */
import { TaskState, type Cluster, type Containment, type Service, type Task } from '../../../proto/gen/objects.ts'
import { newClusterObjectId } from '../../shared/base/ids.ts'
import type { Random } from '../../shared/base/random.ts'
import { findStopOrder, toSlotKey } from '../../shared/service-spec/stops.ts'
import { writableMounts } from '../volumes/index.ts'
import { readyPortsOf } from './ready-ports.ts'
import { isStartFirst } from '../task-rules/update-status.ts'

export interface NewTask {
  readonly service: Service
  readonly cluster: Cluster | undefined
  /** From `findTaskContainment`. */
  readonly containment: Containment | undefined
  /** From 1 up; 0 for global services. */
  readonly slot: number
  /** Node on which the task must run; '' lets the scheduler choose. */
  readonly nodeId: string
  readonly desiredState: TaskState
  /** End of the restart delay; 0 without a delay. */
  readonly startAfterMs: number
  /** See `Task.lost_nodes`. */
  readonly lostNodes?: number
  readonly nowMs: number
  readonly random: Random
}

/** Returns `<service>.<slot>.<task id>`, or `<service>.<node id>.<task id>` for global services. */
export function taskName(serviceName: string, slot: number, nodeId: string, taskId: string): string {
  return `${serviceName}.${slot > 0 ? String(slot) : nodeId}.${taskId}`
}

/**
 * Creates a task in state NEW with the service's current spec. Spec and annotations are the service's own objects, so
 * that the store keeps them only once. In a stopped slot, the task is only prepared.
 */
export function newTask(input: NewTask): Task {
  const { service, cluster, slot, nodeId, desiredState, startAfterMs, nowMs, random } = input
  const id = newClusterObjectId(random)
  const spec = service.spec
  const writes = writableMounts(spec?.task).length > 0
  const readyPorts = readyPortsOf(service)
  const stop = findStopOrder(service, toSlotKey(input))
  return {
    id,
    meta: undefined,
    spec: spec?.task,
    specVersion: service.specVersion,
    serviceId: service.id,
    slot,
    nodeId,
    annotations: { name: taskName(spec?.annotations?.name ?? '', slot, nodeId, id), labels: {} },
    serviceAnnotations: spec?.annotations,
    status: {
      timestampMs: nowMs,
      state: TaskState.NEW,
      message: 'created',
      error: '',
      container: undefined,
      ports: [],
      appliedBy: '',
      appliedAtMs: 0,
    },
    desiredState: stop ? TaskState.READY : desiredState,
    ...(stop && { stop }),
    networks: [],
    endpoint: spec?.endpoint === undefined ? undefined : { spec: spec.endpoint, ports: [], virtualIps: [] },
    logDriver: spec?.task?.logDriver ?? cluster?.spec?.defaultLogDriver,
    assignedGenericResources: [],
    jobIteration: service.jobStatus?.iteration,
    withdrawing: false,
    withdrawingSinceMs: 0,
    startAfterMs,
    afterWithdrawal: TaskState.NEW,
    volumeNodeId: '',
    volumeIds: [],
    ...(readyPorts && { readyPorts }),
    ...(service.behavesAsInCompose === true && { startsAsInCompose: true }),
    ...(input.containment && { containment: input.containment }),
    exclusive: writes && !mayOverlap(service),
    ...(writes && { sharesDatabase: service.keepsSharing === true }),
    ...(input.lostNodes ? { lostNodes: input.lostNodes } : {}),
  }
}

/** Returns true if the user lets a new task run beside the previous one of its slot. */
function mayOverlap(service: Service): boolean {
  return service.jobStatus === undefined ? isStartFirst(service) : service.schedule?.replacesEarlierRuns === false
}
