/** The clients of a simulated database, and the checks of what they see. */
import type { Takeover } from '../../proto/gen/objects.ts'
import { CLOCK_ERROR, type SimWorld } from './replication-world.ts'

/** A write to all volumes of the task. As the content of a volume, it stands for itself and all earlier writes. */
export interface Write {
  readonly atMs: number
  readonly earlier: Write | undefined
}

/** What the checks need to know about a node. */
export interface Server {
  readonly id: string
  /** Returns whether a container runs on the volume, and its packets pass. */
  isServing(): boolean
}

export class SimUsers {
  readonly #world: SimWorld
  /** The last write that a client saw acknowledged. */
  #acknowledged: Write
  #epoch = 0

  constructor(world: SimWorld, first: Write) {
    this.#world = world
    this.#acknowledged = first
  }

  /** The lease, and rule 2: two nodes never serve the volume. */
  checkAlone(servers: readonly Server[]): void {
    const serving = servers.filter((server) => server.isServing())
    this.#world.check(serving.length < 2, () => `${serving.map(({ id }) => id).join(' and ')} serve the same volume`)
  }

  /**
   * Rule 1: a task starts on older data only after a takeover, and lacks no more than was reported and allowed.
   *
   * @param origin how this data came to the node
   */
  checkStart(data: Write, epoch: number, origin: Origin | undefined): void {
    const world = this.#world
    const isFirstStart = epoch !== this.#epoch
    this.#epoch = epoch
    if (data === this.#acknowledged) return
    const last = this.#acknowledged
    this.#acknowledged = data
    if (!isFirstStart || origin === undefined) {
      world.check(false, () => `the task starts on old data in epoch ${epoch}, without a takeover`)
      return
    }
    let first = last
    while (first.earlier !== undefined && first.earlier !== data) first = first.earlier
    const lostMs = (last.atMs - first.atMs) * (1 - CLOCK_ERROR)
    const { takeover, allowedMs, downAtMs } = origin
    // The smaller figure is the difference of two times on different clocks, and of messages that took little time.
    const errorMs = 100 + 2 * CLOCK_ERROR * takeover.mostLostMs
    const reportedMs = last.atMs < downAtMs && world.slowPercent === 0 ? takeover.lostMs : takeover.mostLostMs
    world.check(
      reportedMs > 0 && lostMs <= reportedMs + errorMs,
      () => `lost ${lostMs} ms; reported: ${takeover.message}`,
    )
    world.check(lostMs <= allowedMs, () => `lost ${lostMs} ms, but max-lag and the lease allow only ${allowedMs} ms`)
  }

  write(data: Write): Write {
    this.#acknowledged = { atMs: this.#world.nowMs, earlier: data }
    return this.#acknowledged
  }
}

export interface Origin {
  readonly takeover: Takeover
  readonly allowedMs: number
  /** When the leader saw the old owner go down. */
  readonly downAtMs: number
}
