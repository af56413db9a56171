/** A three-way merge of service specs, in the Engine API's form. */
import type { Mount } from '../../api-types/containers.ts'
import type {
  ConfigReference,
  NetworkAttachmentConfig,
  PortConfig,
  SecretReference,
  ServiceSpec,
} from '../../api-types/swarm.ts'
import { listed } from '../merge.ts'
import { findNetworkName, type RunningStack } from '../running.ts'
import { isRecord } from '../shapes.ts'
import { withPatch } from '../spec-patch.ts'
import { containerOf } from '../specs.ts'
import { isSame, given, tree, type Tree } from '../values.ts'

interface Versions<T> {
  /** The result that the files give with the earlier values. */
  readonly before: T
  /** The result that the files give with the current values. */
  readonly after: T
  /** The running version. It includes the cluster's additions and manual changes. */
  readonly current: T
}

/** Returns a value that is equal for two versions of the same entry of a list. */
type Identify = (entry: unknown) => unknown

const byTarget: Identify = (entry) => (entry as Mount | NetworkAttachmentConfig).Target
const byFile: Identify = (entry) => (entry as SecretReference | ConfigReference).File?.Name
const byPort: Identify = (entry) => {
  const { HostIP = '', PublishedPort = 0, TargetPort, Protocol } = entry as PortConfig
  return JSON.stringify([HostIP, PublishedPort, TargetPort, Protocol])
}

/** The lists that are merged entry by entry. Any other is replaced. */
const LISTS: ReadonlyMap<string, Identify> = new Map([
  ['Mounts', byTarget],
  ['Networks', byTarget],
  ['Secrets', byFile],
  ['Configs', byFile],
  ['Ports', byPort],
  ['Constraints', (entry) => entry],
])

/** A release tells a missing field of these from its default, and a running spec has the defaults. */
const REPLACED = ['UpdateConfig', 'RollbackConfig']

/** Returns `current` with the changes from `before` to `after`. */
export function mergeSpecs(
  { before, after, current }: Versions<ServiceSpec>,
  networks: RunningStack['networks'],
): Tree {
  const attachments = current.TaskTemplate?.Networks ?? []
  const Networks = attachments.map((each) => ({ ...each, Target: findNetworkName(networks, each.Target) }))
  // The cluster has taken the platforms from the earlier image.
  const hasNewImage = containerOf(before).Image !== containerOf(after).Image
  const TaskTemplate = { Networks, ...(hasNewImage && { Placement: { Platforms: null } }) }
  return mergeMaps({ before: tree(before), after: tree(after), current: withPatch(current, { TaskTemplate }) })
}

function mergeMaps({ before, after, current }: Versions<Tree>): Tree {
  const fields = Object.keys({ ...current, ...after }).map(
    (key) => [key, mergeField(key, { before: before[key], after: after[key], current: current[key] })] as const,
  )
  return given(Object.fromEntries(fields))
}

function mergeField(key: string, { before, after, current }: Versions<unknown>): unknown {
  if (isSame(before, after)) return current
  const identify = LISTS.get(key)
  if (identify !== undefined && Array.isArray(after ?? before))
    return mergeLists({ before: listed(before), after: listed(after), current: listed(current) }, identify)
  if (!isRecord(after) || REPLACED.includes(key)) return after
  return mergeMaps({ before: tree(before), after, current: tree(current) })
}

function mergeLists({ before, after, current }: Versions<readonly unknown[]>, identify: Identify): readonly unknown[] {
  const earlier = Map.groupBy(before, identify)
  const desired = Map.groupBy(after, identify)
  const running = Map.groupBy(current, identify)
  const ids = new Set([...desired.keys(), ...running.keys()])
  return [...ids].flatMap((id) => {
    const isUnchanged = isSame(earlier.get(id), desired.get(id))
    return (isUnchanged ? running.get(id) : desired.get(id)) ?? []
  })
}
