/**
 * Stores the state that the agent needs after a restart: tasks with their last status, networks, configs, the highest
 * store index seen, and the managers. Never stores secrets or registry credentials.
 *
 * A write is synced unless a power failure would make it obsolete. Writes that arrive during another write share the
 * next one. A failed write, as on a full disk, is repeated with the next write or by `retry`.
 */
import {
  HttpListeners,
  ManagerList,
  NodeAddresses,
  NodePeer,
  OverlaySubnets,
  ServiceEndpoint,
  TaskEndpoint,
} from '../../../proto/gen/dispatcher.ts'
import { Config, Network, Task, TaskState, TaskStatus, Volume } from '../../../proto/gen/objects.ts'
import { bestEffort } from '../../shared/base/best-effort.ts'
import { requireKnownFormat } from '../../shared/base/format-version.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import type { AssignedItems, ItemChange, ItemKind } from './assignment-set.ts'
import { LevelDatabase, type AgentDatabase, type Operation } from './level-database.ts'

/** A database without a version has format 1. See docs/design/records.md#format-versions. */
const FORMAT = 1

export interface KeptState {
  readonly items: Pick<AssignedItems, KeptKind>
  readonly statuses: ReadonlyMap<string, TaskStatus>
  /** Tasks whose registry credentials were not stored. */
  readonly withoutAuth: ReadonlySet<string>
  readonly seenStoreIndex: number
  readonly managers: ManagerList
  readonly network: { readonly dataPathPort: number; readonly clusterId: string }
  /** Id of the node to which this state belongs. '' if nothing was stored. */
  readonly nodeId: string
  /** The errors of the items and statuses that could not be decoded. These are missing until a manager sends them. */
  readonly errors: readonly unknown[]
}

interface Codec {
  encode(value: unknown): Uint8Array
  decode(bytes: Uint8Array): unknown
}

function codec<T>(message: { encode(value: T): { finish(): Uint8Array }; decode(bytes: Uint8Array): T }): Codec {
  return { encode: (value) => message.encode(value as T).finish(), decode: (bytes) => message.decode(bytes) }
}

/** Secrets, tickets, routes and certificates are never stored. */
type KeptKind = Exclude<ItemKind, 'secrets' | 'tickets' | 'httpServices' | 'httpCertificates' | 'httpChallenges'>

const isKept = (kind: ItemKind): kind is KeptKind => kind in CODECS

const CODECS: Readonly<Record<KeptKind, Codec>> = {
  tasks: codec(Task),
  configs: codec(Config),
  networks: codec(Network),
  volumes: codec(Volume),
  peers: codec(NodePeer),
  nodeAddresses: codec(NodeAddresses),
  overlaySubnets: codec(OverlaySubnets),
  services: codec(ServiceEndpoint),
  endpoints: codec(TaskEndpoint),
  httpListeners: codec(HttpListeners),
}

/**
 * These change whenever a task starts or ends on any node of a network. After a reboot, they are out of date anyway.
 */
const UNSYNCED_KINDS: readonly ItemKind[] = ['endpoints', 'services']

const text = (value: string): Uint8Array => new TextEncoder().encode(value)

/** Returns the task without registry credentials, for storing it. */
function withoutRegistryAuth(task: Task): Task {
  if (task.spec?.runtime?.$case !== 'container' || task.spec.runtime.value.registryAuth === '') return task
  const container = { ...task.spec.runtime.value, registryAuth: '' }
  return { ...task, spec: { ...task.spec, runtime: { $case: 'container', value: container } } }
}

const hasRegistryAuth = (task: Task): boolean =>
  task.spec?.runtime?.$case === 'container' && task.spec.runtime.value.registryAuth !== ''

export class AgentStore {
  readonly #db: AgentDatabase
  /** The newest operation for each key, so its size is limited by what the agent holds in memory. */
  #queued = new Map<string, Operation>()
  #mustReopen = false
  #mustSync = false
  #writing: Promise<void> | undefined
  #next: Promise<void> | undefined

  /** @param database a database, or a directory for one, which is created if missing */
  constructor(database: AgentDatabase | string) {
    this.#db = typeof database === 'string' ? new LevelDatabase(database) : database
  }

  /**
   * Opens the database and returns the state of this node. Deletes the state of another node. A database that is
   * corrupt, or unreadable because the disk is full, is replaced with an empty one: the managers send everything again.
   * @param onCorruption called with the error before a corrupt database is deleted
   * @throws failed-precondition `format-too-new`
   */
  async open(nodeId: string, onCorruption: (error: unknown) => void = () => undefined): Promise<KeptState> {
    try {
      await this.#db.open()
      const kept = await this.#load()
      if (kept.nodeId === nodeId) return kept
    } catch (error) {
      if (!this.#db.isCorruption(error)) throw error
      onCorruption(error)
    }
    await this.#db.remove()
    this.#mustReopen = true
    // If the disk is full, this is written later.
    const facts = [
      ['fact:format', text(String(FORMAT))],
      ['fact:nodeId', text(nodeId)],
    ] as const
    await bestEffort("store the node's id", () =>
      this.#write(facts.map(([key, value]) => ({ type: 'put', key, value }))),
    )
    return keptState(facts)
  }

  /** Deletes everything, because the node has left the cluster. */
  async remove(): Promise<void> {
    await this.#settled()
    this.#queued.clear()
    await this.#db.remove()
    this.#mustReopen = false
  }

  /** Closes the database. Data that still cannot be written is lost, and the managers send it again. */
  async close(): Promise<void> {
    await this.#settled()
    await bestEffort("store the agent's last changes", () => this.retry())
    await this.#db.close()
  }

  /** Repeats failed writes. */
  retry(): Promise<void> {
    return this.#queued.size === 0 ? Promise.resolve() : this.#write([])
  }

  async #settled(): Promise<void> {
    await Promise.allSettled([this.#next, this.#writing])
  }

  #load(): Promise<KeptState> {
    return keptState(this.#db.iterator())
  }

  /**
   * Writes the changes of one assignment frame together. Resolves when they are stored.
   *
   * @param onError gets each change that cannot be encoded, and is therefore left out
   */
  writeChanges(
    items: AssignedItems,
    changes: readonly ItemChange[],
    seenStoreIndex: number,
    onError?: (change: ItemChange, error: unknown) => void,
  ): Promise<void> {
    const operations: Operation[] = [{ type: 'put', key: 'fact:seen', value: text(String(seenStoreIndex)) }]
    for (const change of changes) {
      try {
        operations.push(...this.#toOperations(items, change))
      } catch (error) {
        if (onError === undefined) throw error
        onError(change, error)
      }
    }
    return this.#write(
      operations,
      changes.some(({ kind }) => isKept(kind) && !UNSYNCED_KINDS.includes(kind)),
    )
  }

  #toOperations(items: AssignedItems, { kind, key, removed }: ItemChange): readonly Operation[] {
    if (!isKept(kind)) return []
    const others = kind === 'tasks' ? this.#taskOperations(key, removed ? undefined : items.tasks.get(key)) : []
    const value = kind === 'tasks' ? optionalTask(items.tasks.get(key)) : items[kind].get(key)
    if (removed || value === undefined) return [...others, { type: 'del', key: `${kind}:${key}` }]
    return [...others, { type: 'put', key: `${kind}:${key}`, value: CODECS[kind].encode(value) }]
  }

  #taskOperations(taskId: string, task: Task | undefined): readonly Operation[] {
    if (task === undefined) {
      return [
        { type: 'del', key: `status:${taskId}` },
        { type: 'del', key: `auth:${taskId}` },
      ]
    }
    return [
      hasRegistryAuth(task)
        ? { type: 'put', key: `auth:${taskId}`, value: text('withheld') }
        : { type: 'del', key: `auth:${taskId}` },
    ]
  }

  writeStatuses(statuses: ReadonlyMap<string, TaskStatus>): Promise<void> {
    return this.#write(
      [...statuses].map(([taskId, status]) => ({
        type: 'put',
        key: `status:${taskId}`,
        value: TaskStatus.encode(status).finish(),
      })),
      // A task that has not begun to start can repeat its steps.
      statuses.values().some(({ state, localOrder }) => state >= TaskState.STARTING || localOrder !== undefined),
    )
  }

  writeFacts(facts: {
    readonly managers?: ManagerList
    readonly dataPathPort?: number
    readonly clusterId?: string
  }): Promise<void> {
    const operations: Operation[] = []
    if (facts.managers !== undefined) {
      operations.push({ type: 'put', key: 'fact:managers', value: ManagerList.encode(facts.managers).finish() })
    }
    if (facts.dataPathPort !== undefined) {
      operations.push({ type: 'put', key: 'fact:dataPathPort', value: text(String(facts.dataPathPort)) })
    }
    if (facts.clusterId !== undefined)
      operations.push({ type: 'put', key: 'fact:clusterId', value: text(facts.clusterId) })
    return this.#write(operations)
  }

  #write(operations: readonly Operation[], sync = true): Promise<void> {
    this.#mustSync ||= sync
    for (const operation of operations) this.#queued.set(operation.key, operation)
    this.#next ??= whenSettled(this.#writing ?? Promise.resolve()).then(() => {
      this.#next = undefined
      this.#writing = this.#flush()
      return this.#writing
    })
    return this.#next
  }

  async #flush(): Promise<void> {
    const batch = this.#queued
    const sync = this.#mustSync
    this.#queued = new Map()
    this.#mustSync = false
    try {
      await this.#reopenAfterFailure()
      await this.#db.batch([...batch.values()], { sync })
    } catch (error) {
      this.#mustReopen = this.#mustSync = true
      this.#queued = new Map([...batch, ...this.#queued])
      throw error
    }
  }

  /**
   * Reopens the database after a failed write. LevelDB accepts writes after an incomplete one, but cannot read them
   * later.
   */
  async #reopenAfterFailure(): Promise<void> {
    if (!this.#mustReopen) return
    await this.#db.close()
    await this.#db.open()
    this.#mustReopen = false
  }
}

const optionalTask = (task: Task | undefined): Task | undefined => task && withoutRegistryAuth(task)

async function keptState(
  entries: AsyncIterable<readonly [string, Uint8Array]> | Iterable<readonly [string, Uint8Array]>,
): Promise<KeptState> {
  const items = {
    tasks: new Map<string, Task>(),
    configs: new Map<string, Config>(),
    networks: new Map<string, Network>(),
    volumes: new Map<string, Volume>(),
    peers: new Map<string, NodePeer>(),
    nodeAddresses: new Map<string, NodeAddresses>(),
    overlaySubnets: new Map<string, OverlaySubnets>(),
    services: new Map<string, ServiceEndpoint>(),
    endpoints: new Map<string, TaskEndpoint>(),
    httpListeners: new Map<string, HttpListeners>(),
  }
  const statuses = new Map<string, TaskStatus>()
  const withoutAuth = new Set<string>()
  const facts = new Map<string, Uint8Array>()
  const errors: unknown[] = []
  const decode = (key: string, value: Uint8Array): void => {
    const at = key.indexOf(':')
    const kind = key.slice(0, at)
    const id = key.slice(at + 1)
    if (kind in CODECS) {
      const map = items[kind as keyof typeof items] as Map<string, unknown>
      map.set(id, CODECS[kind as keyof typeof CODECS].decode(value))
    } else if (kind === 'status') statuses.set(id, TaskStatus.decode(value))
    else if (kind === 'auth') withoutAuth.add(id)
    else facts.set(id, value)
  }
  for await (const [key, value] of entries) {
    try {
      decode(key, value)
    } catch (error) {
      errors.push(error)
    }
  }
  const number = (name: string): number => Number(Buffer.from(facts.get(name) ?? []).toString() || '0')
  requireKnownFormat("the agent's database", number('format'), FORMAT)
  return {
    items,
    statuses,
    withoutAuth,
    errors,
    seenStoreIndex: number('seen'),
    managers: ManagerList.decode(facts.get('managers') ?? new Uint8Array()),
    network: {
      dataPathPort: number('dataPathPort'),
      clusterId: Buffer.from(facts.get('clusterId') ?? []).toString(),
    },
    nodeId: Buffer.from(facts.get('nodeId') ?? []).toString(),
  }
}
