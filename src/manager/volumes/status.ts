/** Describes volumes to users: their state, what their tasks wait for, and warnings about services. Pure. */
import {
  NodeState,
  OperationPhase,
  TaskState,
  UpdateOrder,
  type Mount,
  type Node,
  type Service,
  type Task,
  type Volume,
} from '../../../proto/gen/objects.ts'
import { failedPrecondition, invalidArgument } from '../../base/errors.ts'
import { VOLUMES_LEVEL } from '../../base/feature-level.ts'
import { formatSize } from '../../base/units.ts'
import { effectiveMode } from '../service-state.ts'
import { volumeKeys, type ReadView } from '../store/index.ts'
import { hostnameOf } from './binding.ts'
import { traitsOf } from './drivers.ts'
import {
  driverOfMount,
  GLOBAL_SLOT,
  listImageVolumes,
  listVolumeNames,
  MOVE_LABEL,
  movePolicyOf,
  servicesUsing,
  trackedMounts,
} from './mounts.ts'
import { isAlive } from './moves.ts'

const LISTED_NAMES = 20

const isDown = (view: ReadView, nodeId: string): boolean => view.get('node', nodeId)?.status?.state === NodeState.DOWN

/** Returns '' if there is nothing to say. */
export function formatStatus(view: ReadView, volume: Volume): string {
  if (volume.operation) return formatOperation(view, volume)
  if (view.get('node', volume.nodeId) === undefined) return 'its node was removed'
  if (volume.removing) return 'being removed'
  if (volume.setBack) return 'its disk was set back to older data'
  if (volume.missing) return 'its data is missing'
  if (volume.unmovable !== '') return `cannot move: ${volume.unmovable}`
  const notice = traitsOf(volume.driver)?.notice?.(volume) ?? ''
  if (notice !== '' || !isDown(view, volume.nodeId)) return notice || formatFailure(view, volume)
  return 'its node is down'
}

function formatFailure(view: ReadView, { failures }: Volume): string {
  const last = failures.at(-1)
  return last === undefined || last.cancelled ? '' : `failed on ${hostnameOf(view, last.nodeId)}: ${last.reason}`
}

function formatOperation(view: ReadView, { operation, sizeBytes }: Volume): string {
  if (operation === undefined) return ''
  const target = hostnameOf(view, operation.nodeId)
  const kind = operation.kind?.$case ?? 'operation'
  const what = kind === 'move' ? `moving to ${target}` : `${kind} on ${target}`
  if (operation.phase === OperationPhase.STOPPING) return `${what}: stopping its tasks`
  if (operation.phase === OperationPhase.FINISHING) return `${what}: copying the last changes`
  if (operation.done) return `${what}: preparing its tasks`
  // Nothing counts the bytes of a replicated volume, and the first report of a small one is its last.
  if (operation.copiedBytes === 0) return `${what}: copying`
  const total = sizeBytes >= operation.copiedBytes ? ` of ${formatSize(sizeBytes)}` : ''
  return `${what}: copied ${formatSize(operation.copiedBytes)}${total}`
}

/**
 * Returns the task with what its volumes are doing, as its error, because `docker service ps` shows no other text. This is
 * computed for each reader and not stored.
 */
export function withVolumeNotice(view: ReadView, task: Task): Task {
  const { status } = task
  if (task.volumeIds.length === 0 || status?.error !== '' || !isAlive(task)) return task
  const notices = task.volumeIds
    .flatMap((id) => view.get('volume', id) ?? [])
    .map((volume) => noticeFor(view, task, volume))
  const error = notices.find((text) => text !== '')
  return error === undefined ? task : { ...task, status: { ...status, error } }
}

function noticeFor(view: ReadView, task: Task, volume: Volume): string {
  const { name, hostname, operation } = volume
  const isRunning = task.status?.state === TaskState.RUNNING
  if (operation) return isRunning ? '' : `volume ${name}: ${formatOperation(view, volume)}`
  const notice = traitsOf(volume.driver)?.notice?.(volume) ?? ''
  if (notice !== '') return `volume ${name}: ${notice}`
  return isDown(view, task.nodeId)
    ? `node ${hostname} is down; the task waits for it, because volume ${name} is there`
    : ''
}

/** Returns why the node should not be removed: it has the only copy of volumes. Those of global services do not count. */
export function dataRefusal(view: ReadView, node: Node): Error | undefined {
  const isOfNode = ({ claims }: Volume): boolean =>
    claims.length > 0 && claims.every(({ slots }) => slots.every((slot) => slot === GLOBAL_SLOT))
  // Older data may be the only data that is left.
  const hasData = ({ missing, setBack, removing }: Volume): boolean => (!missing || setBack) && !removing
  const names = view
    .byName('volume', volumeKeys.node(node.id))
    .filter((volume) => volume.nodeId === node.id && hasData(volume) && !isOfNode(volume))
    .filter((volume) => traitsOf(volume.driver)?.hasCopy?.(volume) !== true)
    .map(({ name }) => name)
    .concat(listUnreported(view, node))
    .sort()
  if (names.length === 0) return undefined
  const listed = [...names.slice(0, LISTED_NAMES), ...(names.length > LISTED_NAMES ? ['and more'] : [])].join(', ')
  return failedPrecondition(
    'node-has-volumes',
    `node ${hostnameOf(view, node.id)} has the only copy of these volumes: ${listed}; start it and move them away, or ` +
      'let it join again; with --force, the node is removed and their tasks keep waiting',
    { facts: { nodeId: node.id } },
  )
}

/** Returns the volumes of services on a node of an earlier version, which only names them in its description. */
function listUnreported(view: ReadView, { description }: Node): readonly string[] {
  if (description === undefined || description.featureLevel >= VOLUMES_LEVEL) return []
  const services = [...view.list('service')].filter((service) => effectiveMode(service)?.$case === 'replicated')
  const mounted = new Set(services.flatMap((service) => [...listVolumeNames(service)]))
  return description.volumes.filter((name) => mounted.has(name))
}

/**
 * Warns if the service writes to a volume in which another service keeps the data that its image declares, at the same
 * path. That happens when the service of a database is renamed.
 */
export function findSecondWriters(view: ReadView, service: Service): readonly string[] {
  const written = ({ spec }: Service): readonly Mount[] => trackedMounts(spec?.task).filter(({ readOnly }) => !readOnly)
  return written(service).flatMap(({ source, target }) => {
    const other = view
      .byName('volume', source)
      .flatMap((volume) => servicesUsing(view, volume))
      .filter(
        (each) =>
          each.id !== service.id && written(each).some((mount) => mount.source === source && mount.target === target),
      )
      .find((each) => listImageVolumes(view, each).includes(target))
    return other === undefined
      ? []
      : `${service.spec?.annotations?.name ?? ''}: service ${other.spec?.annotations?.name ?? ''} also writes to volume ` +
          `${source}; two servers on the same files damage a database, so remove the old service first if you have renamed it`
  })
}

/** @throws invalid-argument `bad-spec` */
export function checkMovePolicy(service: Service): void {
  const policy = movePolicyOf(service)
  if (policy !== undefined && !['never', 'empty'].includes(policy))
    throw invalidArgument('bad-spec', `the label ${MOVE_LABEL} must be never or empty, not "${policy}"`, {
      facts: { field: `Labels.${MOVE_LABEL}` },
    })
}

/** Returns the warnings that clients print when they create or update the service. */
export function volumeWarnings(service: Service): readonly string[] {
  const { spec } = service
  const name = spec?.annotations?.name ?? ''
  const written = trackedMounts(spec?.task).filter(({ readOnly }) => !readOnly)
  const mode = effectiveMode(service)
  const unshared = written.filter(
    (mount) => traitsOf(driverOfMount(mount))?.oneForCluster === false && !/\.(Task|Node)\./.test(mount.source),
  )
  const warnings: string[] = []
  if (mode?.$case === 'replicated' && mode.value.replicas > 1 && unshared.length > 0)
    warnings.push(
      `${name}: replicas on different nodes do not share their data: each node has its own volume ` +
        unshared.map(({ source }) => source).join(', '),
    )
  if ([spec?.update, spec?.rollback].some((config) => config?.order === UpdateOrder.START_FIRST) && written.length > 0)
    warnings.push(
      `${name}: with the order start-first, the old and the new task write to volume ${written[0]?.source ?? ''} at the ` +
        'same time, which damages a database; use stop-first unless the application allows this',
    )
  return warnings
}
