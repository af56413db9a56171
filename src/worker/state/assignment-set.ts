/**
 * Builds the node's assignments from frames. Uses no clock and no disk.
 *
 * A complete set is built separately. It replaces the old one when its last frame arrives.
 */
import type {
  AssignmentChange,
  Assignments,
  HttpCertificate,
  HttpChallenge,
  HttpListeners,
  HttpService,
  KeptAssignments,
  NodeAddresses,
  NodePeer,
  OverlaySubnets,
  ServiceEndpoint,
  TaskEndpoint,
} from '../../../proto/gen/dispatcher.ts'
import type { Config, Network, Secret, Task, Volume } from '../../../proto/gen/objects.ts'

export interface AssignedItems {
  readonly tasks: ReadonlyMap<string, Task>
  readonly secrets: ReadonlyMap<string, Secret>
  readonly configs: ReadonlyMap<string, Config>
  readonly networks: ReadonlyMap<string, Network>
  readonly volumes: ReadonlyMap<string, Volume>
  readonly peers: ReadonlyMap<string, NodePeer>
  readonly nodeAddresses: ReadonlyMap<string, NodeAddresses>
  /** Has at most one entry. */
  readonly overlaySubnets: ReadonlyMap<string, OverlaySubnets>
  /** By `<service id>/<network id>`. */
  readonly services: ReadonlyMap<string, ServiceEndpoint>
  /** By `<task id>/<network id>`. */
  readonly endpoints: ReadonlyMap<string, TaskEndpoint>
  /** By image digest. Never stored on the disk. */
  readonly tickets: ReadonlyMap<string, string>
  /** Has one entry while the HTTP ingress is enabled. This is the only HTTP item that is stored on the disk. */
  readonly httpListeners: ReadonlyMap<string, HttpListeners>
  readonly httpServices: ReadonlyMap<string, HttpService>
  readonly httpCertificates: ReadonlyMap<string, HttpCertificate>
  readonly httpChallenges: ReadonlyMap<string, HttpChallenge>
}

type MutableItems = {
  readonly [Kind in ItemKind]: AssignedItems[Kind] extends ReadonlyMap<string, infer Item> ? Map<string, Item> : never
}

export type ItemKind = keyof AssignedItems

/** An item that was added, changed or removed. */
export interface ItemChange {
  readonly kind: ItemKind
  readonly key: string
  readonly removed: boolean
}

export type FrameVerdict =
  /** The frame is part of a complete set, and more frames follow. */
  | { readonly verdict: 'partial' }
  /** The frame is older than accepted ones, because this manager's copy of the store is behind. It is refused. */
  | { readonly verdict: 'stale' }
  /** A frame is missing, so a new session is needed. */
  | { readonly verdict: 'gap' }
  | {
      readonly verdict: 'taken'
      readonly complete: boolean
      readonly changes: readonly ItemChange[]
      readonly networkChanged: boolean
    }

const NETWORK_KINDS: ReadonlySet<ItemKind> = new Set<ItemKind>([
  'networks',
  'peers',
  'nodeAddresses',
  'overlaySubnets',
  'services',
  'endpoints',
  'httpListeners',
])

const emptyItems = (): MutableItems => ({
  tasks: new Map(),
  secrets: new Map(),
  configs: new Map(),
  networks: new Map(),
  volumes: new Map(),
  peers: new Map(),
  nodeAddresses: new Map(),
  overlaySubnets: new Map(),
  services: new Map(),
  endpoints: new Map(),
  tickets: new Map(),
  httpListeners: new Map(),
  httpServices: new Map(),
  httpCertificates: new Map(),
  httpChallenges: new Map(),
})

export class AssignmentSet {
  #items: MutableItems = emptyItems()
  #building: MutableItems | undefined
  #sequence = 0
  #seenStoreIndex: number

  /** @param kept items from the last run, with the highest store index that was accepted */
  constructor(
    kept: { readonly items?: Partial<AssignedItems>; readonly seenStoreIndex: number } = { seenStoreIndex: 0 },
  ) {
    this.#seenStoreIndex = kept.seenStoreIndex
    for (const [kind, values] of Object.entries(kept.items ?? {})) {
      for (const [key, value] of values) (this.#items[kind as ItemKind] as Map<string, unknown>).set(key, value)
    }
  }

  get items(): AssignedItems {
    return this.#items
  }

  get seenStoreIndex(): number {
    return this.#seenStoreIndex
  }

  /** Starts a new session. Its frames are numbered from 1. */
  sessionStarted(): void {
    this.#sequence = 0
    this.#building = undefined
  }

  take(frame: Assignments): FrameVerdict {
    if (frame.storeIndex < this.#seenStoreIndex) return { verdict: 'stale' }
    if (frame.sequence !== this.#sequence + 1 || (frame.sequence === 1 && !frame.complete)) return { verdict: 'gap' }
    this.#sequence = frame.sequence
    if (!frame.complete) return this.#takeIncrement(frame)
    const building = this.#building ?? emptyItems()
    for (const change of frame.changes) applyChange(building, change, [])
    this.#building = frame.last ? undefined : building
    if (!frame.last) return { verdict: 'partial' }
    this.#seenStoreIndex = frame.storeIndex
    if (frame.kept) carryOver(this.#items, building, frame.kept)
    const changes = difference(this.#items, building, frame.kept !== undefined)
    this.#items = building
    return { verdict: 'taken', complete: true, changes, networkChanged: true }
  }

  #takeIncrement(frame: Assignments): FrameVerdict {
    const changes: ItemChange[] = []
    for (const change of frame.changes) applyChange(this.#items, change, changes)
    this.#seenStoreIndex = frame.storeIndex
    return {
      verdict: 'taken',
      complete: false,
      changes,
      networkChanged: changes.some((change) => NETWORK_KINDS.has(change.kind)),
    }
  }
}

const HTTP_KINDS: readonly ItemKind[] = ['httpListeners', 'httpServices', 'httpCertificates', 'httpChallenges']
/** The kinds whose keys are the ids of objects in the store. */
const KINDS_BY_ID: readonly ItemKind[] = ['tasks', 'volumes', 'peers', 'httpServices']

/**
 * Adds the items of `before` that the manager could not compute to `after`, with all that they need. An item that
 * `after` has is never replaced.
 */
function carryOver(before: AssignedItems, after: MutableItems, kept: KeptAssignments): void {
  const carry = (kind: ItemKind, keys: Iterable<string>): void => {
    for (const key of keys) {
      const item = before[kind].get(key)
      if (item !== undefined && !after[kind].has(key)) (after[kind] as Map<string, unknown>).set(key, item)
    }
  }
  const ids = new Set(kept.ids)
  const tasks = kept.ids.flatMap((id) => (after.tasks.has(id) ? [] : (before.tasks.get(id) ?? [])))
  const neededIds = [...ids, ...tasks.flatMap(listUsedIds)]
  const networkIds = new Set(neededIds.filter((id) => !after.networks.has(id)))

  for (const kind of KINDS_BY_ID) carry(kind, ids)
  for (const kind of ['networks', 'secrets', 'configs'] as const) carry(kind, neededIds)
  if (kept.http) for (const kind of HTTP_KINDS) carry(kind, before[kind].keys())
  if (kept.nodeAddresses) carry('nodeAddresses', before.nodeAddresses.keys())

  const isKept = (id: string, networkId: string): boolean =>
    after.networks.has(networkId) && (ids.has(id) || networkIds.has(networkId))
  for (const [key, { serviceId, networkId }] of before.services)
    if (isKept(serviceId, networkId)) carry('services', [key])
  for (const [key, { taskId, networkId, nodeId }] of before.endpoints) {
    if (!isKept(taskId, networkId)) continue
    carry('endpoints', [key])
    carry('peers', [nodeId])
  }
}

/** Returns the ids of the task's networks, secrets and configs. */
function listUsedIds({ networks, spec }: Task): readonly string[] {
  const { secrets = [], configs = [] } = spec?.runtime?.$case === 'container' ? spec.runtime.value : {}
  return [...networks.map(({ networkId }) => networkId), ...[...secrets, ...configs].map(({ objectId }) => objectId)]
}

/** Returns the changes between two complete sets. All items that the manager has sent count as changed. */
function difference(before: AssignedItems, after: AssignedItems, isCarried: boolean): readonly ItemChange[] {
  const changes: ItemChange[] = []
  for (const kind of Object.keys(after) as ItemKind[]) {
    for (const key of before[kind].keys()) if (!after[kind].has(key)) changes.push({ kind, key, removed: true })
    for (const [key, item] of after[kind])
      if (!isCarried || item !== before[kind].get(key)) changes.push({ kind, key, removed: false })
  }
  return changes
}

function applyChange(items: MutableItems, change: AssignmentChange, out: ItemChange[]): void {
  const item = change.item
  const put = <T>(kind: ItemKind, map: Map<string, T>, key: string, value: T): void => {
    if (change.removed) map.delete(key)
    else map.set(key, value)
    out.push({ kind, key, removed: change.removed })
  }
  switch (item?.$case) {
    case 'task':
      put('tasks', items.tasks, item.value.id, item.value)
      return
    case 'secret':
      put('secrets', items.secrets, item.value.id, item.value)
      return
    case 'config':
      put('configs', items.configs, item.value.id, item.value)
      return
    case 'network':
      if (change.removed) removeNetworkItems(items, item.value.id, out)
      put('networks', items.networks, item.value.id, item.value)
      return
    case 'volume':
      put('volumes', items.volumes, item.value.id, item.value)
      return
    case 'peer':
      put('peers', items.peers, item.value.nodeId, item.value)
      return
    case 'nodeAddresses':
      put('nodeAddresses', items.nodeAddresses, item.value.nodeId, item.value)
      return
    case 'overlaySubnets':
      put('overlaySubnets', items.overlaySubnets, '', item.value)
      return
    case 'service':
      put('services', items.services, `${item.value.serviceId}/${item.value.networkId}`, item.value)
      return
    case 'endpoint':
      put('endpoints', items.endpoints, `${item.value.taskId}/${item.value.networkId}`, item.value)
      return
    case 'image':
      put('tickets', items.tickets, item.value.digest, item.value.ticket)
      return
    case 'httpListeners':
      put('httpListeners', items.httpListeners, '', item.value)
      return
    case 'httpService':
      put('httpServices', items.httpServices, item.value.id, item.value)
      return
    case 'httpCertificate':
      put('httpCertificates', items.httpCertificates, item.value.id, item.value)
      return
    case 'httpChallenge':
      put('httpChallenges', items.httpChallenges, item.value.token, item.value)
      return
    case undefined:
      return
  }
}

/** Removes the services and endpoints of a removed network. */
function removeNetworkItems(items: MutableItems, networkId: string, out: ItemChange[]): void {
  for (const [key, service] of items.services) {
    if (service.networkId === networkId && items.services.delete(key))
      out.push({ kind: 'services', key, removed: true })
  }
  for (const [key, endpoint] of items.endpoints) {
    if (endpoint.networkId === networkId && items.endpoints.delete(key))
      out.push({ kind: 'endpoints', key, removed: true })
  }
}
