/** The fields of a service's task template. `codec.ts` explains the rows. */
import * as stored from '../../../proto/gen/objects.ts'
import type { GenericResource as GenericJson, TaskSpec as TaskSpecJson } from '../../engine-api/swarm.ts'
import {
  always,
  checked,
  choice,
  integer,
  labels,
  listOf,
  lists,
  refused,
  reshaped,
  table,
  text,
  texts,
} from './codec.ts'
import { CONTAINER } from './container-spec.ts'

const LIMITS = table(stored.Limits.create(), [
  ['NanoCPUs', 'nanoCpus', integer, 'CPU limit, 10⁻⁹ cores'],
  ['MemoryBytes', 'memoryBytes', integer, 'memory limit'],
  ['Pids', 'pids', integer, 'limit of processes', { since: 41 }],
])

const COUNTED_RESOURCE = table<stored.GenericResource>({ kind: '', discrete: 0 }, [
  ['Kind', 'kind', always(text), 'kind'],
  ['Value', 'discrete', always(integer), 'count'],
])

const NAMED_RESOURCE = table<stored.GenericResource>({ kind: '', named: '' }, [
  ['Kind', 'kind', always(text), 'kind'],
  ['Value', 'named', always(text), 'name'],
])

const GENERIC_RESOURCE = reshaped(
  table<{ counted?: stored.GenericResource; named?: stored.GenericResource }>({}, [
    ['DiscreteResourceSpec', 'counted', COUNTED_RESOURCE, 'a number of resources of one kind'],
    ['NamedResourceSpec', 'named', NAMED_RESOURCE, 'refused: only nodes name resources, and tasks ask for a number'],
  ]),
  ({ named, counted }) => named ?? counted ?? { kind: '', discrete: 0 },
  (resource) => (resource.named === undefined ? { counted: resource } : { named: resource }),
)

const DEVICE_CLASSES = reshaped(
  lists,
  (classes): readonly string[] => classes.flat(),
  (classes) => (classes.length === 0 ? [] : [classes]),
)

export const DEVICE_REQUEST = table(stored.DeviceRequest.create(), [
  ['Driver', 'driver', text, 'a vendor such as nvidia, a CDI kind, or cdi; any vendor when empty'],
  ['Count', 'count', integer, 'number of devices; -1: all'],
  ['DeviceIDs', 'ids', texts, 'names of devices, instead of a number'],
  ['Capabilities', 'capabilities', DEVICE_CLASSES, 'class of the devices, such as gpu'],
  refused('Options', 'labels', 'CDI devices have no options'),
])

/** The devices are part of the reservations in JSON, and stored beside them. */
const RESERVATIONS = reshaped(
  table<stored.Resources & Pick<stored.ResourceRequirements, 'devices'>>(
    { ...stored.Resources.create(), devices: [] },
    [
      ['NanoCPUs', 'nanoCpus', integer, 'reserved CPU, 10⁻⁹ cores'],
      ['MemoryBytes', 'memoryBytes', integer, 'reserved memory'],
      ['GenericResources', 'generic', listOf(GENERIC_RESOURCE), 'other reserved resources'],
      ['Devices', 'devices', listOf(DEVICE_REQUEST), 'GPUs and other CDI devices (Essaim)', { own: true }],
    ],
  ),
  ({ devices, ...reservations }): Partial<stored.ResourceRequirements> => ({ reservations, devices }),
  ({ reservations, devices = [] }) => reservations && { ...reservations, devices },
)

const RESOURCES = table(stored.ResourceRequirements.create(), [
  ['Limits', 'limits', LIMITS, 'what a task may use'],
  ['Reservations', undefined, RESERVATIONS, 'what a node must have free'],
  ['SwapBytes', 'swapBytes', always(integer), 'swap in addition to memory; -1: unlimited', { since: 52 }],
  ['MemorySwappiness', 'memorySwappiness', always(integer), '0 to 100', { since: 52 }],
])

const { ANY, NONE, ON_FAILURE } = stored.RestartCondition
const CONDITION = choice(
  { any: ANY, none: NONE, 'on-failure': ON_FAILURE, '': ANY },
  { code: 'bad-restart-condition', message: (name) => `invalid RestartCondition: "${name}"` },
)

const RESTART_POLICY = table(stored.RestartPolicy.create({ condition: ANY }), [
  ['Condition', 'condition', CONDITION, 'any, on-failure or none'],
  ['Delay', 'delayNs', always(integer), 'pause before a restart, ns'],
  ['MaxAttempts', 'maxAttempts', always(integer), 'limit of restarts per slot; 0: unlimited'],
  ['Window', 'windowNs', always(integer), 'older restarts do not count for the limit, ns'],
])

const SPREAD = table(stored.Placement_Preference.create(), [
  ['SpreadDescriptor', 'spreadDescriptor', always(text), 'key of the label'],
])

/** Preferences of other kinds than `Spread` are ignored. */
const PREFERENCES = reshaped(
  listOf(
    table<{ spread?: stored.Placement_Preference }>({}, [
      ['Spread', 'spread', SPREAD, 'spreads tasks over the values of a label'],
    ]),
  ),
  (preferences): stored.Placement['preferences'] => preferences.flatMap(({ spread }) => spread ?? []),
  (preferences) => preferences.map((spread) => ({ spread })),
)

const PLATFORM = table(stored.Platform.create(), [
  ['Architecture', 'architecture', text, 'architecture'],
  ['OS', 'os', text, 'operating system'],
])

const PLACEMENT = table(stored.Placement.create(), [
  ['Constraints', 'constraints', texts, 'conditions that a node must meet'],
  ['Preferences', 'preferences', PREFERENCES, 'how tasks are distributed'],
  ['MaxReplicas', 'maxReplicasPerNode', integer, 'limit of tasks per node', { since: 40 }],
  ['Platforms', 'platforms', listOf(PLATFORM), 'platforms of the image'],
  ['Strategy', 'strategy', text, 'binpack, spread or pack (Essaim)', { own: true }],
])

const LOG_DRIVER = table(stored.Driver.create(), [
  ['Name', 'name', text, 'name of the driver'],
  ['Options', 'options', labels, 'options of the driver'],
])

export const NETWORK = table(stored.NetworkAttachmentConfig.create(), [
  ['Target', 'target', text, 'name or id of the network'],
  ['Aliases', 'aliases', texts, 'additional names of the service on the network'],
  ['DriverOpts', 'driverOptions', labels, 'options of the attachment'],
])

const CONTAINER_RUNTIME = reshaped(
  CONTAINER,
  (value): NonNullable<stored.TaskSpec['runtime']> => ({ $case: 'container', value }),
  (runtime) => (runtime.$case === 'container' ? runtime.value : undefined),
)

/** The name is not stored, because it follows from the kind of spec. */
const RUNTIME_NAME = reshaped(
  checked(text, 'unsupported-runtime', (name) => !['', 'container'].includes(name) && `unsupported runtime: "${name}"`),
  (): Partial<stored.TaskSpec> => ({}),
  ({ runtime }) => runtime?.$case ?? 'container',
)

export const TASK = table(stored.TaskSpec.create(), [
  ['ContainerSpec', 'runtime', CONTAINER_RUNTIME, 'the container'],
  refused('PluginSpec', 'object', 'plugins as services are not supported'),
  refused('NetworkAttachmentSpec', 'object', 'invalid task spec: spec type "attachment" not supported'),
  ['Resources', 'resources', RESOURCES, 'limits and reservations'],
  ['RestartPolicy', 'restart', RESTART_POLICY, 'when a task that ended is replaced'],
  ['Placement', 'placement', PLACEMENT, 'which nodes run the tasks'],
  ['LogDriver', 'logDriver', LOG_DRIVER, 'where the output goes'],
  ['Networks', 'networks', listOf(NETWORK), 'networks of the tasks'],
  ['ForceUpdate', 'forceUpdate', always(integer), 'a new value replaces the tasks'],
  ['Runtime', undefined, RUNTIME_NAME, 'must be container'],
])

export function taskSpecToJson(spec: stored.TaskSpec | undefined): TaskSpecJson {
  if (spec === undefined) return { ForceUpdate: 0 }
  const { runtime } = spec
  return {
    ...(runtime?.$case === 'attachment' && { NetworkAttachmentSpec: { ContainerID: runtime.value.containerId } }),
    ...(TASK.write(spec) as TaskSpecJson),
  }
}

export function genericsToJson(resources: readonly stored.GenericResource[]): readonly GenericJson[] {
  return resources.map((resource) => GENERIC_RESOURCE.write(resource) as GenericJson)
}
