/** Handlers for volumes. */
import {
  VolumeDetails,
  type GetRequest,
  type ListRequest,
  type MoveVolumeRequest,
  type RemoveRequest,
  type VolumeList,
} from '../../../proto/gen/control.ts'
import { NodeState, TaskState, type Task, type Volume } from '../../../proto/gen/objects.ts'
import { readDate } from '../../shared/base/dates.ts'
import { conflict, failedPrecondition } from '../../shared/base/errors.ts'
import { newClusterObjectId } from '../../shared/base/ids.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import { isHalted } from '../../shared/service-spec/stops.ts'
import type { CallContext } from '../rpc/contract.ts'
import { volumeKeys, type ReadView, type WriteView } from '../store/index.ts'
import { summarizeBackups } from '../backup/index.ts'
import { hostnameOf } from '../volumes/binding.ts'
import { abortOperation, findVolume, tasksUsing, toVolumeReference } from '../volumes/index.ts'
import { removeRecord } from '../volumes/lost-data.ts'
import { findNeedingService, servicesUsing, slotsClaiming, listVolumeNames } from '../volumes/mounts.ts'
import {
  groupOf,
  isSettled,
  isSpared,
  needsMove,
  startMove,
  explainImmovable,
  explainUnsuitableNode,
} from '../volumes/moves.ts'
import { formatLags, formatStatus } from '../volumes/status.ts'
import { withAcceptance } from '../volumes/provenance.ts'
import { mayBeUnsaved } from '../volumes/writers.ts'
import { ListFilters } from './filters.ts'
import type { ControlParts } from './parts.ts'
import { find } from './references.ts'

const FILTER_KEYS = ['name', 'node', 'label', 'driver', 'dangling']

export function volumeHandlers({ store, wholeStore = store, clock, random, replication }: ControlParts) {
  const withSafety = (view: ReadView): ((details: VolumeDetails) => VolumeDetails) => {
    // A user's view has no backups. It gets the summaries only of the volumes that it sees.
    const summaries = wholeStore.view((whole) => summarizeBackups(whole, readDate(clock).latestMs))
    return (details) => {
      const { volume, status } = details
      const lagsMs = (volume && replication?.readLagsMs(volume)) ?? {}
      const texts = [status, ...(volume ? formatLags(view, volume, lagsMs) : [])].filter((text) => text !== '')
      return {
        ...details,
        status: texts.join('; '),
        hasBackup: false,
        hasCurrentBackup: false,
        ...summaries.get(volume?.id ?? ''),
        lagsMs,
        mayBeUnsaved: volume && mayBeUnsaved(view, volume),
      }
    }
  }
  /** Clients inspect a volume to remove it, which must work during a bug. The stand-in assumes the worst. */
  const describe = (view: ReadView, volume: Volume): VolumeDetails => {
    const site = { part: 'description of volumes', object: { type: 'volume', id: volume.id } } as const
    const status = 'unknown, because of a bug in Essaim'
    const details = store.faults.attemptOnce(site, () => wholeStore.view((whole) => toDetails(view, volume, whole)))
    return details ?? { ...VolumeDetails.create({ status, inUse: true, mustMove: true }), volume }
  }
  return {
    async listVolumes(request: ListRequest): Promise<VolumeList> {
      const filters = new ListFilters(request, FILTER_KEYS)
      return store.view((view) => ({
        volumes: wholeStore.view((whole) => listVolumes(view, filters, whole)).map(withSafety(view)),
      }))
    },

    async getVolume({ reference }: GetRequest): Promise<VolumeDetails> {
      return store.view((view) => withSafety(view)(describe(view, findVolume(view, reference))))
    },

    /** Resolves when the removal is recorded. The volume is listed until its node has deleted the data. */
    async removeVolume({ reference, force }: RemoveRequest, { signal }: CallContext): Promise<VolumeDetails> {
      return await store.update((view) => {
        const volume = findVolume(view, reference)
        const details = describe(view, volume)
        removeVolume(view, volume, force)
        return details
      }, signal)
    },

    async moveVolume({ reference, node, cancel }: MoveVolumeRequest, { signal }: CallContext): Promise<VolumeDetails> {
      return await store.update((view) => {
        const volume = findVolume(view, reference)
        if (cancel) cancelMove(view, volume, clock.wallMs())
        else moveVolume(view, volume, node, { id: newClusterObjectId(random), nowMs: clock.wallMs() })
        if (!cancel) acceptData(view, findVolume(view, volume.id))
        return toDetails(view, view.get('volume', volume.id) ?? volume)
      }, signal)
    },
  }
}

function listVolumes(view: ReadView, filters: ListFilters, whole: ReadView): readonly VolumeDetails[] {
  const nodeIds = filters.values('node').map((reference) => find(view, 'node', reference).id)
  const names = filters.values('name')
  const volumes =
    nodeIds.length === 0
      ? [...view.list('volume')]
      : [...new Set(nodeIds.flatMap((id) => view.byName('volume', volumeKeys.node(id))))].filter(({ nodeId }) =>
          nodeIds.includes(nodeId),
        )
  const dangling = filters.values('dangling').map((value) => value === 'true' || value === '1')
  return volumes
    .filter(({ name }) => names.length === 0 || names.some((part) => name.includes(part)))
    .filter(({ labels, driver }) => filters.labels('label', labels) && filters.matches('driver', driver?.name ?? ''))
    .map((volume) => toDetails(view, volume, whole))
    .filter(({ inUse }) => dangling.length === 0 || dangling.includes(!inUse))
}

/** @param whole all objects. In a viewer's `view`, services have no mounts, so none would seem to use the volume. */
export function toDetails(view: ReadView, volume: Volume, whole = view): VolumeDetails {
  const services = servicesUsing(whole, volume)
  const users = services
    .filter(({ id }) => view.get('service', id))
    .flatMap(({ spec }) => {
      const name = spec?.annotations?.name ?? ''
      return slotsClaiming(volume, name).map((slot) => (slot === 0 ? name : `${name}.${slot}`))
    })
  return {
    volume,
    status: formatStatus(view, volume),
    users,
    inUse: services.length > 0 || volume.needed || volume.hasContainers || volume.operation !== undefined,
    backup: '',
    lagsMs: {},
    mustMove: needsMove(view, volume),
    ...(isSpared(view, volume) && { isSpared: true }),
    hostnames: Object.fromEntries(
      volume.replication?.copies.map(({ nodeId }) => [nodeId, hostnameOf(view, nodeId)]) ?? [],
    ),
  }
}

/** @throws conflict `volume-busy`, `volume-in-use`; failed-precondition `node-down` */
export function removeVolume(view: WriteView, volume: Volume, force: boolean): void {
  const { id, name, hostname } = volume
  if (volume.operation)
    throw conflict(
      'volume-busy',
      `volume ${name} is being moved or replaced; try again when "essaim volume ls" no longer says so`,
    )
  const isReachable = isUp(view, volume.nodeId)
  if (force && (!isReachable || volume.missing)) {
    forgetVolume(view, volume)
    return
  }
  const user = formatUser(view, volume, force)
  if (user !== undefined) throw conflict('volume-in-use', `volume ${name} on node ${hostname} is in use by ${user}`)
  if (!isReachable)
    throw failedPrecondition(
      'node-down',
      `volume ${name} cannot be removed while node ${hostname} is down; with ${formatForcedRemoval(view, volume)}, the swarm ` +
        (volume.replication?.copies.length ? 'forgets it and deletes its replicas' : 'only forgets it'),
    )
  if (volume.dataId === '') view.remove('volume', id)
  else view.update('volume', { ...volume, removing: true })
}

const isUp = (view: ReadView, nodeId: string): boolean =>
  (view.get('node', nodeId)?.status?.state ?? NodeState.DOWN) !== NodeState.DOWN

const formatForcedRemoval = (view: ReadView, volume: Volume): string =>
  `"essaim volume rm --force ${toVolumeReference(view, volume)}"`

/** Also corrects the node's last description, which would otherwise still bind the volume's slots to that node. */
function forgetVolume(view: WriteView, volume: Volume): void {
  const { name, nodeId } = volume
  removeRecord(view, volume, true)
  const node = view.get('node', nodeId)
  if (node?.description === undefined) return
  const volumes = node.description.volumes.filter((each) => each !== name)
  view.update('node', { ...node, description: { ...node.description, volumes } })
}

/**
 * With `force`, the user gives up the data of a service that has no task on it. Tasks and containers of a node that is
 * down do not count, because it cannot report their end. Neither do the tasks that `compose down` has left.
 */
function formatUser(view: ReadView, volume: Volume, force: boolean): string | undefined {
  const service = findNeedingService(view, volume)
  const task = tasksUsing(view, volume).find(
    (each) => (each.status?.state ?? 0) <= TaskState.RUNNING && isUp(view, each.nodeId) && !isTakenDown(view, each),
  )
  if (service && (task || !force)) {
    const command = formatForcedRemoval(view, volume)
    return `service ${service.spec?.annotations?.name ?? ''}; to give its data up, ${task ? 'scale it to 0 and ' : ''}run ${command}`
  }
  if (task) {
    const isStopping = task.desiredState > TaskState.COMPLETE
    const advice = isStopping ? ', which is still stopping; try again when it has ended' : ''
    return `task ${task.annotations?.name ?? task.id}${advice}`
  }
  return volume.hasContainers && isUp(view, volume.nodeId) ? 'a container' : undefined
}

/** Such a task has no process, and the next `up` replaces its container anyway. */
function isTakenDown(view: ReadView, task: Task): boolean {
  const isDown = view.get('service', task.serviceId)?.stop?.isDown === true
  return isDown && isHalted(task) && (task.status?.state ?? 0) <= TaskState.READY
}

function moveVolume(view: WriteView, volume: Volume, nodeReference: string, move: { id: string; nowMs: number }): void {
  const target = find(view, 'node', nodeReference)
  const refuse = (reason: string): Error =>
    failedPrecondition('volume-unmovable', `cannot move volume ${volume.name} to node ${nodeReference}: ${reason}`)
  const group = groupOf(view, volume)
  if (volume.operation?.kind?.$case === 'move' && volume.operation.nodeId === target.id) return
  if (volume.operation === undefined && volume.nodeId === target.id) return
  const busy = group.volumes.find((member) => !isSettled(member))
  const reason =
    explainImmovable(view, group, false) ??
    (busy && `volume ${busy.name} is being created, moved, replaced or removed`) ??
    explainUnsuitableNode(view, group, target)
  if (reason !== undefined) throw refuse(reason)
  startMove(view, group, { ...move, nodeId: target.id, automatic: false })
}

/** An admin who names a node for a volume vouches for its data. */
function acceptData(view: WriteView, volume: Volume): void {
  const stacks = [...view.list('service')]
    .filter((service) => listVolumeNames(service).has(volume.name))
    .map(({ spec }) => ownerOf(spec?.annotations?.labels))
  view.update('volume', { ...stacks.reduce(withAcceptance, volume), suppliedBy: undefined })
}

/**
 * Cancels a move, a restore, a copy or a conversion. A service's restore command may never end.
 *
 * @throws failed-precondition `volume-not-moving`
 * @throws failed-precondition `move-needed` if the move would start again
 */
export function cancelMove(view: WriteView, volume: Volume, nowMs: number): void {
  const { name, hostname, operation } = volume
  if (operation && ['restore', 'point', 'copy', 'convert'].includes(operation.kind?.$case ?? '')) {
    abortOperation(view, operation.id, 'it was cancelled', nowMs, true)
    return
  }
  if (operation?.kind?.$case !== 'move') throw failedPrecondition('volume-not-moving', `volume ${name} is not moving`)
  if (operation.kind.value.automatic && groupOf(view, volume).volumes.some((member) => needsMove(view, member)))
    throw failedPrecondition(
      'move-needed',
      `volume ${name} moves because its tasks must leave node ${hostname}, and would start to move again; ` +
        'make the node active, or undo the constraint',
    )
  abortOperation(view, operation.id, 'the move was cancelled', nowMs, true)
}
