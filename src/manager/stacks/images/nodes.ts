/** Chooses the nodes that receive an image, and those that keep it. */
import { NodeRole, NodeState, TaskState } from '../../../../proto/gen/objects.ts'
import type { Node, ServiceSpec } from '../../../../proto/gen/objects.ts'
import { sortByPreference } from '../../../shared/base/preference.ts'
import { findBlockingCondition } from '../../../shared/causes/conditions.ts'
import { isLost } from '../../task-rules/task-life.ts'
import { imageArchitecture } from '../../../shared/syntax/architecture.ts'
import { belongsOn, takesTasks } from '../../placement/index.ts'
import type { ReadView } from '../../store/index.ts'

/** The number of candidates for keeping an image. One node may have it already, and another may not respond. */
const KEEPING_NODES = 3

export const architectureOf = (node: Node): string => imageArchitecture(node.description?.platform?.architecture ?? '')
export const isManager = (node: Node): boolean => node.role === NodeRole.MANAGER

/** Returns whether a node is ready, serves image calls, and has free disk space. */
export const isUsable = (node: Node): boolean => node.status?.state === NodeState.READY && takesImages(node)

function takesImages(node: Node): boolean {
  const { peerAddress = '', diskNearlyFull = false } = node.description ?? {}
  return peerAddress !== '' && !diskNearlyFull && findBlockingCondition(node) === undefined
}

/** Returns the nodes on which a service can run. Nodes that already run its tasks come first. */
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
  return sortByPreference(nodes, [({ id }) => running.has(id)])
}

/**
 * Returns the managers that can keep a copy of an image. Managers are preferred, because every node can fetch from
 * them.
 */
export function listKeepingManagers(view: ReadView): readonly string[] {
  // Do not require READY: a new leader has not heard from the nodes yet. The caller skips unresponsive nodes.
  const nodes = [...view.list('node')].filter((node) => isManager(node) && !isLost(node) && takesImages(node))
  return sortByPreference(nodes, [takesTasks]).map(({ id }) => id)
}

/**
 * Returns a few workers that can keep a copy of a service's images. They must meet the service's constraints, which may
 * be meant to keep its code and files off other nodes.
 */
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
