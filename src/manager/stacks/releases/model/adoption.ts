/**
 * Turns the anonymous volumes of running tasks into slot volumes, without a restart.
 *
 * One transaction gives the mounts to the service and its tasks, and lets each slot claim a new volume. The node
 * creates that volume by renaming the anonymous one. A later task of the slot waits for it, as for any volume.
 */
import { ServiceSpec, type Node, type Service, type Task, type Volume } from '../../../../../proto/gen/objects.ts'
import { nameOf, imagesIn } from '../../../../shared/service-spec/lookups.ts'
import { SLOT_PLACEHOLDER, toSlotVolumeSource } from '../../../../shared/api-types/slot-volumes.ts'
import { SLOT_VOLUMES_LEVEL } from '../../../../shared/base/feature-level.ts'
import { newClusterObjectId } from '../../../../shared/base/ids.ts'
import { listAnonymousPaths, withSlotVolumes } from '../../../../shared/service-spec/slot-volumes.ts'
import { listStartedTasks } from '../../../control/lost-databases.ts'
import { nextSpecVersion } from '../../../facts/service-state.ts'
import { writeService } from '../../../task-rules/service-versions.ts'
import type { ReadView } from '../../../store/index.ts'
import { isDead, newestFirst, shouldRun } from '../../../task-rules/task-life.ts'
import { claimVolumes, hostnameOf, listPathsOf, listReportedVolumes } from '../../../volumes/index.ts'
import { choosePaths, correctVolumes } from './data-paths.ts'
import { imageOf } from './databases.ts'
import { findCurrentVolumes } from './image-volumes.ts'
import type { Writer } from './writes.ts'

/** Each task and each of its volumes is one change. This leaves room for a release in a large transaction. */
const MAX_CHANGES = 500
const LOCAL = { name: 'local', options: {} }

/**
 * Returns the paths at which the service's tasks have anonymous volumes with data.
 * @param spec the spec that decides what is data: the current one, or the one that is about to replace it
 */
export function listAdoptablePaths(view: ReadView, service: Service, spec: ServiceSpec): readonly string[] {
  if (service.spec === undefined || service.jobStatus !== undefined) return []
  const imageVolumes = correctVolumes(view, service, service.spec, findCurrentVolumes(view, service) ?? [])
  const anonymous = listAnonymousPaths(service.spec.task, imageVolumes)
  // If the service's image has never started, the tasks still run an earlier image, which may have fewer volumes.
  const tasks = listAdoptableTasks(view, service)
  const isInUse = (path: string): boolean =>
    tasks.length === 0 || tasks.some((task) => mayHavePath(view, service, task, path))
  return choosePaths(view, service, spec, imageVolumes).data.filter((path) => anonymous.includes(path) && isInUse(path))
}

function mayHavePath(view: ReadView, service: Service, task: Task, path: string): boolean {
  return (
    isOnEarlierBuild(view, task) || imagesIn(task.spec)[0] === imageOf(service.spec) || listPathsOf(task).includes(path)
  )
}

/** Such a node does not report the volumes of its images. */
function isOnEarlierBuild(view: ReadView, { nodeId }: Task): boolean {
  return (view.get('node', nodeId)?.description?.featureLevel ?? 0) < SLOT_VOLUMES_LEVEL
}

/** Returns the volumes of an earlier image that a task still runs, or undefined if no task does. */
export function findEarlierVolumes(view: ReadView, service: Service, image: string): readonly string[] | undefined {
  if (image === imageOf(service.spec)) return undefined
  const task = listAdoptableTasks(view, service).find(({ spec }) => imagesIn(spec)[0] === image)
  return task && !isOnEarlierBuild(view, task) ? listReportedVolumes(task) : undefined
}

/** Returns the volume of the task's slot at this path. */
function toVolumeName(service: Service, { slot, nodeId }: Task, path: string): string {
  return toSlotVolumeSource(nameOf(service), path).replace(SLOT_PLACEHOLDER, slot === 0 ? nodeId : String(slot))
}

export const listLiveTasks = (view: ReadView, { id }: Service): readonly Task[] =>
  [...view.tasks({ serviceId: id })].filter((task) => shouldRun(task) && !isDead(task))

/** Returns for each slot the live task whose volumes have its data. Beside its successor, that is the older task. */
export function listAdoptableTasks(view: ReadView, service: Service): readonly Task[] {
  const started = listStartedTasks(view, service)
  return [...new Map(started.toSorted(newestFirst).map((task) => [task.slot || task.nodeId, task])).values()]
}

/** Returns why the volumes cannot be adopted, as a clause with the fix; undefined if they can. */
export function findAdoptionObstacle(view: ReadView, service: Service, paths: readonly string[]): string | undefined {
  const tasks = listAdoptableTasks(view, service)
  if (tasks.length * (1 + paths.length) > MAX_CHANGES) return 'it has too many tasks; scale it down first'
  // Nobody knows which volumes the task has, so its slot could get an empty one.
  const outdated = tasks.find((task) => isOnEarlierBuild(view, task))
  if (outdated) return `node ${hostnameOf(view, outdated.nodeId)} runs an earlier version of Essaim; upgrade it first`
  const taken = tasks
    .flatMap((task) =>
      paths.flatMap((path) => listNamesakes(view, service, task, path).filter((each) => !isLeftBehind(each, task))),
    )
    .at(0)?.name
  return (
    taken && `the volume ${taken} has earlier files; to keep the present ones, first run "essaim volume rm ${taken}"`
  )
}

const listNamesakes = (view: ReadView, service: Service, task: Task, path: string): readonly Volume[] =>
  view.byName('volume', toVolumeName(service, task, path))

/** The removed volume of an earlier service stays in the store while its node is down, which may be for ever. */
const isLeftBehind = ({ removing, nodeId, driver }: Volume, task: Task): boolean =>
  removing && nodeId !== task.nodeId && driver?.name === LOCAL.name

/**
 * Adopts the volumes at these paths, unless there is an obstacle. Tasks that have not started yet become outdated, and
 * are replaced.
 *
 * @param goesWith the id of the service, if the volumes are removed with it
 */
export function adoptVolumes(
  context: Pick<Writer, 'view' | 'random' | 'nowMs'>,
  serviceId: string,
  paths: readonly string[],
  goesWith?: string,
): void {
  const { view, nowMs } = context
  const service = view.get('service', serviceId)
  if (service?.spec === undefined || findAdoptionObstacle(view, service, paths) !== undefined) return
  const spec = withSlotVolumes(service.spec, paths, goesWith)
  const adopted = { ...service, spec, specVersion: nextSpecVersion(service, view.index) }
  writeService(view, adopted, { cause: 'got slot volumes', user: service.changedBy, atMs: nowMs })
  for (const task of listAdoptableTasks(view, service)) {
    const node = view.get('node', task.nodeId)
    if (node !== undefined) adoptFromTask(context, adopted, task, { node, paths, goesWith })
  }
}

function adoptFromTask(
  { view, random }: Pick<Writer, 'view' | 'random'>,
  service: Service,
  task: Task,
  place: { readonly node: Node; readonly paths: readonly string[]; readonly goesWith: string | undefined },
): void {
  const { containerId = '' } = task.status?.container ?? {}
  const paths = listPathsOf(task).filter((path) => place.paths.includes(path))
  const own = { ...ServiceSpec.create(), annotations: service.spec?.annotations, task: task.spec }
  const next = { ...task, spec: withSlotVolumes(own, paths, place.goesWith).task }
  const ids = claimVolumes(view, next, place.node, () => newClusterObjectId(random))
  for (const path of paths) {
    const volume = listNamesakes(view, service, task, path).find(({ id }) => ids.includes(id))
    // The files stay where they are, whichever driver a new volume would get.
    if (volume !== undefined) view.update('volume', { ...volume, driver: LOCAL, adoption: { containerId, path } })
  }
  view.update('task', { ...next, volumeIds: [...new Set([...task.volumeIds, ...ids])] })
}
