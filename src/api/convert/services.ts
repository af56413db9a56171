/** Converts services between the Engine API's JSON and the cluster's objects. */
import type { ServiceList_TaskCounts } from '../../../proto/gen/control.ts'
import {
  FailureAction,
  UpdateOrder,
  UpdateState,
  type Service,
  type ServiceMode,
  type ServiceSpec,
  type UpdateConfig,
  type UpdateStatus,
} from '../../../proto/gen/objects.ts'
import { invalidArgument } from '../../base/errors.ts'
import type {
  Service as ServiceJson,
  ServiceAutomation,
  ServiceMode as ModeJson,
  ServiceSpec as SpecJson,
  UpdateConfig as UpdateJson,
} from '../../engine-api/swarm.ts'
import { endpointSpecFromJson, endpointSpecToJson, endpointToJson } from './endpoints.ts'
import { SERVICE_FIELDS } from './fields.ts'
import { annotationsToJson, metaToJson, omitEmpty, omitUndefined, timeToJson } from './json.ts'
import { FieldTree } from './read.ts'
import { networksFromJson, taskSpecFromJson, taskSpecToJson } from './task-spec.ts'

const TREE = new FieldTree(SERVICE_FIELDS)
const ACTIONS: Readonly<Record<string, FailureAction>> = {
  '': FailureAction.PAUSE,
  pause: FailureAction.PAUSE,
  continue: FailureAction.CONTINUE,
  rollback: FailureAction.ROLLBACK,
}
const ACTION_NAMES = ['pause', 'continue', 'rollback']
const ORDERS: Readonly<Record<string, UpdateOrder>> = {
  '': UpdateOrder.STOP_FIRST,
  'stop-first': UpdateOrder.STOP_FIRST,
  'start-first': UpdateOrder.START_FIRST,
}
const UPDATE_STATES = [
  '',
  'updating',
  'paused',
  'completed',
  'rollback_started',
  'rollback_paused',
  'rollback_completed',
]

/** Information about a request, in addition to its body. */
export interface SpecContext {
  /** Minor number of the client's API version. */
  readonly version: number
  /** The header X-Registry-Auth, or ''. */
  readonly registryAuth: string
  /** Returns a name for a service that has none. */
  generateName(): string
  /** For an update, the current spec. Fields that the client does not know keep their values. */
  readonly current?: ServiceSpec
}

/** @throws invalid-argument; the fact `field` names the field */
export function serviceSpecFromJson(body: unknown, context: SpecContext): ServiceSpec {
  const { version, current } = context
  const json = (
    current === undefined ? TREE.read(body, version) : TREE.readUpdate(body, version, serviceSpecToJson(current))
  ) as SpecJson
  const name = json.Name ?? ''
  return {
    annotations: { name: name === '' ? context.generateName() : name, labels: { ...json.Labels } },
    task: taskSpecFromJson(json.TaskTemplate ?? {}, context.registryAuth),
    mode: modeFromJson(json.Mode ?? {}),
    update: json.UpdateConfig ? updateFromJson('UpdateConfig', json.UpdateConfig) : undefined,
    rollback: json.RollbackConfig ? updateFromJson('RollbackConfig', json.RollbackConfig) : undefined,
    networks: networksFromJson(json.Networks),
    endpoint: json.EndpointSpec ? endpointSpecFromJson(json.EndpointSpec) : undefined,
    rebalance: json.Rebalance ?? false,
  }
}

function modeFromJson({ Replicated, Global, ReplicatedJob, GlobalJob }: ModeJson): ServiceMode {
  if ([Replicated, Global, ReplicatedJob, GlobalJob].filter(Boolean).length > 1) {
    throw invalidArgument('several-modes', 'must specify only one service mode', { facts: { field: 'Mode' } })
  }
  if (Global) return { mode: { $case: 'global', value: {} } }
  if (GlobalJob) return { mode: { $case: 'globalJob', value: {} } }
  if (ReplicatedJob) {
    const maxConcurrent = ReplicatedJob.MaxConcurrent ?? 1
    return {
      mode: {
        $case: 'replicatedJob',
        value: { maxConcurrent, totalCompletions: ReplicatedJob.TotalCompletions ?? maxConcurrent },
      },
    }
  }
  return { mode: { $case: 'replicated', value: { replicas: Replicated?.Replicas ?? 1 } } }
}

function updateFromJson(field: string, json: UpdateJson): UpdateConfig {
  const failureAction = ACTIONS[json.FailureAction ?? '']
  if (failureAction === undefined) {
    throw invalidArgument('bad-update', `unrecognized update failure action ${json.FailureAction ?? ''}`, {
      facts: { field: `${field}.FailureAction` },
    })
  }
  const order = ORDERS[json.Order ?? '']
  if (order === undefined)
    throw invalidArgument('bad-update', `unrecognized update order ${json.Order ?? ''}`, {
      facts: { field: `${field}.Order` },
    })
  return {
    parallelism: json.Parallelism ?? 0,
    delayNs: json.Delay ?? 0,
    failureAction,
    // Go's clients send 0 for an omitted value.
    monitorNs: json.Monitor === undefined || json.Monitor === 0 ? undefined : json.Monitor,
    maxFailureRatio: json.MaxFailureRatio ?? 0,
    order,
  }
}

export function serviceSpecToJson(spec: ServiceSpec): SpecJson {
  return {
    ...annotationsToJson(spec.annotations),
    TaskTemplate: taskSpecToJson(spec.task),
    Mode: modeToJson(spec.mode),
    ...omitUndefined({
      UpdateConfig: spec.update && updateToJson(spec.update),
      RollbackConfig: spec.rollback && updateToJson(spec.rollback),
      EndpointSpec: spec.endpoint && endpointSpecToJson(spec.endpoint),
    }),
    ...omitEmpty({ Rebalance: spec.rebalance }),
  }
}

function modeToJson(mode: ServiceMode | undefined): ModeJson {
  switch (mode?.mode?.$case) {
    case 'global':
      return { Global: {} }
    case 'globalJob':
      return { GlobalJob: {} }
    case 'replicatedJob':
      return {
        ReplicatedJob: {
          MaxConcurrent: mode.mode.value.maxConcurrent,
          TotalCompletions: mode.mode.value.totalCompletions,
        },
      }
    case 'replicated':
      return { Replicated: { Replicas: mode.mode.value.replicas } }
    case undefined:
      return {}
  }
}

function updateToJson({
  parallelism,
  delayNs,
  failureAction,
  monitorNs,
  maxFailureRatio,
  order,
}: UpdateConfig): UpdateJson {
  return {
    Parallelism: parallelism,
    ...omitEmpty({ Delay: delayNs }),
    FailureAction: ACTION_NAMES[failureAction] ?? 'pause',
    ...omitEmpty({ Monitor: monitorNs ?? 0 }),
    MaxFailureRatio: maxFailureRatio,
    Order: order === UpdateOrder.START_FIRST ? 'start-first' : 'stop-first',
  }
}

export function serviceToJson(service: Service, counts?: ServiceList_TaskCounts): ServiceJson {
  const { spec, previousSpec, endpoint, updateStatus, jobStatus, scaling } = service
  // Clients compare the number of tasks with the number in the spec when they wait for a service.
  const scaled = scaling && { Mode: { Replicated: { Replicas: scaling.replicas } } }
  return {
    ...metaToJson(service),
    Spec: spec ? { ...serviceSpecToJson(spec), ...scaled } : {},
    ...(previousSpec && { PreviousSpec: serviceSpecToJson(previousSpec) }),
    Endpoint: endpointToJson(endpoint),
    ...(updateStatus &&
      updateStatus.state !== UpdateState.UNKNOWN && { UpdateStatus: updateStatusToJson(updateStatus) }),
    ...(counts && {
      ServiceStatus: { RunningTasks: counts.running, DesiredTasks: counts.desired, CompletedTasks: counts.completed },
    }),
    ...(jobStatus && {
      JobStatus: { JobIteration: { Index: jobStatus.iteration }, LastExecution: timeToJson(jobStatus.lastExecutionMs) },
    }),
    ...automationToJson(service),
  }
}

function automationToJson({ scaling, schedule, imageUpdate }: Service): ServiceAutomation {
  const time = (ms: number): string => (ms === 0 ? '' : timeToJson(ms))
  return omitUndefined({
    ScalingStatus: scaling && {
      Replicas: scaling.replicas,
      PreviousReplicas: scaling.previousReplicas,
      Reason: scaling.reason,
      DecidedAt: timeToJson(scaling.decidedAtMs),
    },
    ScheduleStatus: schedule && {
      Schedule: schedule.times,
      Running: schedule.running,
      ...omitEmpty({
        NextRun: time(schedule.nextRunMs),
        LastRun: time(schedule.lastRunMs),
        LastSkip: time(schedule.lastSkipMs),
      }),
    },
    ImageUpdateStatus: imageUpdate && { Message: imageUpdate.message || 'not checked yet' },
  })
}

function updateStatusToJson({
  state,
  startedAtMs,
  completedAtMs,
  message,
}: UpdateStatus): NonNullable<ServiceJson['UpdateStatus']> {
  return {
    State: UPDATE_STATES[state] ?? '',
    ...(startedAtMs === 0 ? {} : { StartedAt: timeToJson(startedAtMs) }),
    ...(completedAtMs === 0 ? {} : { CompletedAt: timeToJson(completedAtMs) }),
    Message: message,
  }
}
