/** Decides which volumes move together, whether they can move, and to which node. Pure. */
import { NodeState, TaskState, type Node, type Service, type Task, type Volume } from '../../../proto/gen/objects.ts'
import { hasPlugin } from '../../shared/service-spec/plugin-names.ts'
import { CONDITIONS, findBlockingCondition } from '../../shared/causes/conditions.ts'
import { belongsOn, computeBalance, findFootprint, NO_SAMPLES, refusalOfAll, takesTasks } from '../placement/index.ts'
import { findDatabaseCluster } from '../facts/database-clusters.ts'
import { containerOf } from '../facts/service-state.ts'
import { volumeKeys, type ReadView, type WriteView } from '../store/index.ts'
import { traitsOf } from './drivers.ts'
import { mayLeaveData } from './leaving.ts'
import { findSparingCluster, listPeerNodes } from './members.ts'
import { GLOBAL_SLOT, mountsVolume, movePolicyOf, nameOfNode, servicesUsing, slotsClaiming, toUser } from './mounts.ts'
import { MOVE_LABEL } from '../../shared/service-spec/labels.ts'
import { startOperation } from './operations.ts'
import { mustLeave } from './standing.ts'

/** A node on which a move has failed is not chosen again for this long. */
const RETRY_AFTER_MS = 60_000
/** A group is limited because all volumes of a move must change in one transaction. */
const MAX_GROUP_SIZE = 100
/** The message about an impossible move lists the reasons for at most this many nodes. */
const EXPLAINED_NODES = 5

/** Volumes of one node that must move together, because slots use several of them. */
export interface VolumeGroup {
  readonly owner: Node | undefined
  readonly volumes: readonly Volume[]
  readonly services: readonly Service[]
  /** One task for each slot that is meant to run, with the service's current spec. */
  readonly tasks: readonly Task[]
}

/** Returns the volumes that must move together with `first`, and the services and tasks that use them. */
export function groupOf(view: ReadView, first: Volume): VolumeGroup {
  const volumes = new Map([[first.id, first]])
  const neighbours = view
    .byName('volume', volumeKeys.node(first.nodeId))
    .filter(({ nodeId }) => nodeId === first.nodeId)
  for (const volume of volumes.values()) {
    const slots = slotsOf(view, volume)
    for (const other of neighbours)
      if (!volumes.has(other.id) && shareClaim(volume, other) && !slots.isDisjointFrom(slotsOf(view, other)))
        volumes.set(other.id, other)
  }
  const members = [...volumes.values()]
  const services = [...new Set(members.flatMap((volume) => servicesUsing(view, volume)))]
  const tasks = services.flatMap((service) => desiredTasks(view, service, members))
  return { owner: view.get('node', first.nodeId), volumes: members, services, tasks }
}

/** Returns true if one slot claims both volumes. This is far cheaper than `slotsOf`, and rules out most neighbours. */
function shareClaim(volume: Volume, other: Volume): boolean {
  return volume.claims.some(({ serviceName, slots }) =>
    slotsClaiming(other, serviceName).some((slot) => slots.includes(slot)),
  )
}

/**
 * Returns the slots that need the volume, as `service.slot`. The slots of a removed service are included, because the
 * service may be deployed again.
 */
function slotsOf(view: ReadView, volume: Volume): ReadonlySet<string> {
  return new Set(
    volume.claims.flatMap(({ serviceName, slots }) => {
      const [service] = view.byName('service', serviceName)
      const needing = slots.filter((slot) => service === undefined || mountsVolume(toUser(service, slot), volume))
      return needing.map((slot) => `${serviceName}.${slot}`)
    }),
  )
}

function desiredTasks(view: ReadView, service: Service, volumes: readonly Volume[]): readonly Task[] {
  const slots = new Set(volumes.flatMap((volume) => slotsClaiming(volume, service.spec?.annotations?.name ?? '')))
  return [...slots].flatMap((slot) => {
    const tasks = [...view.tasks({ serviceId: service.id, slot })].filter(isAlive)
    const task = tasks.find(({ specVersion }) => specVersion === service.specVersion) ?? tasks[0]
    return task === undefined ? [] : { ...task, spec: service.spec?.task, nodeId: '', volumeNodeId: '' }
  })
}

/** Returns true if the task is meant to run and has not ended. */
export function isAlive({ desiredState, status }: Task): boolean {
  return desiredState <= TaskState.COMPLETE && (status?.state ?? TaskState.NEW) <= TaskState.RUNNING
}

const isGlobalUser = (volume: Volume, service: Service): boolean =>
  slotsClaiming(volume, service.spec?.annotations?.name ?? '').includes(GLOBAL_SLOT)

/** Returns true if a service needs the volume on another node, because of a drain or a constraint. */
export function needsMove(view: ReadView, volume: Volume): boolean {
  const owner = view.get('node', volume.nodeId)
  if (owner === undefined) return false
  return servicesUsing(view, volume).some(
    (service) => !isGlobalUser(volume, service) && !mayLeaveData(service, [volume]) && mustLeave(service, owner),
  )
}

/** Returns why the group cannot leave its node for any target, or undefined if it can leave. */
export function explainImmovable(view: ReadView, group: VolumeGroup, automatic: boolean): string | undefined {
  const { owner, volumes, services } = group
  const hostname = volumes[0]?.hostname ?? ''
  if (owner === undefined) return `node ${hostname} was removed from the swarm`
  if (owner.status?.state === NodeState.DOWN) return `node ${hostname} is down`
  if (volumes.length > MAX_GROUP_SIZE) return `more than ${MAX_GROUP_SIZE} volumes would have to move together`
  const pinned = automatic ? services.find((service) => movePolicyOf(service) === 'never') : undefined
  if (pinned) return `service ${pinned.spec?.annotations?.name ?? ''} has the label ${MOVE_LABEL}=never`
  return volumes.map((volume) => whyVolumeIsFixed(view, volume, automatic)).find((text) => text !== undefined)
}

function whyVolumeIsFixed(view: ReadView, volume: Volume, automatic: boolean): string | undefined {
  const { name } = volume
  if (automatic && volume.labels[MOVE_LABEL] === 'never') return `volume ${name} has the label ${MOVE_LABEL}=never`
  if (volume.missing) return `the data of volume ${name} is missing`
  if (volume.hasContainers) return `a container that belongs to no service uses volume ${name}`
  const global = servicesUsing(view, volume).find((service) => isGlobalUser(volume, service))
  return global && `the global service ${global.spec?.annotations?.name ?? ''} uses volume ${name}`
}

/** Returns why the group cannot move to this node, or undefined if it can. */
export function explainUnsuitableNode(
  view: ReadView,
  { volumes, services, tasks }: VolumeGroup,
  node: Node,
): string | undefined {
  if (!takesTasks(node)) return 'it is not available for new tasks'
  if (node.description?.diskNearlyFull === true) return 'its disk is nearly full'
  const condition = findBlockingCondition(node)
  if (condition !== undefined) return `it ${CONDITIONS[condition.kind].text}`
  const there = view.byName('volume', volumeKeys.node(node.id))
  for (const volume of volumes) {
    const driver = volume.driver?.name ?? 'local'
    if (driver !== 'local' && !hasPlugin(node.description?.engine?.plugins, 'Volume', driver))
      return `it does not have the volume driver ${driver}`
    if (there.some(({ id, name }) => name === volume.name && id !== volume.id))
      return `it has another volume named ${volume.name}`
    const renamed = servicesUsing(view, volume).some((service) =>
      slotsClaiming(volume, service.spec?.annotations?.name ?? '').every(
        (slot) => !mountsVolume(toUser(service, slot), { ...nameOfNode(node), name: volume.name }),
      ),
    )
    if (renamed) return `the name of volume ${volume.name} depends on its node`
  }
  const excluded = services.find((service) => !belongsOn(service.spec?.task, node))
  if (excluded) return `it does not meet the constraints of service ${excluded.spec?.annotations?.name ?? ''}`
  return refusalOfAll(view, tasks, node)
    ?.explain(1)
    .replace(/ on 1 node$/, '')
}

export type MovePlan =
  | { readonly kind: 'move'; readonly target: Node }
  | { readonly kind: 'impossible'; readonly reason: string }
  /** A volume is busy or a node is reconnecting, so the decision is postponed. The tasks keep running meanwhile. */
  | { readonly kind: 'undecided' }

/**
 * Chooses the target node of an automatic move. The criteria are, in order: enough memory for the tasks, the fewest
 * members of the same database cluster, a current replica of the data, and the lowest load.
 *
 * A member joins another one only if its cluster needs it. The two would stay together after the drain, and their node
 * could then take the majority with it.
 */
export function planMove(view: ReadView, group: VolumeGroup, nowMs: number): MovePlan {
  const fixed = explainImmovable(view, group, true)
  if (fixed !== undefined) return { kind: 'impossible', reason: fixed }
  const others = [...view.list('node')].filter(({ id }) => id !== group.owner?.id)
  if (!group.volumes.every(isSettled)) return { kind: 'undecided' }
  const verdicts = others.map((node) => ({
    node,
    reason: explainUnsuitableNode(view, group, node) ?? recentFailure(group, node, nowMs),
  }))
  const preferred = new Set(group.volumes.flatMap((volume) => traitsOf(volume.driver)?.preferredNodes?.(volume) ?? []))
  const peerNodes = listPeerNodes(view, group)
  const targets = verdicts
    .filter(({ reason }) => reason === undefined)
    .map(({ node }) => ({
      node,
      missing: findMissingMemory(view, group, node),
      peers: peerNodes.filter((nodeId) => nodeId === node.id).length,
      lacksReplica: Number(!preferred.has(node.id)),
      load: loadOf(view, node),
    }))
    .sort((a, b) => a.missing - b.missing || a.peers - b.peers || a.lacksReplica - b.lacksReplica || a.load - b.load)
  const sparingCluster = findSparingCluster(view, group)
  const best = targets.find(({ peers }) => peers === 0 || sparingCluster === undefined)
  if (best) return { kind: 'move', target: best.node }
  if (others.some(isReconnecting)) return { kind: 'undecided' }
  if (sparingCluster !== undefined && targets.length > 0)
    return {
      kind: 'impossible',
      reason: `each node that could take it has another member of its ${sparingCluster} cluster`,
    }
  const reasons = verdicts.map(({ node, reason = '' }) => `${nameOfNode(node).hostname}: ${reason}`).sort()
  const listed = reasons.slice(0, EXPLAINED_NODES).join('; ')
  return { kind: 'impossible', reason: listed === '' ? 'there is no other node' : `no node can take it (${listed})` }
}

/** Returns true if the volume stays on its drained node, and its database cluster works without its tasks. */
export function isSpared(view: ReadView, volume: Volume): boolean {
  if (volume.unmovable === '') return false
  const group = groupOf(view, volume)
  // Another service that uses the volume is down meanwhile.
  const areMembers = group.services.every((service) => findDatabaseCluster(view, service) !== undefined)
  return areMembers && findSparingCluster(view, group) !== undefined
}

/** Returns false while the volume is being created, changed or removed. */
export function isSettled({ dataId, operation, removing, former }: Volume): boolean {
  return dataId !== '' && operation === undefined && !removing && former.every(({ released }) => released)
}

const isReconnecting = ({ status }: Node): boolean =>
  status?.state !== NodeState.READY && status?.state !== NodeState.DOWN

/**
 * Returns a reason to skip the node if a move to it has failed recently. The text omits the error, because users with
 * the viewer role can read it.
 */
function recentFailure({ volumes }: VolumeGroup, node: Node, nowMs: number): string | undefined {
  const failed = volumes.find(({ failures }) =>
    failures.some(({ nodeId, atMs, cancelled }) => nodeId === node.id && !cancelled && nowMs - atMs < RETRY_AFTER_MS),
  )
  return failed && `the last attempt has failed, see "essaim history ${failed.name}"`
}

/**
 * Returns by how many bytes the estimated memory use of the group's tasks exceeds the node's headroom. Returns 0 if the
 * tasks fit or have no estimates.
 */
function findMissingMemory(view: ReadView, { tasks }: VolumeGroup, node: Node): number {
  const needed = tasks.reduce((sum, task) => sum + findFootprint(view, task).currentMemory, 0)
  return needed === 0 ? 0 : Math.max(0, needed - computeBalance(view, node, NO_SAMPLES).headroom)
}

/**
 * Counts the node's live tasks and incoming volumes. Incoming volumes count so that the volumes of a drained node do
 * not all move to the same target.
 */
function loadOf(view: ReadView, node: Node): number {
  const incoming = view
    .byName('volume', volumeKeys.node(node.id))
    .filter(({ operation }) => operation?.nodeId === node.id)
  return [...view.tasks({ nodeId: node.id })].filter(isAlive).length + incoming.length
}

/**
 * Starts moving the group's volumes to another node.
 *
 * @throws conflict `volume-busy`
 */
export function startMove(
  view: WriteView,
  { volumes, services }: VolumeGroup,
  move: { readonly id: string; readonly nodeId: string; readonly automatic: boolean; readonly nowMs: number },
): void {
  const privileged = services.some((service) => {
    const { privileged: all = false, capabilityAdd = [] } = containerOf(service.spec) ?? {}
    return all || capabilityAdd.some((name) => /^(CAP_)?(SYS_ADMIN|ALL)$/i.test(name))
  })
  const { id, nodeId, automatic, nowMs: startedAtMs } = move
  startOperation(view, volumes, { id, nodeId, startedAtMs, kind: { $case: 'move', value: { automatic, privileged } } })
}
