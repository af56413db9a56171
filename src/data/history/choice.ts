/**
 * Finds the history of the volume that a user refers to, and chooses the entry to restore. An ambiguous request fails
 * instead of being guessed. Pure.
 */
import type { Volume } from '../../../proto/gen/objects.ts'
import { failedPrecondition, invalidArgument, notFound, unavailable } from '../../shared/base/errors.ts'
import { listAssignedNodes } from '../../shared/access/index.ts'
import type { HistoryItem } from './entries.ts'

type NodeName = Pick<Volume, 'nodeId' | 'hostname'>

export interface Catalog {
  /** The volumes that exist. */
  readonly volumes: readonly Volume[]
  /** The restore points and backups, newest first. */
  readonly items: readonly HistoryItem[]
  /** The nodes that did not respond. Their restore points are missing from `items`. */
  readonly silent: readonly NodeName[]
}

export interface HistorySelector {
  /** The id of the entry to restore; '' to choose by time. */
  readonly id: string
  /** Selects the newest entry at or before this time; 0 for no limit. */
  readonly atMs: number
}

/** A shorter reference is matched only against names, not against ids. */
const SHORTEST_ID_PREFIX = 8
const GLOBAL_SLOT = 0

export const isNamed = (reference: string, { name, hostname }: Pick<Volume, 'name' | 'hostname'>): boolean =>
  reference === name || reference === `${name}@${hostname}`

/**
 * Returns true if the reference matches the volume.
 *
 * @param reference NAME, NAME@NODE, or an id prefix
 */
export function matchesReference(
  reference: string,
  { id, name, hostname }: Pick<Volume, 'id' | 'name' | 'hostname'>,
): boolean {
  if (isNamed(reference, { name, hostname })) return true
  return reference.length >= SHORTEST_ID_PREFIX && id.startsWith(reference)
}

/** Returns true if two volumes with the same name hold the data of different replicas of a service. */
function areReplicas(left: Volume, right: Volume): boolean {
  if (left.id === right.id) return false
  return left.claims.some(({ serviceName, slots }) => {
    const others = right.claims.find((claim) => claim.serviceName === serviceName)?.slots
    if (others === undefined) return false
    return slots.includes(GLOBAL_SLOT) ? left.hostname !== right.hostname : !slots.some((slot) => others.includes(slot))
  })
}

/**
 * Returns the part of the catalog that matches a reference. A volume's history includes removed volumes that had the
 * same name.
 */
export function narrow(catalog: Catalog, reference: string): Catalog {
  const volumes = catalog.volumes.filter((volume) => matchesReference(reference, volume))
  const existing = new Set(catalog.volumes.map(({ id }) => id))
  // Match id prefixes only as a last resort. A node could list a point of any other volume under an id that starts with
  // the reference.
  const isResolved = volumes.length > 0 || catalog.items.some(({ volume }) => isNamed(reference, volume))
  const matches = isResolved ? isNamed : matchesReference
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
 * Chooses the history entry to restore for one volume, by id or by time.
 *
 * @throws not-found `no-restore-point`; invalid-argument `volume-ambiguous`; failed-precondition `point-ambiguous`;
 *   unavailable `history-incomplete`
 */
export function chooseItem(catalog: Catalog, reference: string, { id, atMs }: HistorySelector): HistoryItem {
  const history = narrow(catalog, reference)
  const item = id === '' ? chooseByTime(history, reference, atMs) : findById(history, reference, id)
  if (history.volumes.length === 0 && !isNamed(reference, item.volume)) refuseUnnamedTarget(catalog, item)
  return item
}

/**
 * Rejects a restore by volume id that would replace a volume that the point's node has never owned. The name of a
 * removed volume comes only from that node, which could otherwise choose the volume to overwrite.
 */
function refuseUnnamedTarget({ volumes }: Catalog, item: HistoryItem): void {
  const { point, entry } = item
  const targets = volumes.filter((volume) => volume.name === item.volume.name)
  if (point === undefined || targets.every((volume) => hasOwned(point.nodeId, volume))) return
  const { name } = item.volume
  throw needsChoice(`node ${entry.Node} says that this is data of volume ${name}, which is on another node`, name, item)
}

function chooseByTime(history: Catalog, reference: string, atMs: number): HistoryItem {
  const [volume] = history.volumes
  // Never choose replaced data by time. It may be the result of a mistake, or older than its timestamp.
  const items = history.items.filter(({ entry }) => entry.Kind !== 'replaced')
  if (history.volumes.length > 1) throw ambiguous(reference, history.volumes)
  const own = items.filter((item) => volume === undefined || !areReplicas(volume, item.volume))
  if (volume === undefined) refuseReplicas(reference, own)
  const [removed, removedEarlier] = atMs === 0 ? own.filter(({ entry }) => entry.Kind === 'removed') : []
  const newest = own.find(({ entry }) => atMs === 0 || Date.parse(entry.Time) <= atMs)
  for (const candidate of [removed, newest]) refuseUnassignedNode(history, reference, candidate)
  // Let the user choose. The volume that was removed last may be an empty volume that a deployment created after the
  // first removal.
  if (removed !== undefined && removedEarlier !== undefined)
    throw needsChoice(`volume ${reference} was removed more than once; ${seeHistory(reference)}`, reference, removed)
  if (volume === undefined && removed !== undefined) return removed
  const silent = history.silent.find(({ nodeId }) => volume === undefined || nodeId === volume.nodeId)
  if (silent !== undefined) throw incomplete(reference, silent)
  if (newest === undefined) throw nothingToRestore(reference, own.at(-1))
  if (removed !== undefined && removed !== newest)
    throw needsChoice(`volume ${reference} was removed, and has had other data since`, reference, removed)
  // Any node can list a restore point, and restoring it would move the volume's tasks and their secrets to that node.
  if (volume !== undefined && newest.point !== undefined && !hasOwned(newest.point.nodeId, volume))
    throw needsChoice(
      `volume ${reference} would move from ${volume.hostname} to ${newest.entry.Node}`,
      reference,
      newest,
    )
  return newest
}

/**
 * Chooses a history entry for each volume. Volumes of the same task get the newest time for which all of them have an
 * entry.
 *
 * @param ids entry ids: none, one per volume, or a single id for all volumes
 * @throws the errors of `chooseItem`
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
  // The loop terminates, because each change selects an older entry.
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

/**
 * Returns the id of the volume's entry that was captured together with the entry `id`. Restore points that were taken
 * together share an id. Backups do not, so they are matched by time.
 */
function findSibling(catalog: Catalog, reference: string, id: string): string {
  const time = catalog.items.find(({ entry, backup }) => backup && entry.ID === id)?.entry.Time
  return narrow(catalog, reference).items.find(({ entry, backup }) => backup && entry.Time === time)?.entry.ID ?? id
}

/**
 * Rejects an entry from a node to which the managers never assigned the volume, if a backup exists. Any node can forge
 * a restore point or a removed volume, whereas the managers have recorded the backup.
 */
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
  const fix = `start that node, or use a backup: essaim backup restore ${reference}`
  return unavailable(
    'history-incomplete',
    `node ${hostname} may have restore points of ${reference}, but does not respond; ${fix}`,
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
