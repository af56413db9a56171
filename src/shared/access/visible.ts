/** Filters objects and events for viewers and deployers. */
import { ContainerSpec, TaskSpec, type TaskStatus } from '../../../proto/gen/objects.ts'
import type {
  Annotations,
  Network,
  Service,
  StackVariables,
  StoredUser,
  Task,
  Volume,
} from '../../../proto/gen/objects.ts'
import { EVENT_STACK, type EngineEvent } from '../api-types/events.ts'
import { stackOfVariables } from '../api-types/git.ts'
import { OWNER_LABEL, ownerOf } from '../base/stack-labels.ts'
import { findTaskError, toPublicError } from '../causes/task-sentences.ts'
import type { StatusWithError } from '../causes/tasks.ts'
import { mayDeploy, maySee, mayUse, stackOwning } from './users.ts'
import type { Annotated } from '../service-spec/lookups.ts'

/** Returns the object as the user may see it, or undefined if the user must not know of it. */
export function toVisible<T extends object>(user: StoredUser, kind: string, object: T): T | undefined {
  return Object.hasOwn(VIEWS, kind) ? (VIEWS[kind]?.(user, object as never) as T | undefined) : undefined
}

const VIEWS: Readonly<Record<string, (user: StoredUser, object: never) => object | undefined>> = {
  node: (_user, node: object) => node,
  secret: (user, secret: Annotated) => (mayUse(user, 'Secrets', secret) ? secret : undefined),
  config: (user, config: Annotated) => (mayUse(user, 'Configs', config) ? config : undefined),
  stackVariables: (user, variables: StackVariables) =>
    mayDeploy(user, stackOfVariables(variables.id)) ? variables : undefined,

  network(user, network: Network): Network | undefined {
    if (mayUse(user, 'Networks', network)) return network
    if (!maySee(user, stackOwning(network)) || network.spec === undefined) return undefined
    const { annotations, driver } = network.spec
    const spec = { ...network.spec, annotations: bare(annotations), driver: driver && { ...driver, options: {} } }
    return { ...network, spec, driverState: undefined }
  },

  volume(user, volume: Volume): Volume | undefined {
    if (!maySee(user, ownerOf(volume.labels))) return undefined
    if (mayDeploy(user, ownerOf(volume.labels))) return volume
    // A reason may quote the output of a database upgrade or restore command, which can contain data.
    const failures = volume.failures.map((failure) => ({ ...failure, reason: "the stack's deployers can read why" }))
    return { ...volume, failures, labels: harmlessLabels(volume.labels) }
  },

  service(user, service: Service): Service | undefined {
    const { spec } = service
    if (!maySee(user, stackOwning(service)) || spec === undefined) return undefined
    if (mayDeploy(user, stackOwning(service))) return service
    const shown = { ...spec, annotations: bare(spec.annotations), task: spec.task && bareTaskSpec(spec.task) }
    return { ...service, spec: shown, previousSpec: undefined }
  },

  task(user, task: Task): Task | undefined {
    if (!maySee(user, ownerOf(task.serviceAnnotations?.labels))) return undefined
    // The command line of a one-off task may contain its user's password.
    const isPrivate = task.oneOff !== undefined && task.oneOff.userId !== user.id
    if (mayDeploy(user, ownerOf(task.serviceAnnotations?.labels)) && !isPrivate) return task
    const { spec, annotations, serviceAnnotations } = task
    const names = { annotations: bare(annotations), serviceAnnotations: bare(serviceAnnotations) }
    const status = task.status && toPublicStatus(task.status)
    // The reason may quote an error of the task.
    const oneOff = task.oneOff && { ...task.oneOff, endReason: toPublicReason(task) }
    return { ...task, ...names, oneOff, status, spec: spec && bareTaskSpec(spec), logDriver: undefined }
  },
}

function toPublicReason({ oneOff, status }: Task): string {
  const reason = oneOff?.endReason ?? ''
  return reason !== '' && reason === status?.error ? toPublicStatus(status).error : reason
}

function toPublicStatus(status: TaskStatus): TaskStatus {
  const withoutQuote = <T extends StatusWithError>(report: T): T => {
    const error = findTaskError(report)
    return error ? { ...report, ...toPublicError(error) } : report
  }
  const process = status.process && { ...status.process, exits: status.process.exits.map(withoutQuote) }
  return { ...withoutQuote(status), ...(process && { process }) }
}

/** The labels that viewers may see. Other labels may contain password hashes, or commands with passwords. */
const HARMLESS_LABEL = new RegExp(`^(com\\.docker\\.(stack|swarm)\\.|${OWNER_LABEL}$)`)

export function harmlessLabels(labels: Readonly<Record<string, string>>): Record<string, string> {
  return Object.fromEntries(Object.entries(labels).filter(([key]) => HARMLESS_LABEL.test(key)))
}

const bare = (annotations: Annotations | undefined): Annotations | undefined =>
  annotations && { name: annotations.name, labels: harmlessLabels(annotations.labels) }

/** Caches redacted specs, so that tasks still share one spec object and a task list sends it only once. */
const bareSpecs = new WeakMap<TaskSpec, TaskSpec>()

/** Keeps only the fields that cannot contain a password. This excludes commands, health checks and driver options. */
function bareTaskSpec(spec: TaskSpec): TaskSpec {
  const known = bareSpecs.get(spec)
  if (known !== undefined) return known
  const { runtime, resources, restart, placement, networks, forceUpdate } = spec
  const { image, tty, env } = runtime?.$case === 'container' ? runtime.value : ContainerSpec.create()
  const value = { ...ContainerSpec.create(), image, tty, env: env.map((line) => line.replace(/=.*/s, '')) }
  const shown: TaskSpec = {
    ...TaskSpec.create({ forceUpdate }),
    runtime: runtime?.$case === 'container' ? { $case: 'container', value } : runtime,
    resources,
    restart,
    placement,
    networks,
  }
  bareSpecs.set(spec, shown)
  return shown
}

const CONTAINER_ATTRIBUTES = ['name', 'image', 'exitCode', 'signal']

/** Returns the event as the user may see it, or undefined. */
export function toVisibleEvent(user: StoredUser, event: EngineEvent): EngineEvent | undefined {
  const { Type, Actor, Action } = event
  if (event.scope === 'swarm') {
    if (Type === 'node') return event
    const isHidden = (Type === 'secret' || Type === 'config') && !mayDeploy(user, event[EVENT_STACK] ?? '')
    if (isHidden || !maySee(user, event[EVENT_STACK] ?? '')) return undefined
    return Type === 'task' && !mayDeploy(user, event[EVENT_STACK] ?? '') ? withPublicError(event) : event
  }
  const { Attributes: all } = Actor
  // A node-local event has a stack only if it is about a task.
  const stack = event[EVENT_STACK]
  // The action of an `exec` event contains the command line.
  if (stack === undefined || !maySee(user, stack) || Action.startsWith('exec_')) return undefined
  const named = Object.entries(all).filter(([key]) => CONTAINER_ATTRIBUTES.includes(key))
  return { ...event, Actor: { ...Actor, Attributes: { ...harmlessLabels(all), ...Object.fromEntries(named) } } }
}

/** Replaces the error in a failed task's event with the fixed, public message for its cause. */
function withPublicError(event: EngineEvent): EngineEvent {
  const { Attributes } = event.Actor
  const found = findTaskError({ error: Attributes['error'] ?? '', cause: { code: Attributes['cause'] ?? 'other' } })
  if (found === undefined) return event
  return { ...event, Actor: { ...event.Actor, Attributes: { ...Attributes, error: toPublicError(found).error } } }
}
