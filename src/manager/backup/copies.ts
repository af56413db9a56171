/** Fills the volumes of a stack with copies of another stack's: `essaim stack deploy --data-from`. Pure. */
import {
  MountType,
  Service,
  type Mount,
  type Node,
  type ServiceSpec,
  type Volume,
  type ReleaseStep,
} from '../../../proto/gen/objects.ts'
import { alreadyExists, failedPrecondition } from '../../shared/base/errors.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import type { ReadView, WriteView } from '../store/index.ts'
import { identify } from '../volumes/databases.ts'
import {
  driverOfMount,
  expandFor,
  findNeedingService,
  GLOBAL_SLOT,
  isVolumeOf,
  nameOfNode,
  slotsClaiming,
  toUser,
  trackedMounts,
  withOwner,
  writableMounts,
  servicesUsing,
} from '../volumes/mounts.ts'
import { abortOperation, newVolume, startOperation, keptSuffix } from '../volumes/operations.ts'
import { groupOf, isSettled } from '../volumes/moves.ts'
import { findSupplier } from '../volumes/provenance.ts'
import { groupVolumes, NO_DATA, usersOf } from './coverage.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import { MAX_PAUSE_MS, obstacleOf } from './overview.ts'

export interface StackCopy {
  readonly from: string
  readonly to: string
  /** The services of the new stack. */
  readonly specs: readonly ServiceSpec[]
}

export interface VolumeCopyPlan extends Pick<Volume, 'name' | 'driver' | 'labels' | 'claims'> {
  readonly source: Volume
  /** The mounts of the new stack that get the copy. */
  readonly mounts: readonly Mount[]
  /** The existing volume whose data the copy replaces. */
  readonly replaced?: Volume | undefined
}

/** Each takes up to two of a transaction's 200 changes. */
const MAX_COPIES = 80

/**
 * Returns a copy `staging_NAME` for each volume `shop_NAME` that the new stack would mount.
 *
 * @throws failed-precondition `data-from`; already-exists `volume-exists`
 */
export function planCopies(view: ReadView, request: StackCopy): readonly VolumeCopyPlan[] {
  const { from, to, specs } = request
  const refuse = (why: string): Error => failedPrecondition('data-from', `cannot copy the data of ${from}: ${why}`)
  const owned = [...view.list('volume')].filter(({ labels, removing }) => ownerOf(labels) === from && !removing)
  for (const { name } of owned)
    if (specs.some(({ task }) => trackedMounts(task).some(({ source, readOnly }) => source === name && !readOnly)))
      throw refuse(`${to} would write to the volume ${name} itself; remove its fixed name from the file`)
  // A volume that a service has left behind must not compete with the one that it uses.
  const isCurrent = (volume: Volume): boolean =>
    usersOf(view, volume).length > 0 || owned.every((other) => other === volume || other.name !== volume.name)
  const plans = owned.filter(isCurrent).flatMap((source) => planCopy(request, source) ?? [])
  if (plans.length === 0) throw refuse(`it has no volume that ${to} would mount too`)
  if (plans.length > MAX_COPIES) throw refuse(`it has more than ${MAX_COPIES} volumes`)
  for (const { source } of plans) {
    const obstacle = source.dataId === '' ? `volume ${source.name} has no data yet` : obstacleOf(view, source)
    if (obstacle !== '') throw refuse(obstacle)
  }
  const complete = plans.map((plan) => ({ ...plan, replaced: findReplaced(view, plan, plans) }))
  for (const plan of complete) {
    const obstacle = findRefreshObstacle(view, to, plan, complete)
    if (obstacle === undefined) continue
    throw alreadyExists('volume-exists', `the volume ${plan.name} exists, and is not overwritten: ${obstacle}`)
  }
  return complete
}

/** Among several volumes of one name, each gets the data of its own node. */
function findReplaced(
  view: ReadView,
  { name, source }: VolumeCopyPlan,
  all: readonly VolumeCopyPlan[],
): Volume | undefined {
  const existing = view.byName('volume', name)
  const isSingle = existing.length === 1 && all.filter((plan) => plan.name === name).length === 1
  return existing.find(({ nodeId }) => isSingle || nodeId === source.nodeId)
}

function findRefreshObstacle(
  view: ReadView,
  stack: string,
  { name, source, replaced }: VolumeCopyPlan,
  all: readonly VolumeCopyPlan[],
): string | undefined {
  const planOf = ({ id }: Volume) => all.find((plan) => plan.replaced?.id === id)
  const stale = view.byName('volume', name).find((volume) => planOf(volume) === undefined)
  if (stale !== undefined)
    return `the one on ${stale.hostname} would get no copy; first run "essaim volume rm ${stale.id}"`
  if (replaced === undefined) return undefined
  const owners = [replaced.labels, ...servicesUsing(view, replaced).map(({ spec }) => spec?.annotations?.labels)]
  if (replaced.hasContainers || owners.some((labels) => ownerOf(labels) !== stack))
    return `it does not belong to ${stack} alone`
  if (!isSettled(replaced)) return 'it is being created, moved, replaced or removed'
  const obstacle = obstacleOf(view, replaced)
  if (obstacle !== '') return obstacle
  // A copy is made on the node of its source, and a task needs all its volumes on one node.
  const apart = groupOf(view, replaced).volumes.find((each) => (planOf(each)?.source ?? each).nodeId !== source.nodeId)
  if (apart === undefined) return undefined
  const moved = planOf(apart)?.source ?? apart
  return `its tasks also need ${apart.name}; first run "essaim volume move ${moved.name} ${source.hostname}"`
}

/** Returns the writable volumes of the new stack that get no copy. */
export function listUncopied({ specs }: StackCopy, plans: readonly VolumeCopyPlan[]): readonly string[] {
  const copied = new Set(plans.flatMap(({ mounts }) => mounts.map(({ source }) => source)))
  const volumes = specs.flatMap(({ task }) => writableMounts(task)).filter(({ type }) => type === MountType.VOLUME)
  return [...new Set(volumes.map(({ source }) => source)).difference(copied)]
}

/**
 * Returns the places to which both stacks would write, such as "the host directory /srv/uploads". No copy protects
 * them.
 */
export function findSharedWrites(view: ReadView, { from, specs }: StackCopy): readonly string[] {
  const listWrites = (spec: ServiceSpec | undefined) => {
    const task = { ...toUser({ ...Service.create(), spec }, 1), nodeId: '' }
    return writableMounts(spec?.task)
      .filter(({ source }) => !NO_DATA.test(source))
      .map((mount) => ({ mount, place: identify(task, { mount, below: '' }) }))
  }
  const originals = [...view.list('service')].filter(({ spec }) => ownerOf(spec?.annotations?.labels) === from)
  const places = new Set(originals.flatMap(({ spec }) => listWrites(spec)).map(({ place }) => place))
  const shared = specs.flatMap(listWrites).flatMap(({ mount, place }) => (places.has(place) ? mount : []))
  return [
    ...new Set(
      shared.map(({ type, source }) => `the ${type === MountType.BIND ? 'host directory' : 'volume'} ${source}`),
    ),
  ]
}

/** The claims keep the new tasks from starting on empty volumes, on whichever node their constraints allow. */
function planCopy({ from, to, specs }: StackCopy, source: Volume): VolumeCopyPlan | undefined {
  if (!source.name.startsWith(`${from}_`)) return undefined
  const name = to + source.name.slice(from.length)
  const uses = specs.flatMap((spec) => {
    const service = { ...Service.create(), spec }
    return findSlots(spec, slotsClaiming(source, from + nameOf(service).slice(to.length)), source).flatMap((slot) => {
      const user = toUser(service, slot)
      const expand = (text: string): string => expandFor(text, user, source)
      const mount = trackedMounts(spec.task).find((each) => isVolumeOf(each.source, user, { ...source, name }))
      return mount ? { serviceName: nameOf(service), slot, mount, expand } : []
    })
  })
  if (uses[0] === undefined) return undefined
  const { mount, expand } = uses[0]
  const expandAll = (values: Readonly<Record<string, string>> = {}) =>
    Object.fromEntries(Object.entries(values).map(([key, value]) => [key, expand(value)]))
  const claims = [...Map.groupBy(uses, ({ serviceName }) => serviceName)].map(([serviceName, own]) => ({
    serviceName,
    slots: own.map(({ slot }) => slot),
  }))
  const driver = driverOfMount(mount)
  const labels = expandAll(mount.volume?.labels)
  const mounts = uses.map((use) => use.mount)
  return { source, mounts, name, claims, labels, driver: { ...driver, options: expandAll(driver.options) } }
}

/**
 * A slot gets the data of the same slot in the other stack. A service that only the new stack has gets the data of slot
 * 1.
 */
function findSlots({ mode }: ServiceSpec, claimed: readonly number[], { claims }: Volume): readonly number[] {
  const kind = mode?.mode
  if (kind?.$case === 'global' || kind?.$case === 'globalJob') return [GLOBAL_SLOT]
  const isFirst = claims.length === 0 || claims.some(({ slots }) => slots.includes(1))
  const slots = claimed.length === 0 && isFirst ? [1] : claimed
  const replicas = kind?.$case === 'replicated' ? Math.max(1, kind.value.replicas) : Infinity
  return slots.filter((slot) => slot !== GLOBAL_SLOT && slot <= replicas)
}

/** The volumes that were created for copies, and the earlier data of those that existed. */
export type StartedCopies = Pick<ReleaseStep, 'volumeIds' | 'replacedData'>

/** Starts the copies on the nodes of their sources. The volumes of one task are copied at one point in time. */
export function startCopies(
  view: WriteView,
  plans: readonly VolumeCopyPlan[],
  { newId, nowMs }: { newId(): string; readonly nowMs: number },
): StartedCopies {
  const volumeIds: string[] = []
  const replacedData: Record<string, string> = {}
  const suffix = keptSuffix(view, plans, 'before-restore', nowMs)
  for (const group of groupVolumes(plans.map(({ source }) => source))) {
    const limits = group.flatMap((source) => usersOf(view, source)).flatMap(({ policy }) => policy.maxPauseMs ?? [])
    const shared = { volumes: group.length, maxPauseMs: limits.length > 0 ? Math.min(...limits) : MAX_PAUSE_MS }
    const operation = { id: newId(), startedAtMs: nowMs }
    for (const plan of plans.filter(({ source }) => group.includes(source))) {
      const { name, dataId, generation, nodeId } = plan.source
      const kind = { $case: 'copy', value: { name, dataId, generation, ...shared } } as const
      const target = withSourceStack(view, plan.replaced ?? createTarget(view, plan, newId()), plan.source)
      const oldData = plan.replaced ? { keepAs: () => plan.name + suffix } : { fenced: true }
      startOperation(view, [target], { ...operation, ...oldData, nodeId, kind })
      if (plan.replaced) replacedData[target.id] = target.dataId
      else volumeIds.push(target.id)
    }
  }
  return { volumeIds, replacedData }
}

function createTarget(view: WriteView, plan: VolumeCopyPlan, id: string): Volume {
  const { nodeId, hostname, namedFor } = plan.source
  const node = view.get('node', nodeId) as Node
  // `missing` keeps the node from creating it empty.
  const created = { ...newVolume({ id, ...plan }, node), claims: plan.claims, missing: true }
  view.create('volume', withOwner({ ...created, hostname, namedFor }, nameOfNode(node)))
  return view.get('volume', id) as Volume
}

function withSourceStack(view: ReadView, target: Volume, source: Volume): Volume {
  const copiedFrom = ownerOf(source.labels)
  // A node can give a volume the labels of any stack.
  const suppliedBy = findSupplier(view, source, copiedFrom)
  return { ...target, copiedFrom, ...(suppliedBy && { suppliedBy, acceptedBy: [] }) }
}

const listTargets = ({ volumeIds, replacedData }: StartedCopies): readonly string[] => [
  ...volumeIds,
  ...Object.keys(replacedData),
]

/** Returns the names of the volumes that are not complete yet, and the first error, or ''. */
export function followCopies(view: ReadView, copies: StartedCopies) {
  const volumes = listTargets(copies).flatMap((id) => view.get('volume', id) ?? [])
  const unfilled = volumes.filter(({ id, dataId }) => dataId === (copies.replacedData[id] ?? ''))
  const open = unfilled.map(({ name }) => name)
  if (volumes.length < listTargets(copies).length) return { open, error: 'a copied volume was removed' }
  const failed = unfilled.find(({ operation }) => operation?.kind?.$case !== 'copy')
  if (failed === undefined) return { open, error: '' }
  return {
    open,
    error: `cannot fill the volume ${failed.name}: ${failed.failures.at(-1)?.reason ?? 'it was cancelled'}`,
  }
}

/** Ends the copies of a release that has failed, and removes the new volumes that no service uses. */
export function dropCopies(view: WriteView, copies: StartedCopies, nowMs: number): void {
  for (const id of listTargets(copies)) {
    const { operation } = view.get('volume', id) ?? {}
    if (operation?.kind?.$case === 'copy') abortOperation(view, operation.id, 'the release has ended', nowMs, true)
  }
  for (const id of copies.volumeIds) {
    const volume = view.get('volume', id)
    if (volume === undefined || volume.operation || volume.hasContainers || findNeedingService(view, volume)) continue
    if (volume.dataId === '') view.remove('volume', id)
    else view.update('volume', { ...volume, removing: true })
  }
}
