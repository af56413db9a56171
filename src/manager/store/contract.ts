/**
 * The replicated objects, as the manager's loops and API calls use them.
 *
 * The store depends on a `Proposer`, not on Raft. Only the leader writes. Every manager applies the committed entries
 * in order, so all have the same objects at the same index. Objects are deeply readonly: a change creates a new object.
 */
import type { Clock } from '../../shared/base/clock.ts'
import type { Faults } from '../../shared/base/faults.ts'
import type {
  AcmeAccount,
  AcmeCertificate,
  BackupRepository,
  Cluster,
  Config,
  Estimate,
  GitSource,
  Network,
  Node,
  Release,
  ReleaseContent,
  ReleaseImages,
  Secret,
  Service,
  ServiceVersions,
  StackSettings,
  StackTags,
  StackVariables,
  StoreAction,
  StoredUser,
  Task,
  TaskState,
  Volume,
} from '../../../proto/gen/objects.ts'
import type { TransactionLimits } from './limits.ts'

export interface ObjectKinds {
  readonly cluster: Cluster
  readonly node: Node
  readonly service: Service
  readonly serviceVersions: ServiceVersions
  readonly estimate: Estimate
  readonly release: Release
  readonly releaseContent: ReleaseContent
  readonly releaseImages: ReleaseImages
  readonly task: Task
  readonly stackSettings: StackSettings
  readonly stackTags: StackTags
  readonly stackVariables: StackVariables
  readonly gitSource: GitSource
  readonly network: Network
  readonly secret: Secret
  readonly config: Config
  readonly volume: Volume
  readonly backupRepository: BackupRepository
  readonly user: StoredUser
  readonly acmeAccount: AcmeAccount
  readonly acmeCertificate: AcmeCertificate
}
export type ObjectKind = keyof ObjectKinds

/** The store's interface to Raft. Rejects with `not-leader`, `lost-leadership` (outcome unknown) or `no-quorum`. */
export interface Proposer {
  propose(data: Uint8Array, signal?: AbortSignal): Promise<{ readonly index: number }>
}

export interface TaskQuery {
  readonly serviceId?: string
  readonly nodeId?: string
  /** Together with `serviceId`: only the tasks of this slot. */
  readonly slot?: number
  readonly desiredState?: number
  readonly networkId?: string
}

/**
 * A secondary index, which the code that needs it creates with `defineIndex`. The store builds it at the first lookup,
 * and then keeps it up to date.
 */
export interface StoreIndex<K extends ObjectKind> {
  readonly kind: K
  readonly keysOf: (object: ObjectKinds[K]) => readonly string[]
}

export interface ReadView {
  /** Raft index of the last applied entry. */
  readonly index: number
  get<K extends ObjectKind>(kind: K, id: string): ObjectKinds[K] | undefined
  /** Returns all objects of a kind, ordered by id. */
  list<K extends ObjectKind>(kind: K): Iterable<ObjectKinds[K]>
  count(kind: ObjectKind): number
  /** Returns the number of tasks in this observed state. Constant time. */
  countTasksIn(state: TaskState): number
  /** Finds objects by exact name. Nodes are found by name or hostname, and several may share one. */
  byName<K extends Exclude<ObjectKind, 'task'>>(kind: K, name: string): readonly ObjectKinds[K][]
  /** Returns the objects of `list` that have this key in the index. */
  byKey<K extends ObjectKind>(index: StoreIndex<K>, key: string): readonly ObjectKinds[K][]
  /** Finds objects by the beginning of their id, at most `limit`. */
  byIdPrefix<K extends ObjectKind>(kind: K, prefix: string, limit: number): readonly ObjectKinds[K][]
  /** Finds tasks with the index that has the fewest candidates, ordered by id. */
  tasks(query: TaskQuery): Iterable<Task>
  /** Returns the services that use the network, secret or config. */
  servicesUsing(kind: 'network' | 'secret' | 'config', id: string): Iterable<Service>
  /** Returns the cluster object; undefined before `swarm init`. */
  cluster(): Cluster | undefined
}

export interface WriteView extends ReadView {
  /** The time that the transaction's changes get, by the store's clock. */
  readonly nowMs: number
  /**
   * Creates an object.
   *
   * @throws `already-exists` if its id exists or its unique name is taken
   */
  create<K extends ObjectKind>(kind: K, object: ObjectKinds[K]): void
  /**
   * Updates an object.
   *
   * @throws `not-found`, or `out-of-sequence` if `object.meta.version` is not the stored version
   */
  update<K extends ObjectKind>(kind: K, object: ObjectKinds[K]): void
  remove(kind: ObjectKind, id: string): void
}

export interface Change<K extends ObjectKind = ObjectKind> {
  readonly kind: K
  readonly type: 'create' | 'update' | 'remove'
  readonly object: ObjectKinds[K]
  /** The object before an update. After a removal, `object` is the removed object. */
  readonly previous?: ObjectKinds[K]
}

/** All changes of one committed entry, in order. */
export interface Commit {
  readonly index: number
  readonly changes: readonly Change[]
}

export interface Watch {
  /** All commits after the view with which the watch was opened, without a gap. */
  readonly commits: AsyncIterable<Commit>
  close(): void
}

export interface WatchOptions {
  readonly kinds?: readonly ObjectKind[]
  /**
   * Number of commits that the reader may be behind. Beyond it, the watch closes with `watch-overrun`, and the reader
   * must start again. Default 10,000.
   */
  readonly bound?: number
}

/** The error of a transaction itself, as opposed to an error of the entry that it shares with others. */
export interface TransactionFailure {
  readonly error: unknown
}

/** @param isFull returns true once the transaction has half of the bytes that it may have */
export type AttemptedWrite = (view: WriteView, isFull: () => boolean) => void

export interface Store {
  /** The contained bugs of the store, and of the code that follows or writes it. */
  readonly faults: Faults
  /** Clock for times that are written to the store or compared with it: see RecordClock. */
  readonly clock: Clock
  view<T>(read: (view: ReadView) => T): T
  /**
   * Runs the callback in a transaction and proposes its changes. Resolves when they are committed and applied here.
   *
   * The callback runs synchronously, once, in a later microtask. It sees all committed changes and those already in its
   * entry. Several callbacks share one entry (group commit), and one entry is in progress at a time. A callback without
   * changes proposes nothing.
   *
   * Returning a promise from the callback is a type error. An object that was changed in the same entry has a
   * provisional version: read it again after `update` has resolved.
   */
  update<T>(write: (view: WriteView) => NotPromise<T>, signal?: AbortSignal, limits?: TransactionLimits): Promise<T>
  /**
   * Does the same as `update`, but resolves with the failure if the callback throws or its changes cannot be stored. It
   * rejects only for causes that have nothing to do with this transaction, such as lost leadership or a full disk.
   */
  attempt(write: AttemptedWrite, signal?: AbortSignal): Promise<TransactionFailure | undefined>
  /** Runs the callback on the committed state and discards its changes. It sees them, and nobody else does. */
  draft<T>(write: (view: WriteView) => NotPromise<T>): T
  /** Runs `read` and opens a watch at the same index. */
  watch<T>(read: (view: ReadView) => T, options?: WatchOptions): { readonly initial: T; readonly watch: Watch }
  /**
   * Calls the listener synchronously for every commit, in order. It must not write. If it throws, that is a fault, and
   * it has missed the rest of the commit. A listener that cannot afford this uses a `ChangeFeed`.
   */
  onCommit(listener: (commit: Commit) => void): () => void
  /** Resolves when `index` is applied. */
  waitForIndex(index: number, signal?: AbortSignal): Promise<void>

  /** Applies a committed entry. Raft calls this on every manager. */
  apply(index: number, data: Uint8Array): void
  /**
   * Returns the whole state at the current index as encoded actions. Later entries can be applied while the chunks are
   * read.
   */
  snapshot(): { readonly index: number; readonly chunks: AsyncIterable<Uint8Array> }
  restore(index: number, chunks: AsyncIterable<Uint8Array>): Promise<void>
}

export type NotPromise<T> = T extends PromiseLike<unknown> ? never : T

/** Used by loops that convert actions back to objects. */
export type { StoreAction }

/**
 * A loop that runs only on the leader. It reads the store, makes a pure decision and writes the store. It starts when
 * this manager becomes the leader and stops when it is no longer the leader.
 */
export interface LeaderLoop {
  readonly name: string
  start(): Promise<void>
  stop(): Promise<void>
}
