/**
 * Leaves out parts that many tasks share from entries and snapshots, and stores them only once in memory.
 *
 * All tasks of a service with the same spec version have the same task spec. With a million copies, it would fill the
 * log and the heap. In the encoding, one bit represents each part that was left out (`StoreAction.shared`). The decoder
 * takes the part from:
 * - for an update: the previous version of the task; the version check guarantees that the writer had the same one
 * - for a new task: its service, as it is after the entry, at the task's spec version
 */
import { isDeepStrictEqual } from 'node:util'
import type { Annotations, Endpoint, Node, ServiceSpec, Service, Task, TaskStatus } from '../../../proto/gen/objects.ts'

/** Bits of `StoreAction.shared`. Do not reuse a number. */
const SPEC = 1
const SERVICE_ANNOTATIONS = 2
const ENDPOINT = 4
const NETWORKS = 8
const ANNOTATIONS = 16

/** All bits that this version supports. */
export const KNOWN_SHARED_BITS = SPEC | SERVICE_ANNOTATIONS | ENDPOINT | NETWORKS | ANNOTATIONS

export type Mutable<T> = { -readonly [K in keyof T]: T[K] }

interface Origin {
  readonly spec: Task['spec']
  readonly serviceAnnotations: Task['serviceAnnotations']
  readonly endpoint: Endpoint | undefined
  /** Undefined if the origin is a service, which has no networks or annotations of a task. */
  readonly networks: Task['networks'] | undefined
  readonly annotations: Task['annotations']
}

/**
 * Returns the parts that a task with `specVersion` shares with its service. Undefined if the service no longer has that
 * version.
 */
export function originInService(service: Service | undefined, specVersion: number): Origin | undefined {
  if (service === undefined) return undefined
  const from = (spec: ServiceSpec | undefined): Origin => ({
    spec: spec?.task,
    serviceAnnotations: spec?.annotations,
    endpoint: service.endpoint,
    networks: undefined,
    annotations: undefined,
  })
  if (service.specVersion === specVersion) return from(service.spec)
  if (service.previousSpec !== undefined && service.previousSpecVersion === specVersion)
    return from(service.previousSpec)
  return undefined
}

/**
 * Removes the parts that the task shares with its origin, and returns their bits. Modifies `task`, which must be a
 * copy.
 */
export function strip(task: Mutable<Task>, origin: Origin | undefined): number {
  if (origin === undefined) return 0
  let shared = 0
  if (task.spec !== undefined && task.spec === origin.spec) {
    shared |= SPEC
    task.spec = undefined
  }
  if (task.serviceAnnotations !== undefined && task.serviceAnnotations === origin.serviceAnnotations) {
    shared |= SERVICE_ANNOTATIONS
    task.serviceAnnotations = undefined
  }
  if (task.endpoint !== undefined && task.endpoint === origin.endpoint) {
    shared |= ENDPOINT
    task.endpoint = undefined
  }
  if (task.networks.length > 0 && task.networks === origin.networks) {
    shared |= NETWORKS
    task.networks = NO_NETWORKS
  }
  if (task.annotations !== undefined && task.annotations === origin.annotations) {
    shared |= ANNOTATIONS
    task.annotations = undefined
  }
  return shared
}

/**
 * Restores the removed parts. Returns false if the origin does not have them, because the writer used another origin.
 */
export function fill(task: Task, shared: number, origin: Origin | undefined): boolean {
  const filled = task as Mutable<Task>
  if (shared & SPEC) filled.spec = origin?.spec
  if (shared & SERVICE_ANNOTATIONS) filled.serviceAnnotations = origin?.serviceAnnotations
  if (shared & ENDPOINT) filled.endpoint = origin?.endpoint
  if (shared & NETWORKS) filled.networks = origin?.networks ?? []
  if (shared & ANNOTATIONS) filled.annotations = origin?.annotations
  return (
    (!(shared & SPEC) || filled.spec !== undefined) &&
    (!(shared & SERVICE_ANNOTATIONS) || filled.serviceAnnotations !== undefined) &&
    (!(shared & ENDPOINT) || filled.endpoint !== undefined) &&
    (!(shared & NETWORKS) || filled.networks.length > 0) &&
    (!(shared & ANNOTATIONS) || filled.annotations !== undefined)
  )
}

const NO_NETWORKS: Task['networks'] = Object.freeze([])
const NO_GENERIC_RESOURCES: Task['assignedGenericResources'] = Object.freeze([])
const NO_LABELS: Annotations['labels'] = Object.freeze({})
const NO_PORTS: TaskStatus['ports'] = Object.freeze([])

/** Other objects in the state that a task refers to. */
export interface SharingContext {
  readonly previous: Task | undefined
  readonly node: Node | undefined
  /** Returns the service. Called only if the previous version of the task does not have all parts. */
  serviceOf(id: string): Service | undefined
}

/**
 * Replaces equal parts of a decoded task by the objects of its service, its node or its previous version. This saves
 * three quarters of its size. It also makes map lookups faster, because identical strings need no comparison. Every
 * manager does the same, and no value changes.
 */
export function intern(task: Task, { previous, serviceOf, node }: SharingContext): void {
  const interned = task as Mutable<Task>
  if (task.networks.length === 0) interned.networks = NO_NETWORKS
  if (task.assignedGenericResources.length === 0) interned.assignedGenericResources = NO_GENERIC_RESOURCES
  if (task.status !== undefined) internStatus(task.status, node)
  if (node !== undefined) interned.nodeId = node.id
  if (previous !== undefined) internAsBefore(interned, previous)
  if (previous === undefined || !hasServicePartsOf(task, previous))
    internAsInService(interned, serviceOf(task.serviceId))
  if (task.annotations !== previous?.annotations) internAnnotations(interned)
}

function internAsBefore(task: Mutable<Task>, previous: Task): void {
  task.id = previous.id
  if (task.serviceId === previous.serviceId) task.serviceId = previous.serviceId
  task.spec = knownIfEqual(task.spec, previous.spec)
  task.serviceAnnotations = knownIfEqual(task.serviceAnnotations, previous.serviceAnnotations)
  task.endpoint = knownIfEqual(task.endpoint, previous.endpoint)
  task.networks = knownIfEqual(task.networks, previous.networks)
  task.annotations = knownIfEqual(task.annotations, previous.annotations)
}

function hasServicePartsOf(task: Task, previous: Task): boolean {
  return (
    task.serviceId === previous.serviceId &&
    task.spec === previous.spec &&
    task.serviceAnnotations === previous.serviceAnnotations &&
    task.endpoint === previous.endpoint
  )
}

function internAsInService(task: Mutable<Task>, service: Service | undefined): void {
  if (service === undefined) return
  const origin = originInService(service, task.specVersion)
  task.serviceId = service.id
  task.spec = knownIfEqual(task.spec, origin?.spec)
  task.serviceAnnotations = knownIfEqual(task.serviceAnnotations, origin?.serviceAnnotations)
  task.endpoint = knownIfEqual(task.endpoint, service.endpoint)
}

function internAnnotations(task: Mutable<Task>): void {
  if (task.annotations !== undefined && isEmpty(task.annotations.labels))
    task.annotations = { name: task.annotations.name, labels: NO_LABELS }
}

function isEmpty(map: object): boolean {
  for (const _ in map) return false
  return true
}

function internStatus(status: Mutable<TaskStatus>, node: Node | undefined): void {
  if (status.ports.length === 0) status.ports = NO_PORTS
  if (status.appliedBy !== '' && status.appliedBy === node?.id) status.appliedBy = node.id
  status.message = MESSAGES.intern(status.message)
  status.error = ERRORS.intern(status.error)
}

/** Caches the texts of task states: a million tasks use only a few different ones. */
class TextCache {
  readonly #known = new Map<string, string>()

  /**
   * Returns the first string object with this text. A full cache is cleared, because errors may contain text that is
   * unique to one task.
   */
  intern(text: string): string {
    const known = this.#known.get(text)
    if (known !== undefined) return known
    if (this.#known.size >= MAX_CACHED_TEXTS) this.#known.clear()
    this.#known.set(text, text)
    return text
  }
}

const MAX_CACHED_TEXTS = 256
const MESSAGES = new TextCache()
/** Separate, so that many different errors do not displace the messages. */
const ERRORS = new TextCache()

function knownIfEqual<T>(value: T, known: T | undefined): T {
  return known !== undefined && value !== known && value !== undefined && isDeepStrictEqual(value, known)
    ? known
    : value
}
