/** Decides on which node a task finds the data of its slot, and records the volumes that a slot uses. Pure. */
import {
  NodeAvailability,
  NodeState,
  Service,
  TaskState,
  type Node,
  type Task,
  type Volume,
} from '../../../proto/gen/objects.ts'
import type { TaskCause, TaskError } from '../../shared/causes/tasks.ts'
import { explainSecondReplica, SHARED_LABEL } from '../../shared/service-spec/databases.ts'
import { belongsOn, takesTasks } from '../placement/index.ts'
import { effectiveMode } from '../facts/service-state.ts'
import { volumeKeys, type ReadView, type WriteView } from '../store/index.ts'
import { findLoneVolume, findRemoteServer } from './databases.ts'
import { traitsOf } from './drivers.ts'
import { toVolumeReference } from './find.ts'
import { mayLeaveData } from './leaving.ts'
import {
  driverOfMount,
  expandFor,
  findNameOn,
  GLOBAL_SLOT,
  mountsVolume,
  nameOfNode,
  serviceNameOf,
  slotsClaiming,
  trackedMounts,
  withClaim,
  type VolumeUser,
} from './mounts.ts'
import { MOVE_LABEL } from '../../shared/service-spec/labels.ts'
import { destinationOf, isHeld, newVolume } from './operations.ts'
import { findHomeDirectory } from './places.ts'
import { findInheritance } from './renames.ts'
import { chooseSlotDriver, findDueDriver, isSlotMount } from './slot-drivers.ts'
import { chooseDirectoryNode, listDirectories } from './directories.ts'
import {
  adviseOnUntrusted,
  formatUntrusted,
  listUntrustedOn,
  withImpliedAcceptance,
  type UntrustedVolume,
} from './provenance.ts'

export interface Binding {
  /** The only node that the task may run on; '' if it may run on any node. */
  readonly nodeId: string
  /** The reason why the task cannot be assigned to any node yet. */
  readonly waitsFor?: string
  /** The machine-readable cause that goes with `waitsFor`. Default: `volume-unavailable`. */
  readonly cause?: TaskCause
  /** Formats the task's status message when the bound node cannot take the task for `reason`. */
  readonly explain?: (reason: string) => string
}

export const UNBOUND: Binding = { nodeId: '' }

type Placed = VolumeUser & Pick<Task, 'nodeId' | 'sharesDatabase' | 'oneOff'>

/** Returns the node to which the task's data binds it, or the reason why the task must wait. */
export function bindingOf(view: ReadView, task: Placed): Binding {
  const first = findFirstReplica(view, task)
  if (first !== undefined) return { nodeId: '', waitsFor: first.error, cause: first.cause }
  const ofVolumes = bindToData(view, task)
  const binding = ofVolumes === UNBOUND ? bindToDirectory(view, task) : ofVolumes
  const [untrusted] = listUntrustedOn(view, task, binding.nodeId || task.nodeId)
  // Bind the task to no node. Otherwise its slot would claim the untrusted volume, and the volume would then move.
  if (untrusted !== undefined)
    return {
      nodeId: '',
      waitsFor: `${formatUntrusted(untrusted, serviceNameOf(task))}; ${adviseOnUntrusted(untrusted)}`,
    }
  const remote = binding.waitsFor === undefined ? findRemoteServer(view, task) : undefined
  return remote ? { nodeId: binding.nodeId, waitsFor: remote.error, cause: remote.cause } : binding
}

/** Returns the volumes for which a new task of this slot would wait, until an admin accepts their data. */
export function listUntrustedVolumes(view: ReadView, user: VolumeUser): readonly UntrustedVolume[] {
  return listUntrustedOn(view, user, bindToData(view, { ...user, nodeId: '' }).nodeId)
}

/**
 * Returns the error that keeps an additional replica of a single-server database from being scheduled. A slot that
 * already has data is not held back.
 */
function findFirstReplica(view: ReadView, task: Placed): TaskError | undefined {
  const service = task.slot > 1 && task.sharesDatabase === false ? view.get('service', task.serviceId) : undefined
  const volume = service && findLoneVolume(view, service)
  if (volume === undefined || claimedBy(view, task).length > 0) return undefined
  return view.byName('volume', volume).some(({ labels }) => labels[SHARED_LABEL] === 'true')
    ? undefined
    : explainSecondReplica(serviceNameOf(task), volume)
}

/** Binds the task to the node that has its host directory. Another node may have the same path, but not the files. */
function bindToDirectory(view: ReadView, task: Placed): Binding {
  const directory = findHomeDirectory(view, task)
  if (directory === undefined) return UNBOUND
  const explain = (reason: string): string =>
    `directory ${directory.source} is on node ${hostnameOf(view, directory.nodeId)}, which cannot take the task: ${reason}; ` +
    `${adviseOnObstacle(view, directory.nodeId)}; ` +
    `to start once on another node: essaim service update --label-add ${MOVE_LABEL}=empty ${serviceNameOf(task)}`
  return { nodeId: directory.nodeId, explain }
}

function bindToData(view: ReadView, task: Placed): Binding {
  if (trackedMounts(task.spec).length === 0) return UNBOUND
  const service = task.oneOff ? findModel(view, task) : view.get('service', task.serviceId)
  const leavesData = task.oneOff === undefined && mayLeaveData(service, claimedBy(view, task))
  const claimed = leavesData ? [] : claimedBy(view, task)
  const directories =
    service && !leavesData ? listDirectories(view, service).filter((each) => mountsVolume(task, each)) : []
  // Any node can report a replicated volume of any name, so the volumes that the slot has claimed take precedence.
  const shared = [...sharedByCluster(view, task), ...directories].filter(({ name }) =>
    claimed.every((volume) => volume.name !== name),
  )
  const own = [...claimed, ...shared]
  const [first] = own
  if (first !== undefined) return bindTo(view, task, first, own)
  if (leavesData || task.nodeId !== '' || service === undefined) return UNBOUND
  return findUnclaimed(view, task, service) ?? bindToPartners(view, service)
}

/**
 * Returns the service whose data a one-off task uses. If that service does not exist, builds a stand-in from the task.
 */
function findModel(view: ReadView, task: Placed): Service {
  const name = serviceNameOf(task)
  const spec = { annotations: task.serviceAnnotations, task: task.spec }
  return view.byName('service', name)[0] ?? Service.fromPartial({ id: name, spec, joinsVolumes: true })
}

function bindToPartners(view: ReadView, service: Service): Binding {
  const nodeId = chooseDirectoryNode(view, service)
  if (nodeId === undefined) return UNBOUND
  const explain = (reason: string): string =>
    `the services that share its volumes need node ${hostnameOf(view, nodeId)}, which cannot take the task: ${reason}`
  return { nodeId, explain }
}

/**
 * Returns the volumes that the task's slot has claimed and still mounts. All tasks of a global service have the same
 * slot number, so their volumes are told apart by node.
 */
function claimedBy(view: ReadView, task: Placed): readonly Volume[] {
  const serviceName = serviceNameOf(task)
  const isGlobal = task.slot === 0
  return view
    .byName('volume', isGlobal ? volumeKeys.node(task.nodeId) : volumeKeys.service(serviceName))
    .filter((volume) => slotsClaiming(volume, serviceName).includes(task.slot) && mountsVolume(task, volume))
    .filter((volume) => !isGlobal || volume.nodeId === task.nodeId)
}

function sharedByCluster(view: ReadView, task: Placed): readonly Volume[] {
  return trackedMounts(task.spec).flatMap(({ source }) =>
    view
      .byName('volume', expandFor(source, task, { nodeId: '', hostname: '' }))
      .filter(({ driver }) => traitsOf(driver)?.oneForCluster === true),
  )
}

function bindTo(view: ReadView, task: Placed, first: Volume, volumes: readonly Volume[]): Binding {
  const nodeId = task.nodeId === '' ? destinationOf(first) : task.nodeId
  const apart = volumes.find((volume) => destinationOf(volume) !== nodeId)
  const local = task.oneOff || apart ? undefined : volumes.find((volume) => findDueDriver(view, volume))
  if (local !== undefined)
    return { nodeId, waitsFor: `volume ${local.name} is becoming replicated`, cause: { code: 'volume-converting' } }
  const waitsFor =
    volumes.map((volume) => obstacleOf(view, volume)).find((text) => text !== undefined) ??
    (apart &&
      `volume ${apart.name} is on node ${apart.hostname}, and the task needs node ${hostnameOf(view, nodeId)}: ` +
        `essaim volume move ${apart.id} ${hostnameOf(view, nodeId)}`) ??
    findLeftBehind(view, task, nodeId)
  const explain = explainer(view, task, first, nodeId)
  return waitsFor === undefined ? { nodeId, explain } : { nodeId, waitsFor }
}

/**
 * Returns why the only replica of a service must wait: the node lacks one of its volumes, and exactly one other node
 * has that volume. Services with several replicas are not checked, because additional replicas normally get new
 * volumes.
 */
function findLeftBehind(view: ReadView, task: Placed, nodeId: string): string | undefined {
  const service = view.get('service', task.serviceId)
  const node = view.get('node', nodeId)
  const mode = service && effectiveMode(service)
  if (node === undefined || mode?.$case !== 'replicated' || mode.value.replicas > 1) return undefined
  for (const { source } of trackedMounts(task.spec)) {
    const name = findNameOn(view, task, source, node)
    const [only, ...others] = view.byName('volume', name).filter(({ removing }) => !removing)
    if (only === undefined || others.length > 0 || destinationOf(only) === nodeId) continue
    const owner = view.get('node', only.nodeId)
    if (owner === undefined || !belongsOn(task.spec, owner) || node.description?.volumes.includes(name)) continue
    const here = hostnameOf(view, nodeId)
    return (
      `volume ${name} is on node ${only.hostname}, and the task's other data on node ${here}: ` +
      `essaim volume move ${only.id} ${here}; or, for an empty one, on ${here}: essaim volume create ${name}`
    )
  }
  return undefined
}

export const hostnameOf = (view: ReadView, nodeId: string): string =>
  view.get('node', nodeId)?.description?.hostname ?? nodeId

/** Returns why no task can use the volume at present. */
function obstacleOf(view: ReadView, volume: Volume): string | undefined {
  const { id, name, hostname, operation } = volume
  if (destinationOf(volume) !== volume.nodeId) return undefined
  if (isHeld(volume) || (operation && volume.missing)) return `the data of volume ${name} is being replaced`
  if (volume.removing) return `volume ${name} is being removed`
  // Suggest a failover first, because removing the volume also deletes its replicas.
  const failover = volume.replication?.copies.length
    ? `continue with a replica (essaim volume failover ${id} NODE), `
    : ''
  if (volume.setBack)
    return (
      `the disk of node ${hostname} was set back, so volume ${name} has older data; bring the newer disk back, ` +
      `${failover}restore a backup, or continue with the older data: essaim volume update --accept-older-data ${id}`
    )
  const remedy = `${failover}restore a backup, or start with an empty volume: essaim volume rm --force ${id}`
  if (view.get('node', volume.nodeId) === undefined)
    return `volume ${name} is on node ${hostname}, which was removed from the swarm; let that machine join again, ${remedy}`
  return volume.missing
    ? `the data of volume ${name} is missing on node ${hostname}; if its disk is not mounted, mount it and restart essaimd; otherwise ${remedy}`
    : undefined
}

/** Returns how the task can run with its data. This comes before any advice that leaves the data behind. */
function adviseOnObstacle(view: ReadView, nodeId: string): string {
  const availability = view.get('node', nodeId)?.spec?.availability ?? NodeAvailability.ACTIVE
  if (availability === NodeAvailability.ACTIVE) return 'remove that obstacle'
  return `to start with its data, activate that node again: essaim node update --availability active ${hostnameOf(view, nodeId)}`
}

function explainer(view: ReadView, task: VolumeUser, volume: Pick<Volume, 'name' | 'unmovable'>, nodeId: string) {
  const { name, unmovable } = volume
  const hostname = hostnameOf(view, nodeId)
  const advice =
    view.get('node', nodeId)?.status?.state === NodeState.DOWN
      ? `start that node, or restore a backup: essaim backup restore ${name}; ` +
        `to give the data up and start with an empty volume: essaim volume rm --force ${toVolumeReference(view, { name, nodeId, hostname })}`
      : `${unmovable === '' ? '' : `the volume cannot move: ${unmovable}; `}${adviseOnObstacle(view, nodeId)}; ` +
        `to start once with an empty volume on another node: essaim service update --label-add ${MOVE_LABEL}=empty ${serviceNameOf(task)}`
  return (reason: string): string =>
    `volume ${name} is on node ${hostname}, which cannot take the task: ${reason}; ${advice}`
}

/** A volume that a task would find on a node. */
interface Holding {
  readonly node: Node
  readonly name: string
  /** Undefined if the node lists the volume in its description, but has not sent a volume report for it yet. */
  readonly volume: Volume | undefined
  /** How many of the task's volumes the node has. */
  readonly count: number
}

/**
 * Looks for existing data for a slot that has no claims.
 *
 * A slot stays on the node of its earlier tasks. A new slot takes a volume of the right name that no other slot of the
 * service needs. This is how it finds data that a user or another service has created.
 */
function findUnclaimed(view: ReadView, task: Placed, service: Service): Binding | undefined {
  const holdings = [...view.list('node')].flatMap((node) => holdingOn(view, task, node) ?? [])
  if (holdings.length === 0) return undefined
  const earlier = nodesBySlot(view.tasks({ serviceId: service.id, slot: task.slot })).get(task.slot)
  const found = holdings.find(({ node }) => node.id === earlier) ?? pickUnused(view, holdings, task, service)
  if (found === undefined) return task.slot === 1 ? bindToInherited(view, task, service, holdings) : undefined
  if (found.volume) return bindTo(view, task, found.volume, [found.volume])
  return { nodeId: found.node.id, explain: explainer(view, task, { name: found.name, unmovable: '' }, found.node.id) }
}

/**
 * Binds the task of a renamed service to the volume of the old service, on a node that the new constraints exclude. The
 * task cannot run there, but its slot claims the volume, and the claim makes the volume move.
 */
function bindToInherited(view: ReadView, task: Placed, service: Service, holdings: readonly Holding[]) {
  const excluded = holdings.flatMap(({ node, volume }) => (volume && !belongsOn(task.spec, node) ? volume : []))
  const { volume, waitsFor } = findInheritance(view, service, excluded) ?? {}
  return waitsFor === undefined ? volume && bindTo(view, task, volume, [volume]) : { nodeId: '', waitsFor }
}

function holdingOn(view: ReadView, task: Placed, node: Node): Holding | undefined {
  const described = node.description?.volumes ?? []
  const known = view.byName('volume', volumeKeys.node(node.id))
  if (described.length === 0 && known.length === 0) return undefined
  const found = trackedMounts(task.spec).flatMap(({ source }) => {
    const name = findNameOn(view, task, source, node)
    const volume = known.find((each) => each.name === name)
    const isHere = volume === undefined ? described.includes(name) : volume.nodeId === node.id && !volume.removing
    return isHere ? { node, name, volume } : []
  })
  return found[0] && { ...found[0], count: found.length }
}

/** Maps each slot to the node of its newest assigned task, or to '' if none of its tasks was assigned. */
function nodesBySlot(tasks: Iterable<Task>): ReadonlyMap<number, string> {
  const oldestFirst = [...tasks]
    .filter(({ desiredState }) => desiredState !== TaskState.REMOVE)
    .sort((left, right) => (left.meta?.createdAtMs ?? 0) - (right.meta?.createdAtMs ?? 0))
  const slots = new Map<number, string>()
  for (const { slot, nodeId } of oldestFirst) if (nodeId !== '' || !slots.has(slot)) slots.set(slot, nodeId)
  return slots
}

/**
 * Scores a node's volumes for the task; the highest score wins. The criteria are, in order: the data belongs to this
 * service, the node has more of the task's volumes, the data has been in use, and the node accepts tasks.
 */
function rankOf(task: Placed, { node, volume, count }: Holding): number {
  const isOwn = volume !== undefined && slotsClaiming(volume, serviceNameOf(task)).length > 0
  const wasUsed = (volume?.claims.length ?? 0) > 0
  const volumes = count + (isOwn ? trackedMounts(task.spec).length : 0)
  return 4 * volumes + 2 * Number(wasUsed) + Number(takesTasks(node))
}

/**
 * Picks an unused volume for the task. The first new slot gets the best volume, the second slot the next, and so on.
 */
function pickUnused(view: ReadView, holdings: readonly Holding[], task: Placed, service: Service): Holding | undefined {
  const mode = effectiveMode(service)
  const replicas = mode?.$case === 'replicated' ? mode.value.replicas : 0
  const claimsOf = ({ volume }: Holding): readonly number[] =>
    // Ignore claims of the global slot that remain from a time when the service was global.
    volume ? slotsClaiming(volume, serviceNameOf(task)).filter((slot) => slot !== GLOBAL_SLOT || replicas === 0) : []
  // Return early, so that a large service does not scan all its tasks for each new task.
  if (holdings.every((holding) => claimsOf(holding).some((slot) => slot <= replicas))) return undefined
  const slots = nodesBySlot(view.tasks({ serviceId: service.id }))
  const isPerSlot = trackedMounts(task.spec).every(({ source }) => source.includes('.Task.Slot'))
  const usedNodes = new Set(isPerSlot ? [] : slots.values())
  const unused = holdings
    .filter((holding) => !claimsOf(holding).some((slot) => slot <= replicas || slots.has(slot)))
    .filter(({ node }) => !usedNodes.has(node.id) && belongsOn(task.spec, node))
    .sort((left, right) => rankOf(task, right) - rankOf(task, left))
  const claiming = new Set(holdings.flatMap(claimsOf))
  const before = [...slots].filter(([slot, nodeId]) => slot < task.slot && nodeId === '' && !claiming.has(slot))
  return unused[isPerSlot ? 0 : before.length]
}

/**
 * Records that the task's slot uses its volumes on this node, and returns the ids of the volumes.
 *
 * @param newId generates ids for the volumes that the node does not have yet. If omitted, those volumes are skipped.
 */
export function claimVolumes(view: WriteView, task: Placed, node: Node, newId?: () => string): readonly string[] {
  const ids = new Set<string>()
  for (const mount of trackedMounts(task.spec)) {
    const expand = (text: string): string => expandFor(text, task, nameOfNode(node))
    const expandAll = (values: Readonly<Record<string, string>>): Record<string, string> =>
      Object.fromEntries(Object.entries(values).map(([key, value]) => [key, expand(value)]))
    const name = findNameOn(view, task, mount.source, node)
    const known = view.byName('volume', name).find((each) => [each.nodeId, destinationOf(each)].includes(node.id))
    if (known !== undefined) {
      setClaim(view, known, task, true)
      ids.add(known.id)
    } else if (newId !== undefined) {
      // A replicated volume must be the only one of its name.
      const mayReplicate = isSlotMount(task, mount) && view.byName('volume', name).length === 0
      const driver = (mayReplicate ? chooseSlotDriver(view, task, node) : undefined) ?? driverOfMount(mount)
      const labels = expandAll(mount.volume?.labels ?? {})
      const fields = { id: newId(), name, labels, driver: { ...driver, options: expandAll(driver.options) } }
      view.create('volume', withClaim(newVolume(fields, node), task, true))
      ids.add(fields.id)
    }
  }
  // Release the slot's claims on other nodes. It has such claims only if it was allowed to leave its data behind.
  if (newId !== undefined)
    for (const volume of claimedBy(view, task)) if (!ids.has(volume.id)) setClaim(view, volume, task, false)
  return [...ids]
}

export function setClaim(view: WriteView, volume: Volume, task: VolumeUser, isClaimed: boolean): void {
  const changed = withClaim(isClaimed ? withImpliedAcceptance(view, volume, task) : volume, task, isClaimed)
  if (changed !== volume) view.update('volume', changed)
}
