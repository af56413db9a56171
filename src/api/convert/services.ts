/** Converts services between the Engine API's JSON and the cluster's objects. */
import type { ServiceList_TaskCounts } from '../../../proto/gen/control.ts'
import {
  UpdateState,
  type Endpoint,
  type Service,
  type ServiceSpec,
  type UpdateStatus,
} from '../../../proto/gen/objects.ts'
import { asWrittenByClient } from '../../shared/service-spec/slot-volumes.ts'
import type {
  Service as ServiceJson,
  ServiceAutomation,
  ServiceSpec as SpecJson,
  ComposeKeys,
} from '../../shared/api-types/swarm.ts'
import { toDate } from '../../shared/base/dates.ts'
import { fieldError } from '../../shared/service-spec/codec.ts'
import { metaToJson, omitEmpty, omitUndefined, timeToJson } from './json.ts'
import { FieldTree } from './read.ts'
import { endpointSpecToJson, portToJson, SERVICE, SERVICE_FIELDS } from '../../shared/service-spec/service.ts'
import { toSafeText } from '../../shared/base/safe-text.ts'

const TREE = new FieldTree(SERVICE_FIELDS)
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

/** Returns the known fields of a spec, as they were sent. @throws as `serviceSpecFromJson` */
export const readServiceFields = (body: unknown, version: number): Readonly<Record<string, unknown>> =>
  TREE.read(body, version)

/** @throws invalid-argument; the fact `field` names the field */
export function serviceSpecFromJson(body: unknown, context: SpecContext): ServiceSpec {
  const { version, current } = context
  const json =
    current === undefined ? TREE.read(body, version) : TREE.readUpdate(body, version, serviceSpecToJson(current))
  const { annotations, task, ...spec } = SERVICE.read(json, '')
  if (task?.runtime?.$case !== 'container')
    throw fieldError('mismatched-runtime', 'TaskTemplate.ContainerSpec', 'mismatched Runtime and *Spec fields')
  const container = { ...task.runtime.value, registryAuth: context.registryAuth }
  return {
    ...spec,
    annotations: { name: annotations?.name || context.generateName(), labels: { ...annotations?.labels } },
    task: { ...task, runtime: { $case: 'container', value: container } },
  }
}

export function serviceSpecToJson(spec: ServiceSpec): SpecJson {
  return SERVICE.write(spec) as SpecJson
}

function endpointToJson(endpoint: Endpoint | undefined): ServiceJson['Endpoint'] {
  if (endpoint === undefined) return { Spec: {} }
  return {
    Spec: endpoint.spec ? endpointSpecToJson(endpoint.spec) : {},
    ...omitEmpty({
      Ports: endpoint.ports.map(portToJson),
      VirtualIPs: endpoint.virtualIps.map(({ networkId, address }) => ({ NetworkID: networkId, Addr: address })),
    }),
  }
}

export function serviceToJson(service: Service, counts?: ServiceList_TaskCounts): ServiceJson {
  const { spec, previousSpec, endpoint, updateStatus, jobStatus, scaling } = service
  // Show the autoscaler's number of replicas in the spec, because clients wait until that many tasks are running.
  const scaled = scaling && { Mode: { Replicated: { Replicas: scaling.replicas } } }
  return {
    ...metaToJson(service),
    Spec: spec ? { ...serviceSpecToJson(asWrittenByClient(spec)), ...scaled } : {},
    ...(previousSpec && { PreviousSpec: serviceSpecToJson(asWrittenByClient(previousSpec)) }),
    ...(service.behavesAsInCompose === true && !jobStatus && { ComposeKeys: composeKeysToJson(service) }),
    Endpoint: endpointToJson(endpoint),
    ...(updateStatus &&
      updateStatus.state !== UpdateState.UNKNOWN && { UpdateStatus: updateStatusToJson(updateStatus, service) }),
    ...(counts && {
      ServiceStatus: { RunningTasks: counts.running, DesiredTasks: counts.desired, CompletedTasks: counts.completed },
    }),
    ...(jobStatus && {
      JobStatus: {
        JobIteration: { Index: jobStatus.iteration },
        LastExecution: timeToJson(toDate(jobStatus.lastExecutionMs, service.meta)),
      },
    }),
    ...automationToJson(service),
  }
}

function composeKeysToJson({ spec }: Service): ComposeKeys {
  const {
    neverRestarts = false,
    hasRestartPolicy = false,
    hasReplicas = false,
    containerName,
    restartsUnlessStopped,
  } = spec?.composeKeys ?? {}
  return {
    NeverRestarts: neverRestarts,
    HasRestartPolicy: hasRestartPolicy,
    HasReplicas: hasReplicas,
    ...(containerName && { ContainerName: containerName }),
    ...(restartsUnlessStopped && { RestartsUnlessStopped: true }),
  }
}

function automationToJson({ meta, stop, scaling, schedule, imageUpdate }: Service): ServiceAutomation {
  const time = (ms: number): string => (ms === 0 ? '' : timeToJson(ms))
  return omitUndefined({
    StopStatus: stop && { Whole: stop.isWhole && stop.slots.length === 0, Starting: stop.start !== undefined },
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
        LastRun: time(toDate(schedule.lastRunMs, meta)),
        LastSkip: time(schedule.lastSkipMs),
      }),
    },
    ImageUpdateStatus: imageUpdate && { Message: imageUpdate.message || 'not checked yet' },
  })
}

function updateStatusToJson(
  { state, startedAtMs, completedAtMs, message }: UpdateStatus,
  { meta }: Service,
): NonNullable<ServiceJson['UpdateStatus']> {
  return {
    State: UPDATE_STATES[state] ?? '',
    ...(startedAtMs === 0 ? {} : { StartedAt: timeToJson(toDate(startedAtMs, meta)) }),
    ...(completedAtMs === 0 ? {} : { CompletedAt: timeToJson(toDate(completedAtMs, meta)) }),
    Message: toSafeText(message),
  }
}
