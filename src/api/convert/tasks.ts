/** Converts tasks from the cluster's objects to the Engine API's JSON. */
import { TaskState, type Network, type Task, ProcessPhase, type ProcessStatus } from '../../../proto/gen/objects.ts'
import type {
  AttachedNetwork,
  Task as TaskJson,
  TaskSpec as TaskSpecJson,
  TaskStatus as StatusJson,
  TaskProcess,
  TaskRun,
} from '../../shared/api-types/swarm.ts'
import { toDate } from '../../shared/base/dates.ts'
import { toCauseJson } from '../../shared/causes/json.ts'
import { findTaskCause } from '../../shared/causes/tasks.ts'
import { findRunExitCode } from '../../shared/service-spec/runs.ts'
import { isHalted } from '../../shared/service-spec/stops.ts'
import { portToJson } from '../../shared/service-spec/service.ts'
import { annotationsToJson, driverToJson, metaToJson, omitEmpty, timeToJson } from './json.ts'
import { genericsToJson } from '../../shared/service-spec/task.ts'
import { toSafeText } from '../../shared/base/safe-text.ts'

const STATE_NAMES = new Map(Object.entries(TaskState).map(([name, state]) => [state, name.toLowerCase()]))

function taskStateName(state: TaskState): string {
  return STATE_NAMES.get(state) ?? 'new'
}

/**
 * Converts a task.
 *
 * @param spec the task's own spec in JSON. Many tasks can share one
 * @param networks the networks of the task's attachments, by id
 */
export function taskToJson(task: Task, spec: TaskSpecJson, networks: ReadonlyMap<string, Network>): TaskJson {
  const { annotations, networks: attachments, jobIteration } = task
  return {
    ...metaToJson(task),
    ...omitEmpty({ Name: annotations?.name ?? '' }),
    Labels: annotations?.labels ?? {},
    Spec: spec,
    ...omitEmpty({ ServiceID: task.serviceId, Slot: slotOf(task), NodeID: task.nodeId }),
    Status: statusToJson(task),
    DesiredState: taskStateName(task.desiredState),
    ...(isHalted(task) && { Stopped: true }),
    ...(task.oneOff && { Run: runToJson(task) }),
    ...omitEmpty({
      NetworksAttachments: attachments.map(({ networkId, addresses }) => ({
        Network: attachedNetwork(networkId, networks.get(networkId)),
        Addresses: addresses,
      })),
      GenericResources: genericsToJson(task.assignedGenericResources),
    }),
    ...(jobIteration === undefined ? {} : { JobIteration: { Index: jobIteration } }),
    Volumes: null,
  }
}

function runToJson(task: Task): TaskRun {
  const ExitCode = findRunExitCode(task)
  return {
    // A list of tasks has no annotations of their services.
    Service: (task.annotations?.name ?? '').replace(`.run.${task.id}`, ''),
    ...omitEmpty({ User: task.oneOff?.userName ?? '', EndReason: toSafeText(task.oneOff?.endReason ?? '') }),
    ...(ExitCode !== undefined && { ExitCode }),
  }
}

/**
 * Returns the slot for the API. Slots of replicated jobs start at 0 in the Engine API, and at 1 in the cluster. Clients
 * need this to show a job's progress.
 */
function slotOf({ slot, jobIteration }: Task): number {
  return jobIteration !== undefined && slot > 0 ? slot - 1 : slot
}

function statusToJson({ status, meta }: Task): StatusJson {
  if (status === undefined) return { Timestamp: timeToJson(0), State: 'new', PortStatus: {} }
  const { container } = status
  const cause = findTaskCause(status)
  return {
    Timestamp: timeToJson(toDate(status.timestampMs, meta)),
    State: taskStateName(status.state),
    // The managers' own loops write errors too, and so did earlier builds.
    ...omitEmpty({ Message: status.message, Err: toSafeText(status.error) }),
    ...(cause && { Cause: toCauseJson(cause) }),
    ...(container && {
      ContainerStatus: { ContainerID: container.containerId, PID: container.pid, ExitCode: container.exitCode },
    }),
    PortStatus: omitEmpty({ Ports: status.ports.map(portToJson) }),
    ...(status.process && { Process: processToJson(status.process, meta) }),
  }
}

const PHASE_NAMES: ReadonlyMap<ProcessPhase, TaskProcess['Phase']> = new Map([
  [ProcessPhase.STARTING, 'starting'],
  [ProcessPhase.READY, 'ready'],
  [ProcessPhase.UNHEALTHY, 'unhealthy'],
  [ProcessPhase.FINAL, 'final'],
])

function processToJson({ phase, restarts, exits: [exit] }: ProcessStatus, meta: Task['meta']): TaskProcess {
  const cause = findTaskCause(exit)
  const LastExit = exit && {
    Timestamp: timeToJson(toDate(exit.atMs, meta)),
    ...(cause && { Err: exit.error, Cause: toCauseJson(cause) }),
  }
  return { Phase: PHASE_NAMES.get(phase) ?? 'down', Restarts: restarts, ...(LastExit && { LastExit }) }
}

function attachedNetwork(id: string, network: Network | undefined): Partial<AttachedNetwork> {
  if (network === undefined) return { ID: id }
  const { spec, ipam, vni } = network
  return {
    ...metaToJson(network),
    Spec: {
      ...annotationsToJson(spec?.annotations),
      DriverConfiguration: driverToJson(spec?.driver) ?? {},
      ...omitEmpty({
        Internal: spec?.internal ?? false,
        Attachable: spec?.attachable ?? false,
        Ingress: spec?.ingress ?? false,
      }),
      Scope: 'swarm',
    },
    DriverState: {
      Name: spec?.driver?.name === undefined || spec.driver.name === '' ? 'overlay' : spec.driver.name,
      ...(vni === 0 ? {} : { Options: { 'com.docker.network.driver.overlay.vxlanid_list': String(vni) } }),
    },
    ...(ipam && {
      IPAMOptions: {
        Driver: driverToJson(ipam.driver) ?? {},
        Configs: ipam.configs.map(({ subnet, gateway }) => ({ Subnet: subnet, Gateway: gateway })),
      },
    }),
  }
}
