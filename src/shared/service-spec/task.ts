/** The fields of a service's task template. `index.ts` explains the rows. */
import * as stored from '../../../proto/gen/objects.ts'
import { findProblem } from '../base/device-requests.ts'
import type { ContainerCreateRequest } from '../api-types/containers.ts'
import type { GenericResource as GenericJson, TaskSpec as TaskSpecJson } from '../api-types/swarm.ts'
import {
  always,
  anyInteger,
  checked,
  choice,
  host,
  integer,
  labels,
  listOf,
  lists,
  notNegative,
  refused,
  reshaped,
  row,
  safeRow,
  table,
  text,
  texts,
} from './codec.ts'
import { CONTAINER } from './container.ts'

const cpuProblem = (nanoCpus: number): string | false =>
  nanoCpus !== 0 && nanoCpus < 1_000_000 && `invalid cpu value ${nanoCpus / 1e9}: Must be at least 0.001`

/** The smallest container needs 4 MiB in the kernel. */
const memoryProblem = (bytes: number): string | false =>
  bytes !== 0 && bytes < 4 * 1024 * 1024 && `invalid memory value ${bytes}: Must be at least 4MiB`

const LIMITS = table(stored.Limits.create(), [
  safeRow('NanoCPUs', 'nanoCpus', integer, 'CPU limit, 10⁻⁹ cores', { validate: cpuProblem, apply: host('NanoCpus') }),
  safeRow('MemoryBytes', 'memoryBytes', integer, 'memory limit', { validate: memoryProblem, apply: host('Memory') }),
  safeRow('Pids', 'pids', integer, 'limit of processes', { since: 41, apply: host('PidsLimit') }),
])

const COUNTED_RESOURCE = table<stored.GenericResource>({ kind: '', discrete: 0 }, [
  row('Kind', 'kind', always(text), 'kind'),
  row('Value', 'discrete', always(integer), 'count'),
])

const NAMED_RESOURCE = table<stored.GenericResource>({ kind: '', named: '' }, [
  row('Kind', 'kind', always(text), 'kind'),
  row('Value', 'named', always(text), 'name'),
])

const GENERIC_RESOURCE = reshaped(
  table<{ counted?: stored.GenericResource; named?: stored.GenericResource }>({}, [
    row('DiscreteResourceSpec', 'counted', COUNTED_RESOURCE, 'a number of resources of one kind'),
    row('NamedResourceSpec', 'named', NAMED_RESOURCE, 'refused: only nodes name resources, and tasks ask for a number'),
  ]),
  ({ named, counted }) => named ?? counted ?? { kind: '', discrete: 0 },
  (resource) => (resource.named === undefined ? { counted: resource } : { named: resource }),
)

function genericsProblem(resources: readonly stored.GenericResource[]): string | false {
  const bad = resources.find(({ named, discrete = 0 }) => named !== undefined || discrete <= 0)
  return bad !== undefined && `invalid argument for resource ${bad.kind}: a count above 0 is expected`
}

const DEVICE_CLASSES = reshaped(
  lists,
  (classes): readonly string[] => classes.flat(),
  (classes) => (classes.length === 0 ? [] : [classes]),
)

export const DEVICE_REQUEST = table(stored.DeviceRequest.create(), [
  row('Driver', 'driver', text, 'a vendor such as nvidia, a CDI kind, or cdi; any vendor when empty'),
  row('Count', 'count', integer, 'number of devices; -1: all'),
  row('DeviceIDs', 'ids', texts, 'names of devices, instead of a number'),
  row('Capabilities', 'capabilities', DEVICE_CLASSES, 'class of the devices, such as gpu'),
  refused('Options', 'labels', 'CDI devices have no options'),
])

/** In JSON, `Devices` is a field of `Reservations`. In the stored spec, `devices` is a sibling of `reservations`. */
const RESERVATIONS = reshaped(
  table<stored.Resources & Pick<stored.ResourceRequirements, 'devices'>>(
    { ...stored.Resources.create(), devices: [] },
    [
      safeRow('NanoCPUs', 'nanoCpus', integer, 'reserved CPU, 10⁻⁹ cores', { validate: cpuProblem }),
      safeRow('MemoryBytes', 'memoryBytes', integer, 'reserved memory', {
        validate: memoryProblem,
        apply: host('MemoryReservation'),
      }),
      row('GenericResources', 'generic', listOf(GENERIC_RESOURCE), 'other reserved resources', {
        validate: genericsProblem,
      }),
      row('Devices', 'devices', listOf(DEVICE_REQUEST), 'GPUs and other CDI devices (Essaim)', {
        own: true,
        validate: (requests) => requests.map(findProblem).find(Boolean) ?? false,
      }),
    ],
  ),
  ({ devices, ...reservations }): Partial<stored.ResourceRequirements> => ({ reservations, devices }),
  ({ reservations, devices = [] }) => reservations && { ...reservations, devices },
)

const RESOURCES = table(stored.ResourceRequirements.create(), [
  safeRow('Limits', 'limits', LIMITS, 'what a task may use'),
  safeRow('Reservations', undefined, RESERVATIONS, 'what a node must have free'),
  row('SwapBytes', 'swapBytes', always(integer), 'swap in addition to memory; -1: unlimited', {
    since: 52,
    validate: (bytes) => bytes < -1 && `invalid swap value ${bytes}: a number of bytes, or -1 for no limit`,
  }),
  safeRow('MemorySwappiness', 'memorySwappiness', always(integer), '0 to 100', {
    since: 52,
    validate: (value) =>
      (value < -1 || value > 100) && `invalid memory swappiness ${value}: 0 to 100, or -1 for the default`,
    apply: host('MemorySwappiness'),
  }),
])

/** A container's `MemorySwap` is the sum of memory and swap. -1 means no limit. */
function memorySwap({ limits, swapBytes }: stored.ResourceRequirements): ContainerCreateRequest {
  if (swapBytes === undefined) return {}
  return { HostConfig: { MemorySwap: swapBytes < 0 ? -1 : (limits?.memoryBytes ?? 0) + swapBytes } }
}

const { ANY, NONE, ON_FAILURE } = stored.RestartCondition
const CONDITION = choice(
  { any: ANY, none: NONE, 'on-failure': ON_FAILURE, '': ANY },
  { code: 'bad-restart-condition', message: (name) => `invalid RestartCondition: "${name}"` },
)

const RESTART_POLICY = table(stored.RestartPolicy.create({ condition: ANY }), [
  safeRow('Condition', 'condition', CONDITION, 'any, on-failure or none', { example: 'on-failure' }),
  safeRow('Delay', 'delayNs', always(integer), 'pause before a restart, ns', {
    validate: notNegative('TaskSpec: restart-delay cannot be negative'),
  }),
  safeRow('MaxAttempts', 'maxAttempts', always(integer), 'limit of restarts per slot; 0: unlimited', {
    validate: notNegative('TaskSpec: restart-max-attempts cannot be negative'),
  }),
  safeRow('Window', 'windowNs', always(integer), 'older restarts do not count for the limit, ns', {
    validate: notNegative('TaskSpec: restart-window cannot be negative'),
  }),
])

const SPREAD = table(stored.Placement_Preference.create(), [
  safeRow('SpreadDescriptor', 'spreadDescriptor', always(text), 'key of the label'),
])

/** Preferences of other kinds than `Spread` are ignored. */
const PREFERENCES = reshaped(
  listOf(
    table<{ spread?: stored.Placement_Preference }>({}, [
      safeRow('Spread', 'spread', SPREAD, 'spreads tasks over the values of a label'),
    ]),
  ),
  (preferences): stored.Placement['preferences'] => preferences.flatMap(({ spread }) => spread ?? []),
  (preferences) => preferences.map((spread) => ({ spread })),
)

function preferencesProblem(preferences: stored.Placement['preferences']): string | false {
  const bad = preferences.map((each) => each.spreadDescriptor).find((key) => !/^(node|engine)\.labels\../i.test(key))
  return bad !== undefined && `unknown placement preference 'spread=${bad}' (allowed: node.labels.*, engine.labels.*)`
}

const PLATFORM = table(stored.Platform.create(), [
  safeRow('Architecture', 'architecture', text, 'architecture'),
  safeRow('OS', 'os', text, 'operating system'),
])

const PLACEMENT = table(stored.Placement.create(), [
  safeRow('Constraints', 'constraints', texts, 'conditions that a node must meet'),
  safeRow('Preferences', 'preferences', PREFERENCES, 'how tasks are distributed', { validate: preferencesProblem }),
  safeRow('MaxReplicas', 'maxReplicasPerNode', integer, 'limit of tasks per node', {
    since: 40,
    validate: notNegative('max replicas per node cannot be negative'),
  }),
  safeRow('Platforms', 'platforms', listOf(PLATFORM), 'platforms of the image'),
  safeRow('Strategy', 'strategy', text, 'binpack, spread or pack (Essaim)', { own: true }),
])

const LOG_DRIVER = table(stored.Driver.create(), [
  safeRow('Name', 'name', text, 'name of the driver', {
    deployer: (name) => ['json-file', 'local', 'none'].includes(name),
  }),
  safeRow('Options', 'options', labels, 'options of the driver', {
    deployer: (options) => Object.keys(options).every((name) => ['max-size', 'max-file', 'compress'].includes(name)),
  }),
])

export const NETWORK = table(stored.NetworkAttachmentConfig.create(), [
  safeRow('Target', 'target', text, 'name or id of the network'),
  safeRow('Aliases', 'aliases', texts, 'additional names of the service on the network'),
  row('DriverOpts', 'driverOptions', labels, 'options of the attachment'),
])

const CONTAINER_RUNTIME = reshaped(
  CONTAINER,
  (value): NonNullable<stored.TaskSpec['runtime']> => ({ $case: 'container', value }),
  (runtime) => (runtime.$case === 'container' ? runtime.value : undefined),
)

/** The JSON field `Runtime` is checked but not stored. Responses take it from `runtime.$case`. */
const RUNTIME_NAME = reshaped(
  checked(text, 'unsupported-runtime', (name) => !['', 'container'].includes(name) && `unsupported runtime: "${name}"`),
  (): Partial<stored.TaskSpec> => ({}),
  ({ runtime }) => runtime?.$case ?? 'container',
)

/**
 * Docker allows 64 bits, and Ansible sends the time with 17 digits. A JavaScript number has only 53 bits. Only a change
 * of the value matters, so one above 2^52 loses its last 12 bits. That leaves room for clients and managers to add 1.
 */
const FORCE_UPDATE = reshaped(
  anyInteger,
  (value) => (value > 2 ** 52 ? Math.floor(Math.min(value, 2 ** 64) / 2 ** 12) : value),
  (value) => value,
)

export const TASK = table(stored.TaskSpec.create(), [
  safeRow('ContainerSpec', 'runtime', CONTAINER_RUNTIME, 'the container'),
  refused('PluginSpec', 'object', 'plugins as services are not supported'),
  refused('NetworkAttachmentSpec', 'object', 'invalid task spec: spec type "attachment" not supported'),
  safeRow('Resources', 'resources', RESOURCES, 'limits and reservations', { apply: memorySwap }),
  safeRow('RestartPolicy', 'restart', RESTART_POLICY, 'when a task that ended is replaced'),
  safeRow('Placement', 'placement', PLACEMENT, 'which nodes run the tasks'),
  safeRow('LogDriver', 'logDriver', LOG_DRIVER, 'where the output goes'),
  safeRow('Networks', 'networks', listOf(NETWORK), 'networks of the tasks'),
  safeRow(
    'ForceUpdate',
    'forceUpdate',
    always(FORCE_UPDATE),
    'a new value replaces the tasks; one above 2^52 is shortened',
  ),
  safeRow('Runtime', undefined, RUNTIME_NAME, 'must be container', { example: 'container' }),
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
