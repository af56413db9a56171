/** Describes to users the state of volumes, and the reasons why their tasks are waiting. Pure. */
import { NodeState, OperationPhase, type Node, type Task, type Volume } from '../../../proto/gen/objects.ts'
import { failedPrecondition } from '../../shared/base/errors.ts'
import { formatSize } from '../../shared/base/units.ts'
import { translateVolumeFailure } from '../../shared/causes/foreign-texts.ts'
import { hasProcess } from '../../shared/service-spec/process.ts'
import { volumeKeys, type ReadView } from '../store/index.ts'
import { hostnameOf } from './binding.ts'
import { traitsOf } from './drivers.ts'
import { GLOBAL_SLOT } from './mounts.ts'
import { isAlive } from './moves.ts'
import { isRestore } from './operations.ts'

const LISTED_NAMES = 20
/** A smaller lag is not reported, because a replica is normally one period plus one transfer behind. */
const NOTABLE_LAG_PERIODS = 3
const MIN_NOTABLE_LAG_MS = 10_000

const isDown = (view: ReadView, nodeId: string): boolean => view.get('node', nodeId)?.status?.state === NodeState.DOWN

/** Formats the volume's status for users. Returns '' if there is nothing to report. */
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

/**
 * Returns a message for each replica that is unusually far behind.
 *
 * @param lagsMs the lag of each replica, by node id
 */
export function formatLags(
  view: ReadView,
  { replication }: Volume,
  lagsMs: Readonly<Record<string, number>>,
): string[] {
  const usualMs = Math.max(NOTABLE_LAG_PERIODS * (replication?.terms?.everyMs ?? 0), MIN_NOTABLE_LAG_MS)
  return Object.entries(lagsMs)
    .filter(([, lagMs]) => lagMs > usualMs)
    .map(([nodeId, lagMs]) => `the replica on ${hostnameOf(view, nodeId)} is ${Math.round(lagMs / 1_000)} s behind`)
}

function formatFailure(view: ReadView, { failures }: Volume): string {
  const last = failures.at(-1)
  if (last === undefined || last.cancelled) return ''
  // Hide a failure that a lost node has caused once that node is no longer down. The history still shows it.
  const lost = last.lostHostname ?? translateVolumeFailure(last.reason)
  const isStillDown = ({ id }: Node): boolean => hostnameOf(view, id) === lost && isDown(view, id)
  if (lost !== undefined && ![...view.list('node')].some(isStillDown)) return ''
  return `failed on ${hostnameOf(view, last.nodeId)}: ${last.reason}`
}

function formatOperation(view: ReadView, { operation, sizeBytes }: Volume): string {
  if (operation === undefined) return ''
  const target = hostnameOf(view, operation.nodeId)
  const kind = isRestore(operation) ? 'restore' : (operation.kind?.$case ?? 'operation')
  const what = kind === 'move' ? `moving to ${target}` : `${kind} on ${target}`
  if (kind === 'upgrade') return `upgrading its database on ${target}`
  if (operation.phase === OperationPhase.STOPPING) return `${what}: stopping its tasks`
  if (operation.phase === OperationPhase.FINISHING) return `${what}: copying the last changes`
  if (operation.done) return `${what}: preparing its tasks`
  // There may be no byte count: replicated volumes report none, and a small volume reports only when it is done.
  if (operation.copiedBytes === 0) return `${what}: copying`
  const total = sizeBytes >= operation.copiedBytes ? ` of ${formatSize(sizeBytes)}` : ''
  return `${what}: copied ${formatSize(operation.copiedBytes)}${total}`
}

/**
 * Returns the task with the status of its volumes in its error field, which is the only text that `docker service ps`
 * shows. The text is computed on each read and never stored.
 */
export function withVolumeNotice(view: ReadView, task: Task): Task {
  const { status } = task
  if (task.volumeIds.length === 0 || status?.error !== '' || !isAlive(task)) return task
  const notices = task.volumeIds
    .flatMap((id) => view.get('volume', id) ?? [])
    .map((volume) => noticeFor(view, task, volume))
  const error = notices.find((text) => text !== '')
  return error === undefined ? task : { ...task, status: { ...status, error, cause: { code: 'volume-unavailable' } } }
}

function noticeFor(view: ReadView, task: Task, volume: Volume): string {
  const { name, hostname, operation } = volume
  const isRunning = hasProcess(task.status)
  if (operation) return isRunning ? '' : `volume ${name}: ${formatOperation(view, volume)}`
  const notice = traitsOf(volume.driver)?.notice?.(volume) ?? ''
  if (notice !== '') return `volume ${name}: ${notice}`
  return isDown(view, task.nodeId)
    ? `node ${hostname} is down; the task waits for it, because volume ${name} is there; start that node, or restore a backup: essaim backup restore ${name}`
    : ''
}

/**
 * Returns the sorted names of the volumes whose only copy is on a node. Volumes of global services are ignored.
 */
export function listOnlyCopies(view: ReadView, node: Node): readonly string[] {
  const isOfNode = ({ claims }: Volume): boolean =>
    claims.length > 0 && claims.every(({ slots }) => slots.every((slot) => slot === GLOBAL_SLOT))
  // A disk that was rolled back still counts, because its older data may be the only data that is left.
  const hasData = ({ missing, setBack, removing }: Volume): boolean => (!missing || setBack) && !removing
  return view
    .byName('volume', volumeKeys.node(node.id))
    .filter((volume) => volume.nodeId === node.id && hasData(volume) && !isOfNode(volume))
    .filter((volume) => traitsOf(volume.driver)?.hasReplica?.(volume) !== true)
    .map(({ name }) => name)
    .sort()
}

/** Returns the error `node-has-volumes` if removing the node would lose the only copy of a volume. */
export function dataRefusal(view: ReadView, node: Node): Error | undefined {
  const names = listOnlyCopies(view, node)
  if (names.length === 0) return undefined
  const listed = [...names.slice(0, LISTED_NAMES), ...(names.length > LISTED_NAMES ? ['and more'] : [])].join(', ')
  return failedPrecondition(
    'node-has-volumes',
    `node ${hostnameOf(view, node.id)} has the only copy of these volumes: ${listed}; start it and move them away, or ` +
      'let it join again; with --force, the node is removed and their tasks keep waiting',
    { facts: { nodeId: node.id } },
  )
}
