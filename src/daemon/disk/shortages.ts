/** Notices that a file system of the node runs short, and frees space before the writes of containers fail. */
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { DISK_LIMITS, findLack, type Space } from '../../shared/base/disk-limits.ts'
import { ReconcileLoop } from '../../shared/base/reconcile-loop.ts'
import { PLACES } from '../../shared/disk/plan.ts'
import { loopPart, type Basics, type NodePart } from '../node-part.ts'
import type { DiskCollection } from './collection.ts'

const CLEANUP_PERIOD_MS = 60_000
/** The next check comes before a writer of this speed has used the free space. */
const FAST_WRITER = { bytesPerMs: 1e6, filesPerMs: 100 }
const CHECK_MS = { least: 100, most: 5_000 }
/** If a shortage remains, the next attempt waits this long, or until the free space has shrunk by this share. */
const RETRY = { afterMs: 15_000, share: 0.05 }

/** List these parts after all others that register spare data, or protect it at their start. */
export function watchShortages(
  components: Pick<Basics, 'clock' | 'logger' | 'faults'>,
  collection: DiskCollection,
): readonly NodePart[] {
  const failed = 'cannot measure the disk; retrying'
  const watch = new ShortageWatch(components.clock, collection)
  // Until its assignments arrive, a node knows neither its previews nor the restore points that are in use.
  const starting = collection.borrow()
  const cleanUp = async (signal: AbortSignal): Promise<void> => {
    await sleep(components.clock, CLEANUP_PERIOD_MS, signal)
    starting[Symbol.dispose]()
    await collection.cleanUp()
  }
  return [
    loopPart(new ReconcileLoop(components, { part: 'cleanup of the disk', failed, periodMs: 0, round: cleanUp })),
    loopPart(
      new ReconcileLoop(components, {
        part: 'watch for disk shortages',
        failed,
        periodMs: 0,
        round: (signal) => watch.check(signal),
      }),
    ),
  ]
}

class ShortageWatch {
  readonly #clock: Clock
  readonly #collection: DiskCollection
  #attempt: { readonly atMs: number; readonly work: string; readonly left: readonly Space[] } | undefined

  constructor(clock: Clock, collection: DiskCollection) {
    this.#clock = clock
    this.#collection = collection
  }

  /** Resolves when the next check is due. */
  async check(signal: AbortSignal): Promise<void> {
    const spaces = this.#measure()
    const short = PLACES.filter((_place, at) => spaces[at] && findLack(spaces[at], DISK_LIMITS.short))
    if (short.length === 0) this.#attempt = undefined
    else if (this.#isWorthTrying(spaces)) {
      const work = this.#collection.temporaryWork
      await this.#collection.endShortage(short)
      this.#attempt = { atMs: this.#clock.monotonicMs(), work, left: this.#measure() }
    }
    await sleep(this.#clock, Math.min(...spaces.map(computeCheckMs)), signal)
  }

  #measure(): readonly Space[] {
    return PLACES.map((place) => this.#collection.measure(place))
  }

  #isWorthTrying(spaces: readonly Space[]): boolean {
    const attempt = this.#attempt
    if (attempt?.work !== this.#collection.temporaryWork) return true
    const hasShrunk = (before = 0, now = 0): boolean => now < before * (1 - RETRY.share)
    const isWorse = attempt.left.some(
      ({ freeBytes, freeInodes }, at) =>
        hasShrunk(freeBytes, spaces[at]?.freeBytes) || hasShrunk(freeInodes, spaces[at]?.freeInodes),
    )
    return isWorse || this.#clock.monotonicMs() - attempt.atMs >= RETRY.afterMs
  }
}

function computeCheckMs({ freeBytes, totalBytes, freeInodes = 0, totalInodes = 0 }: Space): number {
  const bytesMs = totalBytes === 0 ? Infinity : freeBytes / FAST_WRITER.bytesPerMs
  const filesMs = totalInodes === 0 ? Infinity : freeInodes / FAST_WRITER.filesPerMs
  return Math.max(CHECK_MS.least, Math.min(bytesMs, filesMs, CHECK_MS.most))
}
