/** The node requirements of one service version. All its tasks share one object. */
import { MountType, PublishMode, type GenericResource, type Task } from '../../../proto/gen/objects.ts'
import { requestsAmong, type RequestedDevices } from '../../shared/base/device-requests.ts'
import { unlessMalformed } from '../../shared/base/errors.ts'
import { parseConstraint, type Constraint } from '../../shared/constraint/index.ts'
import { toDeclaredResources, type DeclaredResources } from './footprint.ts'

export interface Requirement extends DeclaredResources {
  readonly serviceId: string
  /** False for the network attachment of a plain container. */
  readonly hasContainer: boolean
  readonly hasVolumes: boolean
  readonly generic: readonly GenericResource[]
  readonly devices: readonly RequestedDevices[]
  readonly constraints: readonly Constraint[]
  readonly platforms: readonly { readonly architecture: string; readonly os: string }[]
  /** Host-mode ports with a fixed number, as `<protocol number>/<port>`: `0/8080` is `tcp/8080`. */
  readonly hostPorts: readonly string[]
  /** 0 means no limit. */
  readonly maxReplicasPerNode: number
  /** Labels of the spread preferences, in order. */
  readonly spreadOver: readonly string[]
  /** '' means the cluster's strategy. */
  readonly strategy: string
  /** Volume plugins other than `local`. */
  readonly volumeDrivers: readonly string[]
  /** '' means the node's default. */
  readonly logDriver: string
  readonly networkIds: readonly string[]
  /** Equal for all services with the same requirements. */
  readonly shape: string
}

/** Returns the group of a task. Tasks of the same group have the same requirement. */
export function computeGroupKey(task: Task): string {
  return `${task.serviceId === '' ? task.id : task.serviceId}:${task.specVersion}`
}

/** Caches the newest key of each service, because map lookups with newly created strings are slow. */
export class GroupKeys {
  readonly #newest = new Map<string, { readonly specVersion: number; readonly key: string }>()

  of(task: Task): string {
    const known = this.#newest.get(task.serviceId)
    if (known?.specVersion === task.specVersion) return known.key
    const key = computeGroupKey(task)
    if (task.serviceId !== '') this.#newest.set(task.serviceId, { specVersion: task.specVersion, key })
    return key
  }

  forget(serviceId: string): void {
    this.#newest.delete(serviceId)
  }
}

export function toRequirement(task: Pick<Task, 'serviceId' | 'spec' | 'endpoint' | 'networks'>): Requirement {
  const spec = task.spec
  const placement = spec?.placement
  const { mounts = [], devices = [] } = spec?.runtime?.$case === 'container' ? spec.runtime.value : {}
  const { hostPorts } = toHeld(task)
  const asked = {
    ...toDeclaredResources(spec),
    hasContainer: spec?.runtime?.$case === 'container',
    hasVolumes: mounts.some(({ type }) => type === MountType.VOLUME),
    generic: spec?.resources?.reservations?.generic ?? [],
    devices: [...(spec?.resources?.devices ?? []), ...requestsAmong(devices.map(({ pathOnHost }) => pathOnHost))],
    constraints: (placement?.constraints ?? []).map(readConstraint),
    platforms: placement?.platforms ?? [],
    hostPorts,
    maxReplicasPerNode: placement?.maxReplicasPerNode ?? 0,
    spreadOver: (placement?.preferences ?? [])
      .map((preference) => preference.spreadDescriptor)
      .filter((key) => key !== ''),
    strategy: placement?.strategy ?? '',
    volumeDrivers: mounts
      .map((mount) => mount.volume?.driverName ?? '')
      .filter((name) => name !== '' && name !== 'local'),
    logDriver: spec?.logDriver?.name ?? '',
    networkIds: task.networks.map((attachment) => attachment.networkId),
  }
  return { serviceId: task.serviceId, shape: JSON.stringify(asked), ...asked }
}

/** Returns the resources that a task takes from its node. This is far cheaper than the whole requirement. */
export function toHeld({
  spec,
  endpoint,
}: Pick<Task, 'spec' | 'endpoint'>): Pick<Requirement, 'cpu' | 'memory' | 'hostPorts'> {
  const reservations = spec?.resources?.reservations
  return {
    cpu: reservations?.nanoCpus ?? 0,
    memory: reservations?.memoryBytes ?? 0,
    hostPorts: (endpoint?.ports ?? [])
      .filter((port) => port.mode === PublishMode.HOST && port.publishedPort !== 0)
      .map((port) => `${port.protocol}/${port.publishedPort}`),
  }
}

/**
 * Parses a constraint. An unreadable constraint matches no node. It is not refused, because another version has already
 * accepted the spec.
 */
function readConstraint(expression: string): Constraint {
  return (
    unlessMalformed(() => parseConstraint(expression)) ?? { key: expression, equal: true, value: '', text: expression }
  )
}
