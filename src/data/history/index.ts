/**
 * Merges the restore points of all nodes and the backups into the history of a volume, and restores data from it.
 *
 * Every request queries the nodes, so the history lists only restore points that still exist. The leader authorises
 * each restore again.
 */
import { StartRestoreRequest } from '../../../proto/gen/backup.ts'
import type { StoredUser, Volume } from '../../../proto/gen/objects.ts'
import { mayDeploy } from '../../shared/access/index.ts'
import type { HistoryRestoreRequest, RestoredEntry, VolumeHistory } from '../../shared/api-types/volume-history.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { invalidArgument, notFound } from '../../shared/base/errors.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import type { ControlClient } from '../../shared/peer/control-client.ts'
import type { Peers } from '../../shared/peer/index.ts'
import { restoreVolumes } from '../backup/restores.ts'
import { chooseTogether, matchesReference, narrow, type Catalog } from './choice.ts'
import { decodePoint, toBackupItems, type HistoryItem } from './entries.ts'

export interface HistoryComponents {
  readonly clock: Clock
  readonly control: ControlClient
  readonly peers: Pick<Peers, 'askAll' | 'call'>
}

export interface HistoryCall {
  /** The user whose permissions limit the request. Undefined for an admin. */
  readonly deployer: StoredUser | undefined
  /** The name that the history shows. */
  readonly user?: string | undefined
  readonly signal: AbortSignal
}

const LIST_TIMEOUT_MS = 8_000

/**
 * Returns the restore points and backups of a volume. If `reference` is '', returns the removed volumes instead.
 *
 * @throws not-found `volume-not-found`
 */
export async function readHistory(
  components: HistoryComponents,
  reference: string,
  call: HistoryCall,
): Promise<VolumeHistory> {
  const catalog = await readCatalog(components, reference === '' ? [] : [reference], call)
  const removed = { ...catalog, items: catalog.items.filter(({ entry }) => entry.Kind === 'removed') }
  const { volumes, items, silent } = reference === '' ? removed : narrow(catalog, reference)
  if (reference !== '' && volumes.length + items.length + silent.length === 0)
    throw notFound('volume-not-found', `no volume, restore point or backup has the name ${reference}`)
  const entries = items.map(({ entry }) => entry)
  const SilentNodes = silent.map(({ hostname }) => hostname)
  return silent.length === 0 ? { Entries: entries, SilentNodes } : { PartialEntries: entries, SilentNodes }
}

/**
 * Restores volumes from restore points or backups, and resolves when the restore is complete.
 *
 * @throws invalid-argument `bad-restore`; the errors of `chooseItem` and `restoreVolumes`
 */
export async function restoreFromHistory(
  components: HistoryComponents,
  request: HistoryRestoreRequest & { readonly atMs: number },
  call: HistoryCall,
): Promise<readonly RestoredEntry[]> {
  const { As: asName = '', Node: node = '', Stack: stack = '', DryRun: dryRun = false } = request
  const items = await chooseItems(components, request, call)
  const keep = request.Keep ?? []
  const start = { ...toRestoreRequest(items, call), asName, node, stack, dryRun, keep, checksCompanions: true }
  const restored = await restoreVolumes(components, start, call.signal)
  const orderOfReply = [...items.filter(({ point }) => point), ...items.filter(({ backup }) => backup)]
  return items.flatMap((item) => {
    const volume = restored[orderOfReply.indexOf(item)]
    return volume ? { ...volume, Source: item.entry } : []
  })
}

function toRestoreRequest(items: readonly HistoryItem[], { deployer, user }: HistoryCall): StartRestoreRequest {
  const backups = items.flatMap(({ backup }) => backup ?? [])
  return StartRestoreRequest.fromPartial({
    points: items.flatMap(({ point }) => point ?? []),
    repositories: backups.map(({ repository }) => repository),
    snapshotIds: Object.fromEntries(backups.map(({ repository, snapshotId }) => [repository, snapshotId])),
    deployerId: deployer?.id,
    user,
    atMs: Math.max(0, ...items.map(({ entry }) => Date.parse(entry.Time))),
  })
}

/**
 * Chooses the history entries for `essaim stack run --at`, from the volumes of the service's first slot. The leader
 * checks later that no required volume is missing.
 *
 * @throws the errors of `chooseItem`
 */
export async function chooseServiceData(
  components: HistoryComponents,
  {
    stack,
    service,
    ...selector
  }: { readonly stack: string; readonly service: string; readonly atMs: number; readonly ids: readonly string[] },
  call: HistoryCall,
): Promise<StartRestoreRequest> {
  const { volumes } = await readCatalog(components, [], { ...call, onlyBackups: true })
  const names = service.startsWith(`${stack}_`) ? [`${stack}_${service}`, service] : [`${stack}_${service}`]
  const claimed = volumes
    .filter(({ needed }) => needed)
    .flatMap(({ id, nodeId, claims }) =>
      claims
        .filter(({ serviceName }) => names.includes(serviceName))
        .map(({ slots }) => ({ id, nodeId, slot: Math.min(...slots) })),
    )
  const [first] = claimed.toSorted((a, b) => a.slot - b.slot)
  const ids = claimed.filter(({ slot, nodeId }) => slot === first?.slot && nodeId === first.nodeId).map(({ id }) => id)
  const catalog = await readCatalog(components, ids, call)
  // A volume that the service only reads may have no history.
  const withHistory = ids.filter((id) => {
    const { items, silent } = narrow(catalog, id)
    return items.length + silent.length > 0
  })
  const references = volumes
    .filter(({ id }) => withHistory.includes(id))
    .map(({ name, hostname }) => `${name}@${hostname}`)
  return toRestoreRequest(chooseTogether(catalog, references, selector), call)
}

async function chooseItems(
  components: HistoryComponents,
  { Volumes = [], Points = [], OnlyBackups = false, atMs }: HistoryRestoreRequest & { readonly atMs: number },
  call: HistoryCall,
): Promise<readonly HistoryItem[]> {
  if (Volumes.length === 0) throw invalidArgument('bad-restore', 'name at least one volume')
  if (Points.length > 0 && atMs !== 0) throw invalidArgument('bad-restore', 'use either --point or --at')
  if (Points.length > 1 && Points.length !== Volumes.length)
    throw invalidArgument('bad-restore', 'name one point for each volume, or one for all')
  const catalog = await readCatalog(components, Volumes, { ...call, onlyBackups: OnlyBackups })
  const items = chooseTogether(catalog, Volumes, { ids: Points, atMs })
  if (new Set(items.map(({ volume }) => volume.id)).size < items.length)
    throw invalidArgument('bad-restore', 'a volume is named twice')
  return items
}

/** Replaced data is a volume, and is measured like one. The size in its point is from some time before the restore. */
function withKeptSize(item: HistoryItem, volumes: readonly Volume[]): HistoryItem {
  const { entry, point } = item
  if (entry.Kind !== 'replaced') return item
  const kept = volumes.find(({ name, nodeId }) => name === entry.KeptAs && nodeId === point?.nodeId)
  return { ...item, entry: { ...entry, Size: kept?.sizeBytes ?? -1 } }
}

/**
 * Reads the volumes, restore points and backups that the user may see. The result includes at least all entries for
 * `references`, and all removed volumes.
 */
export async function readCatalog(
  { control, peers }: HistoryComponents,
  references: readonly string[],
  { deployer, signal, onlyBackups = false }: HistoryCall & { readonly onlyBackups?: boolean },
): Promise<Catalog> {
  const [listed, overview] = await Promise.all([
    control.listVolumes({ filters: {} }, signal),
    control.getBackups({}, signal),
  ])
  const volumes = listed.volumes.flatMap(({ volume }) => volume ?? [])
  const backups = overview.items.flatMap(({ repository }) => (repository ? toBackupItems(repository) : []))
  const names = references.map(
    (reference) => volumes.find((volume) => matchesReference(reference, volume))?.name ?? reference.replace(/@.*/s, ''),
  )
  const responses = onlyBackups
    ? []
    : await peers.askAll('points.list', { names }, { signal, timeoutMs: LIST_TIMEOUT_MS })
  const points = responses
    .flatMap((response) => (response.reply ?? []).flatMap((text) => decodePoint(text, response) ?? []))
    .map((item) => withKeptSize(item, volumes))
  const isVisible = ({ labels }: Volume): boolean => deployer === undefined || mayDeploy(deployer, ownerOf(labels))
  return {
    volumes: volumes.filter(isVisible),
    items: [...points, ...backups]
      .filter(({ volume }) => isVisible(volume))
      .sort((a, b) => Date.parse(b.entry.Time) - Date.parse(a.entry.Time)),
    silent: responses.filter(({ error }) => error !== undefined),
  }
}
