/** Connects the driver with the rest of the node. See index.ts. */
import { join } from 'node:path'
import type { Volume } from '../../../proto/gen/objects.ts'
import { endsWithin } from '../../shared/base/clock.ts'
import { failedPrecondition, messageOf, unavailable } from '../../shared/base/errors.ts'
import { newLocalId } from '../../shared/base/ids.ts'
import type { VolumeDriver } from '../../runtime/volume/driver.ts'
import { quarantined, RecordQuarantine } from '../../shared/base/quarantine.ts'
import { WriteProbe } from '../../shared/base/write-probe.ts'
import type { VolumeExtension } from '../../worker/volumes/contract.ts'
import { deleteSubvolume, takeSnapshot } from './btrfs.ts'
import { takeTogether } from './capture.ts'
import type { ReplicationComponents } from './contract.ts'
import { createDriver } from './driver.ts'
import { Operators } from './operators.ts'
import { PointSnapshots } from './point-snapshots.ts'
import { Pool, type PoolOptions } from './pool.ts'
import { REPLICATED } from '../../shared/volumes/drivers.ts'
import { ReplicationSession } from './session.ts'
import { SnapshotStore } from './snapshot-store.ts'

/**
 * How long a restart waits for extended leases; essaimd must exit within 5 s. After a timeout, the normal leases still
 * apply.
 */
const RESTART_LIMIT_MS = 2_000
/** The timeout for sending the last changes when the machine shuts down. */
export const LAST_CHANGES_LIMIT_MS = 60_000
const STATE_NAME = 'the state of replicated volumes'

export class Replicator {
  readonly driver: VolumeDriver
  readonly extension: VolumeExtension
  readonly points: PointSnapshots
  readonly #components: ReplicationComponents
  readonly #stateFile: string
  readonly #pool: Pool
  readonly #probe: WriteProbe
  readonly #snapshots: SnapshotStore
  readonly #quarantine: RecordQuarantine
  #session: ReplicationSession | undefined
  #poolProblem = ''

  constructor(components: ReplicationComponents, options: PoolOptions) {
    this.#components = components
    this.#stateFile = join(options.dataRoot, 'replication.json')
    this.#quarantine = new RecordQuarantine(components)
    const pool = new Pool(options)
    this.#pool = pool
    this.#probe = new WriteProbe(components.clock, pool.probeFile)
    this.#snapshots = new SnapshotStore(pool)
    this.points = new PointSnapshots(pool)
    this.driver = createDriver({ pool, clock: components.clock, requireCluster: () => this.#requireCluster() })
    const operators = new Operators(components, pool, this.#snapshots, () => this.#need())
    this.extension = { operator: (volume) => operators.find(volume) }
  }

  /**
   * Registers the request handlers, and mounts the pool if it exists. A failure to mount is logged instead of thrown,
   * because it affects only replicated volumes.
   */
  async start(): Promise<void> {
    const { peers, logger } = this.#components
    peers.onCall('replication.promise', (message, { caller }) => this.#need().receiver.promise(message, caller.nodeId))
    peers.onCall('replication.flush', (message, { caller }) => this.#need().sender.flush(message, caller.nodeId))
    peers.onStream('replication.receive', (message, context) => this.#need().receiver.receive(message, context))
    if (!this.#pool.exists) return
    await this.#pool.open().catch((error: unknown) => {
      this.#poolProblem = messageOf(error)
      logger.error({ error: this.#poolProblem }, 'cannot open the pool of replicated volumes')
    })
  }

  async stop({ withMachine }: { readonly withMachine: boolean }): Promise<void> {
    this.#quarantine.stop()
    if (withMachine) await endsWithin(this.#components.clock, LAST_CHANGES_LIMIT_MS, this.#session?.sender.close())
    await this.#session?.stop()
    this.#pool.close()
  }

  async announceRestart(): Promise<void> {
    await endsWithin(this.#components.clock, RESTART_LIMIT_MS, this.#session?.leases.extend())
  }

  /**
   * Starts replication under this node id. Call this when the node's agent starts. Leases are renewed from then on,
   * even while the agent is not running.
   */
  join(nodeId: string): void {
    if (this.#session?.holdings.nodeId === nodeId) return
    void this.leave()
    const options = {
      nodeId,
      stateFile: this.#stateFile,
      pool: this.#pool,
      probe: this.#probe,
      snapshots: this.#snapshots,
    }
    const path = this.#stateFile
    this.#quarantine.load(path, { name: STATE_NAME, path, fix: 'delete it' }, () => {
      this.#session = new ReplicationSession(this.#components, options)
      this.#session.start()
      // Volumes may have been assigned while the state file was unreadable.
      if (this.#quarantine.has(path)) this.#session.leases.kick()
    })
  }

  /** Stops replication. Volumes and replicas stay in the pool, because they may hold the last copy of the data. */
  async leave(): Promise<void> {
    this.#quarantine.delete(this.#stateFile)
    const session = this.#session
    this.#session = undefined
    await session?.stop()
  }

  /**
   * Renews the leases immediately. Call this when the agent has a new session, so that paused containers resume without
   * delay.
   */
  reconnected(): void {
    if (this.#session?.holdings.all().length) this.#session.leases.kick()
  }

  /** The probe that tests whether the pool is writable. Undefined while the node has no pool. */
  get poolProbe(): WriteProbe | undefined {
    return this.#pool.isOpen ? this.#probe : undefined
  }

  /** Returns true if this node can store replicated volumes and replicas. */
  get isAvailable(): boolean {
    return this.#pool.isAvailable
  }

  /**
   * Renews the leases if a volume's assignment differs from the known record. Call this when an assignment changes.
   *
   * @param volume undefined if the assignment was removed
   */
  assigned(volumeId: string, volume: Volume | undefined): void {
    const member = this.#session?.holdings.get(volumeId)?.member
    if (member === undefined && volume?.driver?.name !== REPLICATED) return
    const { version, epoch } = member?.record ?? {}
    const isSame = version === volume?.replication?.version && epoch === volume?.epoch
    if (!isSame || this.#session?.holdings.get(volumeId)?.dataId !== volume?.dataId) this.#session?.leases.kick()
  }

  /**
   * Waits for the leases of a container's replicated volumes, and sets up the container's fence.
   *
   * @throws unavailable `no-lease`, `no-swarm`; failed-precondition `no-fence`
   */
  async beforeStart(containerId: string): Promise<void> {
    if (!this.#pool.isOpen) return
    const volumes = this.#components.disk
      .live()
      .filter(({ driver, referrers }) => driver.name === REPLICATED && referrers.includes(containerId))
    // A node that has left its cluster needs no lease, so that users can still retrieve their data.
    if (volumes.length > 0 && !this.#components.hasLeftCluster()) await this.#need().admit(containerId, volumes)
  }

  /**
   * Takes read-only snapshots of the volumes at the same instant, and returns their directories by volume name.
   * Disposing of the result deletes the snapshots. Returns undefined unless all the volumes are replicated.
   *
   * @throws failed-precondition `nested-subvolume`; the errors of `Pool.sync`
   */
  async snapshot(
    names: readonly string[],
  ): Promise<({ directories: Map<string, string> } & AsyncDisposable) | undefined> {
    const volumes = names.flatMap((name) => this.#components.disk.find(name) ?? [])
    if (volumes.filter(({ driver }) => driver.name === REPLICATED).length < names.length) return undefined
    const directories = new Map(names.map((name) => [name, this.#pool.path('readers', newLocalId())]))
    await using taken = new AsyncDisposableStack()
    for (const directory of directories.values()) taken.defer(() => deleteSubvolume(directory))
    await this.#pool.sync()
    await takeTogether(this.#components, volumes, ({ name, path }) =>
      takeSnapshot(path, directories.get(name) ?? '', 'read-only'),
    )
    const kept = taken.move()
    return { directories, [Symbol.asyncDispose]: () => kept.disposeAsync() }
  }

  /** Grows the pool for data that is about to be written to `directory`. See `Pool.makeRoom`. */
  makeRoom(directory: string, bytes: number): Promise<void> {
    return this.#pool.makeRoom(directory, bytes)
  }

  /** Returns the pool's size and free space if it grew as far as possible, or undefined while the node has no pool. */
  poolSpace(): Pool['space'] | undefined {
    return this.#pool.isOpen ? this.#pool.space : undefined
  }

  /** Returns warnings for `docker info`. */
  warnings(): readonly string[] {
    const problem = this.#pool.isOpen ? this.#session?.spaceProblem : this.#poolProblem
    return [
      ...this.#quarantine.warnings(),
      ...(problem ? [`replicated volumes: ${problem}`] : []),
      ...(this.#session?.leases.paused ?? []).map(
        (name) =>
          `the containers of volume ${name} are paused: this node reaches neither the leader nor all replicas, ` +
          'or its disk has failed, so another node may take over',
      ),
    ]
  }

  #requireCluster(): void {
    if (this.#components.hasLeftCluster())
      throw failedPrecondition('no-swarm', 'replicated volumes need a swarm: run "docker swarm init" first')
    this.#need()
  }

  #need(): ReplicationSession {
    if (this.#session !== undefined) return this.#session
    if (this.#quarantine.has(this.#stateFile)) throw quarantined(STATE_NAME)
    throw unavailable('no-swarm', 'this node has not connected to its swarm yet')
  }
}
