/** Decides which services and tasks are replicas with data. */
import { MountType, TaskState, UpdateOrder } from '../../../proto/gen/objects.ts'
import type { Mount, Service, SlotIdentity, Task, TaskSpec } from '../../../proto/gen/objects.ts'
import { listDataMounts } from '../../shared/service-spec/data-mounts.ts'
import { mayHoldData } from '../../shared/volumes/host-directories.ts'
import type { ReadView } from '../store/index.ts'
import { mayRun, newestFirst, stateOf } from '../task-rules/task-life.ts'
import { needsStopFirst } from '../volumes/index.ts'
import { mayHaveRun } from '../../shared/service-spec/process.ts'

/**
 * Further slots of a service keep only a derived hostname. Their addresses would make the service's object large, and
 * would fill a subnet even after the service was scaled down.
 */
export const MAX_SLOTS = 64

function isWrittenData({ type, source, readOnly }: Mount): boolean {
  const isDataDirectory = mayHoldData(source) || source.includes('{{')
  return !readOnly && (type === MountType.VOLUME || isDataDirectory)
}

const writesData = (spec: TaskSpec | undefined): boolean => listDataMounts(spec).some(isWrittenData)

/** Returns true if the service writes data, and stops each old task before its successor starts. */
export function hasDataReplicas(service: Service): boolean {
  const startsFirst = service.spec?.update?.order === UpdateOrder.START_FIRST && !needsStopFirst(service)
  return service.jobStatus === undefined && !startsFirst && writesData(service.spec?.task)
}

/** Returns true if the service's new tasks take over the hostname and the addresses of their slots. */
export function keepsIdentity(service: Service): boolean {
  // The rollback of a first release ends `behavesAsInCompose`, but the data still needs its hostname.
  if (service.behavesAsInCompose !== true && service.identities === undefined) return false
  return hasDataReplicas(service)
}

/** Returns true if the task takes over its slot's identity. Its spec and update order may differ from the service's. */
export function hasIdentity(service: Service, task: Task): boolean {
  return task.exclusive && keepsIdentity(service) && writesData(task.spec)
}

/** Returns the value of `SlotIdentity.key`. */
export const toSlotKey = ({ slot, nodeId }: Task): string => (slot > 0 ? String(slot) : nodeId)

export function findSlot({ identities }: Service, task: Task): SlotIdentity | undefined {
  return identities?.slots.find(({ key }) => key === toSlotKey(task))
}

/** Returns all tasks of this task's slot, newest first. */
export function listSlotTasks(view: ReadView, { serviceId, slot, nodeId }: Task): readonly Task[] {
  return [...view.tasks(slot > 0 ? { serviceId, slot } : { serviceId, nodeId })].sort(newestFirst)
}

/**
 * Returns the task whose container has last used the slot's data.
 *
 * @param tasks the tasks of the slot, newest first
 */
export function findLastRun(tasks: readonly Task[]): Task | undefined {
  const hasStarted = (task: Task): boolean =>
    mayHaveRun(task.status) && stateOf(task) !== TaskState.REJECTED && task.status?.container !== undefined
  const runs = tasks.filter((task) => hasStarted(task) && writesData(task.spec))
  // After a cancelled update, the newest task has been shut down without ever running.
  return runs.find((task) => mayRun(task) && task.desiredState <= TaskState.RUNNING) ?? runs[0]
}
