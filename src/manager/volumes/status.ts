/** Describes volumes to users: their state, and what their tasks wait for. Pure. */
import {
  NodeState,
  OperationPhase,
  TaskState,
  type Node,
  type Service,
  type Task,
  type Volume,
} from '../../../proto/gen/objects.ts'
import { failedPrecondition, invalidArgument } from '../../shared/base/errors.ts'
import { formatSize } from '../../shared/base/units.ts'
import { translateVolumeFailure } from '../../shared/causes/foreign-texts.ts'
import { SHARED_LABEL } from '../../shared/service-spec/databases.ts'
import { volumeKeys, type ReadView } from '../store/index.ts'
import { hostnameOf } from './binding.ts'
import { traitsOf } from './drivers.ts'
import { GLOBAL_SLOT, MOVE_LABEL } from './mounts.ts'
import { isAlive } from './moves.ts'
import { isRestore } from './operations.ts'
import { POINTS_LABEL } from './origin.ts'
import { TASK_MOVE_LABEL } from '../service-state.ts'

const LISTED_NAMES = 20
/** A copy is usually one period and one transfer behind. */
const NOTABLE_LAG_PERIODS = 3
const MIN_NOTABLE_LAG_MS = 10_000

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

/** Returns a text for each copy that is unusually far behind. @param lagsMs by node id */
export function formatLags(
  view: ReadView,
  { replication }: Volume,
  lagsMs: Readonly<Record<string, number>>,
): string[] {
  const usualMs = Math.max(NOTABLE_LAG_PERIODS * (replication?.terms?.everyMs ?? 0), MIN_NOTABLE_LAG_MS)
  return Object.entries(lagsMs)
    .filter(([, lagMs]) => lagMs > usualMs)
    .map(([nodeId, lagMs]) => `the copy on ${hostnameOf(view, nodeId)} is ${Math.round(lagMs / 1_000)} s behind`)
}

function formatFailure(view: ReadView, { failures }: Volume): string {
  const last = failures.at(-1)
  if (last === undefined || last.cancelled) return ''
  // The history keeps a failure whose cause is gone.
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
  return error === undefined ? task : { ...task, status: { ...status, error, cause: { code: 'volume-unavailable' } } }
}

function noticeFor(view: ReadView, task: Task, volume: Volume): string {
  const { name, hostname, operation } = volume
  const isRunning = task.status?.state === TaskState.RUNNING
  if (operation) return isRunning ? '' : `volume ${name}: ${formatOperation(view, volume)}`
  const notice = traitsOf(volume.driver)?.notice?.(volume) ?? ''
  if (notice !== '') return `volume ${name}: ${notice}`
  return isDown(view, task.nodeId)
    ? `node ${hostname} is down; the task waits for it, because volume ${name} is there; start that node, or restore a backup: essaim backup restore ${name}`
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

const LABEL_VALUES = {
  [MOVE_LABEL]: ['never', 'empty', 'cache'],
  [TASK_MOVE_LABEL]: ['never'],
  [SHARED_LABEL]: ['true', 'false'],
  [POINTS_LABEL]: ['off', 'required'],
}

/** @throws invalid-argument `bad-spec` */
export function checkLabelValues({ spec }: Service): void {
  for (const [label, allowed] of Object.entries(LABEL_VALUES)) {
    const value = spec?.annotations?.labels[label]
    if (value !== undefined && !allowed.includes(value))
      throw invalidArgument('bad-spec', `the label ${label} must be ${allowed.join(' or ')}, not "${value}"`, {
        facts: { field: `Labels.${label}` },
      })
  }
}
