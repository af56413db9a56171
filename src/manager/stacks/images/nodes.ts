/** Chooses the nodes that receive an image, and those that keep it. */
import { NodeRole, NodeState, TaskState } from '../../../../proto/gen/objects.ts'
import type { Node, ServiceSpec } from '../../../../proto/gen/objects.ts'
import { sortByPreference } from '../../../shared/base/preference.ts'
import { findBlockingCondition } from '../../../shared/causes/conditions.ts'
import { isLost } from '../../task-rules/task-life.ts'
import { belongsOn, imageArchitecture, takesTasks } from '../../placement/index.ts'
import type { ReadView } from '../../store/index.ts'

/** One may have the image already, and one may not answer. */
const KEEPING_NODES = 3

export const architectureOf = (node: Node): string => imageArchitecture(node.description?.platform?.architecture ?? '')
export const isManager = (node: Node): boolean => node.role === NodeRole.MANAGER

/** Returns whether a node answers, serves the calls for images, and has room. */
export const isUsable = (node: Node): boolean => node.status?.state === NodeState.READY && takesImages(node)

function takesImages(node: Node): boolean {
  const { peerAddress = '', diskNearlyFull = false } = node.description ?? {}
  return peerAddress !== '' && !diskNearlyFull && findBlockingCondition(node) === undefined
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
  return sortByPreference(nodes, [({ id }) => running.has(id)])
}

/** Returns the managers that can take a copy of an image. They are the first choice, because every node can fetch from them. */
export function listKeepingManagers(view: ReadView): readonly string[] {
  // A new leader has not heard from them yet. The caller skips those that do not answer.
  const nodes = [...view.list('node')].filter((node) => isManager(node) && !isLost(node) && takesImages(node))
  return sortByPreference(nodes, [takesTasks]).map(({ id }) => id)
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
