/** Converts the task template of a service. */
import {
  RestartCondition,
  type GenericResource,
  type NetworkAttachmentConfig,
  type Placement,
  type ResourceRequirements,
  type RestartPolicy,
  type TaskSpec,
} from '../../../proto/gen/objects.ts'
import { invalidArgument } from '../../base/errors.ts'
import type {
  GenericResource as GenericJson,
  NetworkAttachmentConfig as NetworkJson,
  Placement as PlacementJson,
  ResourceRequirements as ResourcesJson,
  TaskRestartPolicy,
  TaskSpec as TaskSpecJson,
} from '../../engine-api/swarm.ts'
import { containerFromJson, containerToJson } from './containers.ts'
import { driverFromJson, driverToJson, omitEmpty, omitUndefined } from './json.ts'

const CONDITIONS: Readonly<Record<string, RestartCondition>> = {
  any: RestartCondition.ANY,
  none: RestartCondition.NONE,
  'on-failure': RestartCondition.ON_FAILURE,
}
const CONDITION_NAMES = new Map(Object.entries(CONDITIONS).map(([name, condition]) => [condition, name]))

export function taskSpecFromJson(json: TaskSpecJson, registryAuth: string): TaskSpec {
  if (!['', 'container'].includes(json.Runtime ?? '')) {
    throw invalidArgument('unsupported-runtime', `unsupported runtime: "${json.Runtime ?? ''}"`, {
      facts: { field: 'TaskTemplate.Runtime' },
    })
  }
  if (!json.ContainerSpec) {
    throw invalidArgument('mismatched-runtime', 'mismatched Runtime and *Spec fields', {
      facts: { field: 'TaskTemplate.ContainerSpec' },
    })
  }
  return {
    runtime: { $case: 'container', value: containerFromJson(json.ContainerSpec, registryAuth) },
    resources: json.Resources ? resourcesFromJson(json.Resources) : undefined,
    restart: json.RestartPolicy ? restartFromJson(json.RestartPolicy) : undefined,
    placement: json.Placement ? placementFromJson(json.Placement) : undefined,
    logDriver: driverFromJson(json.LogDriver),
    networks: networksFromJson(json.Networks),
    forceUpdate: json.ForceUpdate ?? 0,
  }
}

export function networksFromJson(
  networks: readonly NetworkJson[] | null | undefined,
): readonly NetworkAttachmentConfig[] {
  return (networks ?? []).map(({ Target = '', Aliases, DriverOpts }) => ({
    target: Target,
    aliases: Aliases ?? [],
    driverOptions: { ...DriverOpts },
    addresses: [],
  }))
}

function resourcesFromJson({ Limits, Reservations, SwapBytes, MemorySwappiness }: ResourcesJson): ResourceRequirements {
  return {
    limits: Limits
      ? { nanoCpus: Limits.NanoCPUs ?? 0, memoryBytes: Limits.MemoryBytes ?? 0, pids: Limits.Pids ?? 0 }
      : undefined,
    reservations: Reservations
      ? {
          nanoCpus: Reservations.NanoCPUs ?? 0,
          memoryBytes: Reservations.MemoryBytes ?? 0,
          generic: (Reservations.GenericResources ?? []).map(genericFromJson),
        }
      : undefined,
    devices: (Reservations?.Devices ?? []).map(({ Driver = '', Count = 0, DeviceIDs, Capabilities }) => ({
      driver: Driver,
      count: Count,
      ids: DeviceIDs ?? [],
      capabilities: Capabilities?.flat() ?? [],
    })),
    swapBytes: SwapBytes ?? undefined,
    memorySwappiness: MemorySwappiness ?? undefined,
  }
}

function genericFromJson({ NamedResourceSpec: named, DiscreteResourceSpec: discrete }: GenericJson): GenericResource {
  return named
    ? { kind: named.Kind ?? '', named: named.Value ?? '' }
    : { kind: discrete?.Kind ?? '', discrete: discrete?.Value ?? 0 }
}

function restartFromJson({ Condition = '', Delay, MaxAttempts, Window }: TaskRestartPolicy): RestartPolicy {
  const condition = Condition === '' ? RestartCondition.ANY : CONDITIONS[Condition]
  if (condition === undefined) {
    throw invalidArgument('bad-restart-condition', `invalid RestartCondition: "${Condition}"`, {
      facts: { field: 'TaskTemplate.RestartPolicy.Condition' },
    })
  }
  return { condition, delayNs: Delay ?? undefined, maxAttempts: MaxAttempts ?? 0, windowNs: Window ?? undefined }
}

function placementFromJson(json: PlacementJson): Placement {
  return {
    constraints: json.Constraints ?? [],
    preferences: (json.Preferences ?? []).flatMap(({ Spread }) =>
      Spread ? [{ spreadDescriptor: Spread.SpreadDescriptor ?? '' }] : [],
    ),
    maxReplicasPerNode: json.MaxReplicas ?? 0,
    platforms: (json.Platforms ?? []).map(({ Architecture = '', OS = '' }) => ({ architecture: Architecture, os: OS })),
    strategy: json.Strategy ?? '',
  }
}

export function taskSpecToJson(spec: TaskSpec | undefined): TaskSpecJson {
  if (spec === undefined) return { ForceUpdate: 0 }
  const { runtime, resources, restart, placement, logDriver, networks, forceUpdate } = spec
  return {
    ...runtimeToJson(runtime),
    ...omitUndefined({
      Resources: resources && resourcesToJson(resources),
      RestartPolicy: restart && restartToJson(restart),
      Placement: placement && placementToJson(placement),
      LogDriver: driverToJson(logDriver),
    }),
    ...(networks.length === 0 ? {} : { Networks: networks.map(networkToJson) }),
    ForceUpdate: forceUpdate,
    Runtime: runtime?.$case === 'attachment' ? 'attachment' : 'container',
  }
}

function runtimeToJson(runtime: TaskSpec['runtime']): Partial<TaskSpecJson> {
  if (runtime?.$case === 'container') return { ContainerSpec: containerToJson(runtime.value) }
  if (runtime?.$case === 'attachment') return { NetworkAttachmentSpec: { ContainerID: runtime.value.containerId } }
  return {}
}

function networkToJson({ target, aliases, driverOptions }: NetworkAttachmentConfig): NetworkJson {
  return omitEmpty({ Target: target, Aliases: aliases, DriverOpts: driverOptions })
}

function resourcesToJson({
  limits,
  reservations,
  devices,
  swapBytes,
  memorySwappiness,
}: ResourceRequirements): ResourcesJson {
  return omitUndefined({
    Limits: limits && omitEmpty({ NanoCPUs: limits.nanoCpus, MemoryBytes: limits.memoryBytes, Pids: limits.pids }),
    Reservations:
      reservations &&
      omitEmpty({
        NanoCPUs: reservations.nanoCpus,
        MemoryBytes: reservations.memoryBytes,
        GenericResources: genericsToJson(reservations.generic),
        Devices: devices.map(({ driver, count, ids, capabilities }) =>
          omitEmpty({
            Driver: driver,
            Count: count,
            DeviceIDs: ids,
            Capabilities: capabilities.length === 0 ? [] : [capabilities],
          }),
        ),
      }),
    SwapBytes: swapBytes,
    MemorySwappiness: memorySwappiness,
  })
}

export function genericsToJson(resources: readonly GenericResource[]): readonly GenericJson[] {
  return resources.map(({ kind, named, discrete }) =>
    named === undefined
      ? { DiscreteResourceSpec: { Kind: kind, Value: discrete ?? 0 } }
      : { NamedResourceSpec: { Kind: kind, Value: named } },
  )
}

function restartToJson({ condition, delayNs, maxAttempts, windowNs }: RestartPolicy): TaskRestartPolicy {
  return omitUndefined({
    Condition: CONDITION_NAMES.get(condition) ?? 'any',
    Delay: delayNs,
    MaxAttempts: maxAttempts,
    Window: windowNs,
  })
}

function placementToJson({
  constraints,
  preferences,
  maxReplicasPerNode,
  platforms,
  strategy,
}: Placement): PlacementJson {
  return omitEmpty({
    Constraints: constraints,
    Preferences: preferences.map(({ spreadDescriptor }) => ({ Spread: { SpreadDescriptor: spreadDescriptor } })),
    MaxReplicas: maxReplicasPerNode,
    Platforms: platforms.map(({ architecture, os }) => omitEmpty({ Architecture: architecture, OS: os })),
    Strategy: strategy,
  })
}
