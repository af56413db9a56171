/** Combines the parts that replicate volumes while the node is in a cluster. */
import { sleep, type Timer } from '../../shared/base/clock.ts'
import { failedPrecondition, messageOf, unavailable } from '../../shared/base/errors.ts'
import type { LiveVolume } from '../../runtime/volume/index.ts'
import type { WriteProbe } from '../../shared/base/write-probe.ts'
import type { ReplicationComponents } from './contract.ts'
import { ESCAPES_FENCE, Fences } from './fences.ts'
import { Holdings, type HeldVolume } from './holdings.ts'
import { Leases } from './leases.ts'
import type { Pool } from './pool.ts'
import { Receiver } from './receiver.ts'
import { Sender, TICK_MS } from './sender.ts'
import type { SnapshotStore } from './snapshot-store.ts'

/** A container that gets no lease within this time fails to start. */
const ADMISSION_LIMIT_MS = 30_000
const ADMISSION_POLL_MS = 50

export interface SessionOptions {
  readonly nodeId: string
  readonly stateFile: string
  readonly pool: Pool
  /** Tests whether the pool is writable. */
  readonly probe: WriteProbe
  readonly snapshots: SnapshotStore
}

export class ReplicationSession {
  readonly holdings: Holdings
  readonly leases: Leases
  readonly receiver: Receiver
  readonly sender: Sender
  readonly #components: ReplicationComponents
  readonly #pool: Pool
  readonly #fences: Fences
  #timer: Timer | undefined
  #isStopped = false
  #isProviding = false
  /** Why the pool cannot grow. '' if it can. */
  spaceProblem = ''

  constructor(components: ReplicationComponents, { nodeId, stateFile, pool, probe, snapshots }: SessionOptions) {
    this.#components = components
    this.#pool = pool
    const holdings = new Holdings(components, { nodeId, file: stateFile })
    this.holdings = holdings
    this.#fences = new Fences(components, holdings)
    const onResponse = (obsolete: readonly string[]): void => this.#follow(obsolete)
    const leases = new Leases(components, { holdings, snapshots, probe, fences: this.#fences, onResponse })
    this.leases = leases
    this.receiver = new Receiver(components, { holdings, pool, snapshots, provideSpace: () => this.#provideSpace() })
    this.sender = new Sender(components, { holdings, pool, snapshots, leases, caughtUp: () => leases.kick() })
  }

  start(): void {
    if (this.holdings.all().length === 0) return
    this.#follow([])
    this.leases.kick()
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    this.#timer?.clear()
    await Promise.all([this.leases.stop(), this.sender.stop()])
    this.#fences.stop()
    await this.holdings.save()
  }

  /** Reacts to a change of the volumes that this node holds. The timer runs only while the node holds a volume. */
  #follow(obsolete: readonly string[]): void {
    if (this.#isStopped) return
    // The leases must be renewed even if no changes can be sent.
    void this.#components.faults.attempt({ part: 'grouping of replicated volumes' }, () => this.sender.regroup())
    for (const volumeId of obsolete) this.receiver.discard(volumeId)
    if (this.holdings.all().length > 0) this.#timer ??= this.#components.clock.every(TICK_MS, () => this.#tick())
    else {
      this.#timer?.clear()
      this.#timer = undefined
    }
  }

  #tick(): void {
    void this.#components.faults.attempt({ part: 'schedule of replication' }, () => this.sender.tick())
    if (this.#pool.isOpen) this.leases.probeIfLagging()
    if (this.#isProviding || !this.#pool.isOpen) return
    this.#isProviding = true
    void this.#provideSpace()
      .then(
        () => '',
        (error: unknown) => messageOf(error),
      )
      .then((problem) => {
        this.spaceProblem = problem
        this.#isProviding = false
        this.receiver.guardSpace()
      })
  }

  #provideSpace(): Promise<void> {
    const sizes = this.holdings.all().map(({ member }) => member.record.terms?.sizeBytes ?? 0)
    return this.#pool.provide(sizes.reduce((sum, bytes) => sum + bytes, 0))
  }

  /**
   * Waits until the leader has confirmed that this node owns the volumes, and fences the container.
   *
   * @throws unavailable `no-lease`; failed-precondition `no-fence`
   */
  async admit(containerId: string, volumes: readonly LiveVolume[]): Promise<void> {
    const holdings: HeldVolume[] = []
    for (const volume of volumes) holdings.push(await this.#awaitLease(volume))
    const isAutomatic = holdings.some(({ member }) => member.record.terms?.automatic === true)
    if (isAutomatic && (await this.#components.describeContainer(containerId))?.escapesFence === true)
      throw failedPrecondition('no-fence', ESCAPES_FENCE)
    await this.#fences.admit(containerId, holdings)
  }

  async #awaitLease({ name, dataId }: LiveVolume): Promise<HeldVolume> {
    const { clock } = this.#components
    const untilMs = clock.monotonicMs() + ADMISSION_LIMIT_MS
    for (let polls = 0; clock.monotonicMs() < untilMs && !this.#isStopped; polls += 1) {
      const holding = this.holdings.owned().find((each) => each.dataId === dataId)
      const hasLease = holding?.member.record.terms && holding.member.deadlineMs() > clock.monotonicMs()
      if (holding?.isConfirmed === true && hasLease === true) return holding
      if (polls % 20 === 0) this.leases.kick()
      await sleep(clock, ADMISSION_POLL_MS)
    }
    throw unavailable('no-lease', `the leader has not confirmed that this node may use the replicated volume ${name}`)
  }
}
