/** Chooses the nodes that build an image, receive it, and keep it. */
import { NodeAvailability, NodeRole, NodeState, TaskState } from '../../../../proto/gen/objects.ts'
import type { BuildSpec, Node, ServiceSpec } from '../../../../proto/gen/objects.ts'
import { failedPrecondition, unavailable } from '../../../shared/base/errors.ts'
import { isLost } from '../../task-rules/task-life.ts'
import { belongsOn, imageArchitecture, memoryForTasks, takesTasks } from '../../placement/index.ts'
import type { ReadView } from '../../store/index.ts'

/** If any node has this label with the value `true`, only those nodes build. */
export const BUILDER_LABEL = 'essaim.builder'

/** One may have the image already, and one may not answer. */
const KEEPING_NODES = 3

export const architectureOf = (node: Node): string => imageArchitecture(node.description?.platform?.architecture ?? '')
const isManager = (node: Node): boolean => node.role === NodeRole.MANAGER
const isLabelled = (node: Node): boolean => node.spec?.annotations?.labels[BUILDER_LABEL] === 'true'

/** Returns whether a node answers, serves the calls for images, and has room. */
export const isUsable = (node: Node): boolean => node.status?.state === NodeState.READY && takesImages(node)

const takesImages = ({ description }: Node): boolean =>
  description !== undefined && description.peerAddress !== '' && !description.diskNearlyFull

/** Sorts by the first rank that differs, highest first. Ties keep their order. */
function ranked<T>(items: readonly T[], ranks: (item: T) => readonly (number | boolean)[]): readonly T[] {
  return items
    .map((item) => ({ item, ranks: ranks(item).map(Number) }))
    .sort((a, b) => b.ranks.map((rank, index) => rank - (a.ranks[index] ?? 0)).find((order) => order !== 0) ?? 0)
    .map(({ item }) => item)
}

/** Returns the nodes on which a service can run, those with its tasks first. */
export function nodesForService(view: ReadView, spec: ServiceSpec | undefined): readonly Node[] {
  const [service] = view.byName('service', spec?.annotations?.name ?? '')
  const tasks = service === undefined ? [] : [...view.tasks({ serviceId: service.id })]
  const running = new Set(
    tasks.filter(({ desiredState }) => desiredState <= TaskState.RUNNING).map(({ nodeId }) => nodeId),
  )
  const architectures = (spec?.task?.placement?.platforms ?? []).map(({ architecture }) =>
    imageArchitecture(architecture),
  )
  const fits = (node: Node): boolean =>
    architectures.length === 0 || architectures.some((each) => each === '' || each === architectureOf(node))
  const nodes = [...view.list('node')].filter((node) => takesTasks(node) && belongsOn(spec?.task, node) && fits(node))
  return ranked(nodes, (node) => [running.has(node.id)])
}

/** Returns the managers that can take a copy of an image. They are the first choice, because every node can fetch from them. */
export function listKeepingManagers(view: ReadView): readonly string[] {
  // A new leader has not heard from them yet. The caller skips those that do not answer.
  const nodes = [...view.list('node')].filter((node) => isManager(node) && !isLost(node) && takesImages(node))
  return ranked(nodes, (node) => [takesTasks(node)]).map(({ id }) => id)
}

/** Returns some workers that can take a copy of a service's images. Constraints may keep its code and files from the others. */
export function listKeepingWorkers(view: ReadView, spec: ServiceSpec | undefined): readonly string[] {
  return listKeepers(view, (node) => !isManager(node) && belongsOn(spec?.task, node))
}

/** Returns some nodes that could run the service now, and so need room for its images anyway. */
export function listRunners(view: ReadView, spec: ServiceSpec | undefined): readonly string[] {
  return listKeepers(view, (node) => takesTasks(node) && belongsOn(spec?.task, node))
}

function listKeepers(view: ReadView, fits: (node: Node) => boolean): readonly string[] {
  const nodes = Iterator.from(view.list('node')).filter(isUsable).filter(fits).take(KEEPING_NODES)
  return nodes.map(({ id }) => id).toArray()
}

export interface BuildPlace {
  readonly spec: BuildSpec
  readonly service: ServiceSpec | undefined
  /** The nodes that have worked on this image, the latest first. */
  readonly cacheNodeIds: readonly string[]
  /** That of the image's latest build; '' if there is none. */
  readonly architecture: string
  readonly failedNodeIds: readonly string[]
  readonly leaderId: string
  /** The release's user may run nothing on managers. */
  readonly workersOnly: boolean
}

/**
 * Chooses the node for a build. That node decides what the service runs, and gets the build's secrets. So a worker builds
 * only if it has the label, or if it may run the service and no manager can build.
 *
 * @throws failed-precondition `no-such-platform`, `no-build-node`; unavailable `no-other-node` if all suitable nodes have failed
 */
export function chooseBuildNode(view: ReadView, place: BuildPlace): Node {
  const { spec, cacheNodeIds, failedNodeIds, leaderId } = place
  const all = [...view.list('node')].filter((node) => !(place.workersOnly && isManager(node)))
  const ofService = nodesForService(view, place.service)
  const architecture = spec.platform.split('/')[1] ?? chooseArchitecture(place, ofService.length > 0 ? ofService : all)
  const hasLabels = all.some(isLabelled)
  const isActive = (node: Node): boolean => node.spec?.availability === NodeAvailability.ACTIVE
  const isAllowed = (node: Node): boolean =>
    hasLabels ? isLabelled(node) : isManager(node) || ofService.includes(node)
  const fitting = all.filter((node) => architectureOf(node) === imageArchitecture(architecture))
  const refusal = `no node can build the image of ${spec.service}`
  if (fitting.length === 0)
    throw failedPrecondition(
      'no-such-platform',
      `${refusal}: the cluster has no ${architecture} ${place.workersOnly ? 'worker' : 'node'}`,
    )
  const suitable = fitting.filter((node) => isAllowed(node) && isUsable(node))
  if (suitable.length === 0) {
    const usual = place.workersOnly ? 'can run the service' : 'is a manager or can run the service'
    const which = hasLabels ? `has the label ${BUILDER_LABEL}=true` : usual
    throw failedPrecondition(
      'no-build-node',
      `${refusal}: no ${architecture} node that ${which} is ready and has free disk space`,
    )
  }
  const [best] = ranked(
    suitable.filter(({ id }) => !failedNodeIds.includes(id)),
    (node) => [
      isActive(node),
      isManager(node) && !hasLabels,
      cacheNodeIds.includes(node.id) ? -cacheNodeIds.indexOf(node.id) : -cacheNodeIds.length,
      Math.round(memoryForTasks(node) / 2 ** 30),
      node.id !== leaderId,
    ],
  )
  if (best === undefined) throw unavailable('no-other-node', 'the build has failed on every suitable node')
  return best
}

/** Keeps the architecture that the service has, because its data may be on such a node. Otherwise takes the commonest. */
function chooseArchitecture({ architecture }: BuildPlace, nodes: readonly Node[]): string {
  const groups = [...Map.groupBy(nodes, architectureOf)]
  return ranked(groups, ([name, group]) => [name === architecture, group.length])[0]?.[0] ?? ''
}
