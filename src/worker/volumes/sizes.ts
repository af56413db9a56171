/** Measures volumes from time to time, one after another. Only a volume that was mounted since is measured again. */
import { computeBackoffMs, type BackoffSchedule } from '../../shared/base/backoff.ts'
import type { Clock } from '../../shared/base/clock.ts'
import type { ClusterDisk, DirectorySurvey, LiveVolume } from '../../runtime/volume/index.ts'

/** The pause between two measurements of a volume. */
const MEASURING_BACKOFF: BackoffSchedule = { firstMs: 5_000, maxMs: 10 * 60_000 }
/** The pause is at least this multiple of the time that a measurement took. */
const PAUSE_FACTOR = 200
/** Smaller changes are not reported, because each report is a write to the store. */
const NOTABLE_CHANGE = 0.01

interface Measurement {
  /** The volume's name at that time. Data gets another one when a restore replaces it. */
  readonly name: string
  readonly bytes: number
  /** Undefined if the volume could not be read. */
  readonly fingerprint: DirectorySurvey['fingerprint'] | undefined
  /** How often the volume has been measured. */
  readonly count: number
  readonly dueMs: number
  /** A container has had the volume mounted since. */
  isStale: boolean
}

export class VolumeSizes {
  readonly #disk: ClusterDisk
  readonly #clock: Clock
  /** By data id. */
  #known = new Map<string, Measurement>()

  constructor(disk: ClusterDisk, clock: Clock) {
    this.#disk = disk
    this.#clock = clock
  }

  /** Returns bytes; -1 if the volume was not measured yet. */
  of({ dataId }: LiveVolume): number {
    return this.#known.get(dataId)?.bytes ?? -1
  }

  /** Returns the fingerprint of the volume's files at the last measurement, if there was one. */
  fingerprint({ dataId }: LiveVolume): number | undefined {
    return this.#known.get(dataId)?.fingerprint
  }

  /** Call this whenever a container may have mounted a volume. */
  noteMounts(volumes: Iterable<LiveVolume>): void {
    for (const { dataId, isMounted } of volumes) {
      const known = this.#known.get(dataId)
      if (known !== undefined) known.isStale ||= isMounted
    }
  }

  /** Measures the volumes that are due. Returns true if a size or a fingerprint has changed. */
  async measure(signal: AbortSignal): Promise<boolean> {
    const volumes = this.#disk.live()
    const dataIds = new Set(volumes.map(({ dataId }) => dataId))
    this.#known = new Map([...this.#known].filter(([dataId]) => dataIds.has(dataId)))
    let hasChanged = false
    for (const volume of volumes) {
      const before = this.#known.get(volume.dataId)
      const startMs = this.#clock.monotonicMs()
      // Users decide by its size whether to keep replaced data, so it does not wait for its turn.
      if (before !== undefined && (!before.isStale || (startMs < before.dueMs && before.name === volume.name))) continue
      // A volume that vanishes meanwhile needs no size.
      // eslint-disable-next-line essaim/no-discarded-errors -- an unknown size is measured again later
      const survey = await this.#disk.measure(volume.name, signal).catch(() => before)
      const { bytes: measured = -1, fingerprint } = survey ?? {}
      signal.throwIfAborted()
      const isNotable = before === undefined || Math.abs(measured - before.bytes) > before.bytes * NOTABLE_CHANGE
      const endMs = this.#clock.monotonicMs()
      const count = (before?.count ?? 0) + 1
      const dueMs = endMs + Math.max(computeBackoffMs(MEASURING_BACKOFF, count), (endMs - startMs) * PAUSE_FACTOR)
      this.#known.set(volume.dataId, {
        name: volume.name,
        bytes: isNotable ? measured : before.bytes,
        fingerprint,
        count,
        dueMs,
        isStale: volume.isMounted,
      })
      hasChanged ||= isNotable || fingerprint !== before.fingerprint
    }
    return hasChanged
  }
}
