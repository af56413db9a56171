/** Fills the volumes of a new stack with copies of another stack's: `essaim stack deploy --data-from`. Pure. */
import { MountType, Service, type Mount, type Node, type ServiceSpec, type Volume } from '../../../proto/gen/objects.ts'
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
} from '../volumes/mounts.ts'
import { abortOperation, newVolume, startOperation } from '../volumes/operations.ts'
import { groupVolumes, nameOf, NO_DATA, usersOf } from './coverage.ts'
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
  for (const { name, source } of plans) {
    const obstacle = source.secretHash === '' ? `volume ${source.name} has no data yet` : obstacleOf(view, source)
    if (obstacle !== '') throw refuse(obstacle)
    if (view.byName('volume', name).length === 0) continue
    const advice = `deploy without --data-from, or first remove the stack and run "essaim volume rm ${name}"`
    throw alreadyExists('volume-exists', `the volume ${name} exists, and is not overwritten; ${advice}`)
  }
  return plans
}

/** Returns the writable volumes of the new stack that get no copy. */
export function listUncopied({ specs }: StackCopy, plans: readonly VolumeCopyPlan[]): readonly string[] {
  const copied = new Set(plans.flatMap(({ mounts }) => mounts.map(({ source }) => source)))
  const volumes = specs.flatMap(({ task }) => writableMounts(task)).filter(({ type }) => type === MountType.VOLUME)
  return [...new Set(volumes.map(({ source }) => source)).difference(copied)]
}

/** Returns the places to which both stacks would write, such as "the host folder /srv/uploads". No copy protects them. */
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
    ...new Set(shared.map(({ type, source }) => `the ${type === MountType.BIND ? 'host folder' : 'volume'} ${source}`)),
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

/** A slot gets the data of the same slot in the other stack. A service that only the new stack has gets that of slot 1. */
function findSlots({ mode }: ServiceSpec, claimed: readonly number[], { claims }: Volume): readonly number[] {
  const kind = mode?.mode
  if (kind?.$case === 'global' || kind?.$case === 'globalJob') return [GLOBAL_SLOT]
  const isFirst = claims.length === 0 || claims.some(({ slots }) => slots.includes(1))
  const slots = claimed.length === 0 && isFirst ? [1] : claimed
  const replicas = kind?.$case === 'replicated' ? Math.max(1, kind.value.replicas) : Infinity
  return slots.filter((slot) => slot !== GLOBAL_SLOT && slot <= replicas)
}

/** Creates the volumes on the nodes of their sources. Those of one task are copied at one point in time. Returns their ids. */
export function startCopies(
  view: WriteView,
  plans: readonly VolumeCopyPlan[],
  { newId, nowMs }: { newId(): string; readonly nowMs: number },
): readonly string[] {
  return groupVolumes(plans.map(({ source }) => source)).flatMap((group) => {
    const limits = group.flatMap((source) => usersOf(view, source)).flatMap(({ policy }) => policy.maxPauseMs ?? [])
    const shared = { volumes: group.length, maxPauseMs: limits.length > 0 ? Math.min(...limits) : MAX_PAUSE_MS }
    const operation = { id: newId(), fenced: true, startedAtMs: nowMs }
    return plans
      .filter(({ source }) => group.includes(source))
      .map((plan) => {
        const { name, secretHash, generation, nodeId, hostname, namedFor } = plan.source
        const id = newId()
        const node = view.get('node', nodeId) as Node
        // `missing` keeps the node from creating it empty.
        const created = { ...newVolume({ id, ...plan }, node), claims: plan.claims, missing: true }
        view.create('volume', withOwner({ ...created, hostname, namedFor }, nameOfNode(node)))
        const kind = { $case: 'copy', value: { name, dataId: secretHash, generation, ...shared } } as const
        startOperation(view, [view.get('volume', id) as Volume], { ...operation, nodeId, kind })
        return id
      })
  })
}

/** Returns the names of the volumes that are not complete yet, and the first error, or ''. */
export function followCopies(view: ReadView, ids: readonly string[]) {
  const volumes = ids.map((id) => view.get('volume', id))
  const errors = volumes.flatMap((volume) => {
    if (volume === undefined) return 'a copied volume was removed'
    if (volume.operation !== undefined || volume.secretHash !== '') return []
    return `cannot fill the volume ${volume.name}: ${volume.failures.at(-1)?.reason ?? 'it was cancelled'}`
  })
  return { open: volumes.flatMap((volume) => (volume?.secretHash === '' ? volume.name : [])), error: errors[0] ?? '' }
}

/** Removes the copies of a release that has failed, so that it can be repeated. Those that a service uses stay. */
export function dropCopies(view: WriteView, ids: readonly string[], nowMs: number): void {
  for (const id of ids) {
    const { operation } = view.get('volume', id) ?? {}
    if (operation?.kind?.$case === 'copy') abortOperation(view, operation.id, 'the release has ended', nowMs, true)
    const volume = view.get('volume', id)
    if (volume === undefined || volume.operation || volume.hasContainers || findNeedingService(view, volume)) continue
    if (volume.secretHash === '') view.remove('volume', id)
    else view.update('volume', { ...volume, removing: true })
  }
}
