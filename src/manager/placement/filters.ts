/**
 * Placement filters. Each refuses the nodes that cannot run a task, and explains why. To add one, write a `Filter` and
 * list it in `FILTERS`. Filters never stop a running task, except those that are also listed in `LASTING`.
 */
import type { Node, TaskSpec } from '../../../proto/gen/objects.ts'
import { requestText, selectDevices } from '../../shared/base/device-requests.ts'
import { hasPlugin } from '../../shared/service-spec/plugin-names.ts'
import { REPLICATED } from '../../shared/volumes/drivers.ts'
import { cidrTextsOverlap } from '../../shared/ipam/index.ts'
import { imageArchitecture } from '../../shared/syntax/architecture.ts'
import { matchesConstraint } from '../../shared/constraint/index.ts'
import { availableOf, demandOn, devicesAmong, NO_FREE_RESOURCES, type FreeResources } from './generic-resources.ts'
import { toRequirement, type Requirement } from './requirement.ts'

/** A node, and the resources that its tasks leave free. */
export interface NodeRoom {
  readonly node: Node
  /** The node is up and accepts tasks. */
  readonly takesTasks: boolean
  /** In billionths of a CPU. */
  readonly freeCpu: number
  /** In bytes. */
  readonly freeMemory: number
  readonly freeGeneric: FreeResources
  /** Fixed host-mode ports in use, in the form of `Requirement.hostPorts`. */
  readonly hostPorts: { has(port: string): boolean } | undefined
}

export type RefusalKind =
  | 'unavailable'
  | 'disk'
  | 'resources'
  | 'device'
  | 'plugin'
  | 'constraint'
  | 'platform'
  | 'host-port'
  | 'max-replicas'
  | 'subnet'

/** One possible reason to refuse a node. */
export interface NodeCheck {
  readonly kind: RefusalKind
  /** Returns true if the node can run the task. `tasksOfService` is the number of tasks of the service on the node. */
  passes(room: NodeRoom, tasksOfService: number): boolean
  /** Returns the text for the task's status. */
  explain(nodes: number): string
  /** True if the check does not apply when the node was already chosen, by the orchestrator or by the task's data. */
  readonly skipsBoundTasks?: true
}

/** Returns the checks that a requirement needs; none if the filter does not apply. */
type Filter = (requirement: Requirement, cluster: ClusterFacts) => readonly NodeCheck[]

/** Facts about other objects that filters need. */
export interface ClusterFacts {
  /** Returns the subnets (CIDR) of a network. */
  subnetsOf(networkId: string): readonly string[]
  /** Returns the driver of a network if it is a plugin. */
  pluginOf(networkId: string): string | undefined
}

function onNodes(nodes: number): string {
  return nodes === 1 ? 'on 1 node' : `on ${nodes} nodes`
}

/** Refuses nodes that are not ready or not active. */
const available: Filter = () => [
  {
    kind: 'unavailable',
    passes: (entry) => entry.takesTasks,
    explain: (nodes) =>
      nodes === 1 ? '1 node not available for new tasks' : `${nodes} nodes not available for new tasks`,
  },
]

/** Refuses nodes whose disk is nearly full. Does not apply if the task can only run on that node. */
const disk: Filter = () => [
  {
    kind: 'disk',
    passes: ({ node }) => node.description?.diskNearlyFull !== true,
    explain: (nodes) => `disk nearly full ${onNodes(nodes)}`,
    skipsBoundTasks: true,
  },
]

/** Refuses nodes without enough free CPU, memory or generic resources for the task's reservations. */
const resources: Filter = ({ cpu, memory, generic }) => {
  const checks: NodeCheck[] = []
  if (cpu > 0)
    checks.push({
      kind: 'resources',
      passes: (entry) => entry.freeCpu >= cpu,
      explain: (nodes) => `insufficient CPU ${onNodes(nodes)}`,
    })
  if (memory > 0) {
    checks.push({
      kind: 'resources',
      passes: (entry) => entry.freeMemory >= memory,
      explain: (nodes) => `insufficient memory ${onNodes(nodes)}`,
    })
  }
  for (const { kind, discrete = 1 } of generic) {
    checks.push({
      kind: 'resources',
      passes: (entry) => availableOf(entry.freeGeneric, kind) >= discrete,
      explain: (nodes) => `insufficient generic resource ${kind} ${onNodes(nodes)}`,
    })
  }
  return checks
}

/** Refuses nodes that lack the requested CDI devices, or whose devices are reserved by other tasks. */
const devices: Filter = (requirement) => {
  if (requirement.devices.length === 0) return []
  const present = requirement.devices.map((request): NodeCheck => ({
    kind: 'device',
    passes: ({ node }) =>
      selectDevices(request, devicesAmong(node.description?.resources?.generic ?? [])) !== undefined,
    explain: (nodes) => `missing device ${requestText(request)} ${onNodes(nodes)}`,
  }))
  const free: NodeCheck = {
    kind: 'resources',
    passes: ({ freeGeneric }) =>
      demandOn(freeGeneric, requirement).every(({ kind, discrete = 1 }) => availableOf(freeGeneric, kind) >= discrete),
    explain: (nodes) => `insufficient free devices ${onNodes(nodes)}`,
  }
  return [...present, free]
}

/**
 * Refuses nodes without the volume, network or log drivers that the task needs. A node that reports no log drivers at
 * all is accepted, as in swarm.
 */
const plugins: Filter = ({ volumeDrivers, networkIds, logDriver }, cluster) => {
  const explain = (driver: string) => (nodes: number) =>
    driver === REPLICATED
      ? `no btrfs for replicated volumes ${onNodes(nodes)}: see "essaim system check" there`
      : `missing plugin ${onNodes(nodes)}: ${driver}`
  const needs =
    (type: 'Volume' | 'Network') =>
    (driver: string): NodeCheck => ({
      kind: 'plugin',
      passes: ({ node }) => hasPlugin(node.description?.engine?.plugins, type, driver),
      explain: explain(driver),
    })
  const networkDrivers = networkIds.flatMap((id) => cluster.pluginOf(id) ?? [])
  const checks = [...volumeDrivers.map(needs('Volume')), ...networkDrivers.map(needs('Network'))]
  if (logDriver !== '' && logDriver !== 'none') {
    checks.push({
      kind: 'plugin',
      passes: (entry) => {
        const names = namesOf(entry, 'Log')
        return names.length === 0 || names.includes(logDriver)
      },
      explain: explain(logDriver),
    })
  }
  return checks
}

function namesOf(entry: NodeRoom, type: string): readonly string[] {
  return (entry.node.description?.engine?.plugins ?? [])
    .filter((plugin) => plugin.type === type)
    .map((plugin) => plugin.name)
}

const constraints: Filter = (requirement) =>
  requirement.constraints.map((constraint) => ({
    kind: 'constraint',
    passes: (entry) => matchesConstraint(constraint, entry.node),
    explain: (nodes) => `constraint ${constraint.text} not satisfied ${onNodes(nodes)}`,
  }))

/** Refuses nodes that support none of the image's platforms. An empty field matches every node. */
const platform: Filter = ({ platforms }) =>
  platforms.length === 0
    ? []
    : [
        {
          kind: 'platform',
          passes: ({ node }) => {
            const has = node.description?.platform
            if (has === undefined) return false
            return platforms.some(
              (required) =>
                (required.os === '' || required.os.toLowerCase() === has.os.toLowerCase()) &&
                (required.architecture === '' ||
                  imageArchitecture(required.architecture) === imageArchitecture(has.architecture)),
            )
          },
          explain: (nodes) => `unsupported platform ${onNodes(nodes)}`,
        },
      ]

/** Refuses nodes on which another task uses one of the task's fixed host-mode ports. */
const hostPorts: Filter = ({ hostPorts: required }) =>
  required.length === 0
    ? []
    : [
        {
          kind: 'host-port',
          passes: (entry) => !required.some((port) => entry.hostPorts?.has(port) ?? false),
          explain: (nodes) => `host-mode port already in use ${onNodes(nodes)}`,
        },
      ]

const maxReplicas: Filter = ({ maxReplicasPerNode }) =>
  maxReplicasPerNode <= 0
    ? []
    : [
        {
          kind: 'max-replicas',
          passes: (_entry, tasksOfService) => tasksOfService < maxReplicasPerNode,
          explain: () => 'max replicas per node limit exceed',
        },
      ]

/**
 * Refuses nodes that could lose their own addresses or routes to the task's networks. That concerns the networks of
 * plugins: overlays have a routing table of their own.
 */
const networks: Filter = ({ networkIds }, cluster) => {
  const subnets = networkIds.flatMap((id) => (cluster.pluginOf(id) === undefined ? [] : cluster.subnetsOf(id)))
  if (subnets.length === 0) return []
  return [
    {
      kind: 'subnet',
      passes: ({ node }) => {
        const local = node.description?.localSubnets ?? []
        return !local.some((held) => subnets.some((subnet) => cidrTextsOverlap(held, subnet)))
      },
      explain: (nodes) => `network address range in use by the host ${onNodes(nodes)}`,
    },
  ]
}

/** The filters in the order of their checks. A refused node counts only for the first filter that refuses it. */
const FILTERS: readonly Filter[] = [
  available,
  disk,
  resources,
  devices,
  plugins,
  constraints,
  platform,
  hostPorts,
  maxReplicas,
  networks,
]

/**
 * The filters that also apply to running tasks. A task leaves a node that fails one, and a global service gets no task
 * there. They may read only the task's spec and the stored node.
 */
const LASTING: readonly Filter[] = [constraints]

export function checksFor(requirement: Requirement, cluster: ClusterFacts): readonly NodeCheck[] {
  return FILTERS.flatMap((filter) => filter(requirement, cluster))
}

/**
 * Returns the index of the first check that refuses the node; -1 if the task can run there.
 * @param isBound the node was already chosen, by the orchestrator or by the task's data
 */
export function firstRefusal(
  checks: readonly NodeCheck[],
  room: NodeRoom,
  tasksOfService: number,
  isBound: boolean,
): number {
  // The scheduler calls this for every node of a large cluster, so it creates no closure.
  for (let index = 0; index < checks.length; index += 1) {
    const check = checks[index] as NodeCheck
    if (!(isBound && check.skipsBoundTasks === true) && !check.passes(room, tasksOfService)) return index
  }
  return -1
}

const NO_NETWORKS: ClusterFacts = { subnetsOf: () => [], pluginOf: () => undefined }
/** All tasks of a service version share one spec object. */
const lastingChecks = new WeakMap<TaskSpec, readonly NodeCheck[]>()

/** Returns true if tasks with this spec may run on the node permanently, whatever else runs there. */
export function belongsOn(spec: TaskSpec | undefined, node: Node): boolean {
  if (spec === undefined) return true
  let checks = lastingChecks.get(spec)
  if (checks === undefined) {
    const requirement = toRequirement({ serviceId: '', spec, endpoint: undefined, networks: [] })
    checks = LASTING.flatMap((filter) => filter(requirement, NO_NETWORKS))
    lastingChecks.set(spec, checks)
  }
  const room = {
    node,
    takesTasks: true,
    freeCpu: 0,
    freeMemory: 0,
    freeGeneric: NO_FREE_RESOURCES,
    hostPorts: undefined,
  }
  return firstRefusal(checks, room, 0, false) === -1
}

/**
 * Returns for example `no suitable node (insufficient memory on 3 nodes, constraint node.role==worker not satisfied on
 * 1 node)`.
 */
export function explainRefusals(checks: readonly NodeCheck[], refusals: readonly number[]): string {
  const reasons = checks
    .map((check, index) => ({ check, nodes: refusals[index] ?? 0, index }))
    .filter((reason) => reason.nodes > 0)
    .sort((left, right) => right.nodes - left.nodes || left.index - right.index)
    .map(({ check, nodes }) => check.explain(nodes))
  return reasons.length === 0 ? 'no suitable node' : `no suitable node (${reasons.join(', ')})`
}
