/** Finds the history of the volume that a user means, and the entry to restore. In doubt, it refuses. Pure. */
import type { Volume } from '../../../proto/gen/objects.ts'
import { failedPrecondition, invalidArgument, notFound, unavailable } from '../../shared/base/errors.ts'
import { listAssignedNodes } from '../../shared/access/index.ts'
import type { HistoryItem } from './entries.ts'

type NodeName = Pick<Volume, 'nodeId' | 'hostname'>

export interface Catalog {
  /** The volumes that exist. */
  readonly volumes: readonly Volume[]
  /** The newest first. */
  readonly items: readonly HistoryItem[]
  /** The nodes whose points are missing in `items`. */
  readonly silent: readonly NodeName[]
}

export interface Wish {
  /** The id of an entry, or ''. */
  readonly id: string
  /** The newest entry up to this time is wanted; 0 for no limit. */
  readonly atMs: number
}

/** Shorter texts are taken as names only. */
const SHORTEST_ID_PREFIX = 8
const GLOBAL_SLOT = 0

export const isNamed = (reference: string, { name, hostname }: Pick<Volume, 'name' | 'hostname'>): boolean =>
  reference === name || reference === `${name}@${hostname}`

/** @param reference NAME, NAME@NODE, or the beginning of an id */
export function isMeant(reference: string, { id, name, hostname }: Pick<Volume, 'id' | 'name' | 'hostname'>): boolean {
  if (isNamed(reference, { name, hostname })) return true
  return reference.length >= SHORTEST_ID_PREFIX && id.startsWith(reference)
}

/** Returns true if two volumes of one name hold the data of different tasks of a service. */
function areReplicas(left: Volume, right: Volume): boolean {
  if (left.id === right.id) return false
  return left.claims.some(({ serviceName, slots }) => {
    const others = right.claims.find((claim) => claim.serviceName === serviceName)?.slots
    if (others === undefined) return false
    return slots.includes(GLOBAL_SLOT) ? left.hostname !== right.hostname : !slots.some((slot) => others.includes(slot))
  })
}

/** Returns the part of the catalog that concerns a reference. A volume's history includes its removed predecessors. */
export function narrow(catalog: Catalog, reference: string): Catalog {
  const volumes = catalog.volumes.filter((volume) => isMeant(reference, volume))
  const existing = new Set(catalog.volumes.map(({ id }) => id))
  // A node can give the point of any other volume an id that starts like the reference.
  const isResolved = volumes.length > 0 || catalog.items.some(({ volume }) => isNamed(reference, volume))
  const matches = isResolved ? isNamed : isMeant
  const belongs = ({ volume: earlier }: HistoryItem): boolean => {
    const namesakes = volumes.filter(({ name }) => name === earlier.name)
    if (existing.has(earlier.id)) return namesakes.some(({ id }) => id === earlier.id)
    return matches(reference, earlier) || namesakes.some((volume) => !areReplicas(volume, earlier))
  }
  const silent = catalog.silent.filter(
    ({ nodeId }) => volumes.length === 0 || volumes.some((each) => hasOwned(nodeId, each)),
  )
  return { volumes, items: catalog.items.filter(belongs), silent }
}

export const hasOwned = (nodeId: string, volume: Volume): boolean =>
  volume.nodeId === nodeId || volume.origin?.nodeIds.includes(nodeId) === true

/**
 * @throws not-found `no-restore-point`; invalid-argument `volume-ambiguous`; failed-precondition `point-ambiguous`;
 * unavailable `history-incomplete`
 */
export function chooseItem(catalog: Catalog, reference: string, { id, atMs }: Wish): HistoryItem {
  const history = narrow(catalog, reference)
  const item = id === '' ? chooseByTime(history, reference, atMs) : findById(history, reference, id)
  if (history.volumes.length === 0 && !isNamed(reference, item.volume)) refuseUnnamedTarget(catalog, item)
  return item
}

/** Only its node says which name belongs to the id of a removed volume, and so which volume the restore would replace. */
function refuseUnnamedTarget({ volumes }: Catalog, item: HistoryItem): void {
  const { point, entry } = item
  const targets = volumes.filter((volume) => volume.name === item.volume.name)
  if (point === undefined || targets.every((volume) => hasOwned(point.nodeId, volume))) return
  const { name } = item.volume
  throw needsChoice(`node ${entry.Node} says that this is data of volume ${name}, which is on another node`, name, item)
}

function chooseByTime(history: Catalog, reference: string, atMs: number): HistoryItem {
  const [volume] = history.volumes
  // Replaced data may be the result of a mistake, or older than its time says.
  const items = history.items.filter(({ entry }) => entry.Kind !== 'replaced')
  if (history.volumes.length > 1) throw ambiguous(reference, history.volumes)
  const own = items.filter((item) => volume === undefined || !areReplicas(volume, item.volume))
  if (volume === undefined) refuseReplicas(reference, own)
  const [removed, removedEarlier] = atMs === 0 ? own.filter(({ entry }) => entry.Kind === 'removed') : []
  const newest = own.find(({ entry }) => atMs === 0 || Date.parse(entry.Time) <= atMs)
  for (const candidate of [removed, newest]) refuseUnassignedNode(history, reference, candidate)
  // The later one may be the empty volume that a deployment has created after the mistake.
  if (removed !== undefined && removedEarlier !== undefined)
    throw needsChoice(`volume ${reference} was removed more than once; ${seeHistory(reference)}`, reference, removed)
  if (volume === undefined && removed !== undefined) return removed
  const silent = history.silent.find(({ nodeId }) => volume === undefined || nodeId === volume.nodeId)
  if (silent !== undefined) throw incomplete(reference, silent)
  if (newest === undefined) throw nothingToRestore(reference, own.at(-1))
  if (removed !== undefined && removed !== newest)
    throw needsChoice(`volume ${reference} was removed, and has had other data since`, reference, removed)
  // Any node can list a point. A restore would bring the volume's tasks and their secrets there.
  if (volume !== undefined && newest.point !== undefined && !hasOwned(newest.point.nodeId, volume))
    throw needsChoice(
      `volume ${reference} would move from ${volume.hostname} to ${newest.entry.Node}`,
      reference,
      newest,
    )
  return newest
}

/**
 * Chooses an entry for each volume. The volumes of a task get the newest moment that all of them have.
 *
 * @param ids none, one for each volume, or one for all
 * @throws as `chooseItem`
 */
export function chooseTogether(
  catalog: Catalog,
  references: readonly string[],
  { ids, atMs }: { readonly ids: readonly string[]; readonly atMs: number },
): readonly HistoryItem[] {
  if (ids.length > 0) {
    const chosen =
      ids.length < references.length ? references.map((each) => findSibling(catalog, each, ids[0] ?? '')) : ids
    return references.map((reference, at) => chooseItem(catalog, reference, { id: chosen[at] ?? '', atMs }))
  }
  const choices = references.map((reference) => ({ reference, item: chooseItem(catalog, reference, { id: '', atMs }) }))
  // Each change takes an older entry, so this ends.
  for (let hasChanged = true; hasChanged;) {
    hasChanged = false
    for (const choice of choices) {
      const older = choices.find(({ item }) => sharesTask(item, choice.item) && timeOf(item) < timeOf(choice.item))
      if (older === undefined) continue
      choice.item = chooseItem(catalog, choice.reference, { id: '', atMs: timeOf(older.item) || -1 })
      hasChanged = true
    }
  }
  return choices.map(({ item }) => item)
}

const timeOf = ({ entry }: HistoryItem): number => Date.parse(entry.Time)

function sharesTask(left: HistoryItem, right: HistoryItem): boolean {
  if ([left, right].some(({ entry }) => entry.Kind === 'removed') || areReplicas(left.volume, right.volume))
    return false
  return left.volume.claims.some(({ serviceName }) =>
    right.volume.claims.some((claim) => claim.serviceName === serviceName),
  )
}

/** Returns the id of the volume's entry that was made with the entry `id`. Unlike points, such backups differ in their ids. */
function findSibling(catalog: Catalog, reference: string, id: string): string {
  const time = catalog.items.find(({ entry, backup }) => backup && entry.ID === id)?.entry.Time
  return narrow(catalog, reference).items.find(({ entry, backup }) => backup && entry.Time === time)?.entry.ID ?? id
}

/** Any node can invent a point or a removed volume. That must not win over a backup, which the managers have recorded. */
function refuseUnassignedNode({ volumes, items }: Catalog, reference: string, item: HistoryItem | undefined): void {
  if (item?.point === undefined || items.every(({ backup }) => backup === undefined)) return
  const assigned = [...volumes.flatMap(listAssignedNodes), ...items.flatMap((each) => each.assignedNodeIds ?? [])]
  if (assigned.includes(item.point.nodeId)) return
  const { Node, ID } = item.entry
  throw failedPrecondition(
    'point-ambiguous',
    `node ${Node} offers data of volume ${reference}, but the managers have no record that the volume was there; ` +
      `run "essaim backup restore ${reference}", or, as an admin who trusts that node, "essaim volume restore --point ${ID} ${reference}"`,
  )
}

function findById({ items, silent }: Catalog, reference: string, id: string): HistoryItem {
  const [item, ...others] = items.filter(({ entry }) => entry.ID === id)
  if (item === undefined && silent[0] !== undefined) throw incomplete(reference, silent[0])
  if (item === undefined)
    throw notFound(
      'no-restore-point',
      `volume ${reference} has no restore point or backup ${id}; ${seeHistory(reference)}`,
    )
  if (others.length > 0)
    throw ambiguous(
      reference,
      [item, ...others].map(({ volume }) => volume),
    )
  return item
}

function refuseReplicas(reference: string, items: readonly HistoryItem[]): void {
  const volumes = [...new Map(items.toReversed().map(({ volume }) => [volume.id, volume])).values()]
  if (volumes.some((left) => volumes.some((right) => areReplicas(left, right)))) throw ambiguous(reference, volumes)
}

const seeHistory = (reference: string): string => `"essaim volume history ${reference}" lists what can be restored`

export function ambiguous(reference: string, volumes: readonly Volume[]): Error {
  const choices = volumes.map(({ name, hostname, id }) => `${name}@${hostname} (${id})`).sort()
  return invalidArgument('volume-ambiguous', `volume ${reference} is ambiguous; use one of: ${choices.join(', ')}`)
}

function incomplete(reference: string, { hostname }: NodeName): Error {
  const cure = `start that node, or use a backup: essaim backup restore ${reference}`
  return unavailable(
    'history-incomplete',
    `node ${hostname} may have restore points of ${reference}, but does not answer; ${cure}`,
  )
}

function nothingToRestore(reference: string, oldest: HistoryItem | undefined): Error {
  const problem = oldest
    ? `has no data that old; the oldest is from ${oldest.entry.Time.slice(0, 19)}Z (--point ${oldest.entry.ID})`
    : `has nothing to restore; ${seeHistory(reference)}`
  return notFound('no-restore-point', `volume ${reference} ${problem}`)
}

function needsChoice(doubt: string, reference: string, { entry }: HistoryItem): Error {
  const command = `essaim volume restore --point ${entry.ID} ${reference}`
  return failedPrecondition('point-ambiguous', `${doubt}; for its data as of ${entry.Time}, run "${command}"`)
}
