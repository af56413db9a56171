/** Follows the memory of one run of a container, and sets the OOM score of its processes. */
import { writeFileSync } from 'node:fs'
import { countOomKills, outOfMemoryCause, readHeldMemory, readMemoryPeak } from '../../runtime/container/index.ts'
import { unlessErrno } from '../../shared/base/errors.ts'
import { readKernelFile } from '../../shared/base/read-state.ts'
import type { HeldMemory } from '../../shared/base/resource-counters.ts'
import {
  addReading,
  dependsOnProcessSize,
  EXPENDABLE_SCORE,
  LIKELY_LEAK_SCORE,
  toProcessScore,
  type MemoryHistory,
  type MemoryUser,
} from '../../shared/eviction/index.ts'
import type { Container } from '../container.ts'
import { cgroupOf, type EngineContext } from '../context.ts'

/** Writing a score blocks this thread. Further processes of a container keep the score that they have inherited. */
const MAX_SCORED_PROCESSES = 2_000
/** Scores that depend on sizes are written again when a container's use has changed by this share of the memory. */
const RESCORE_SHARE = 0.01
/** A container that exits this soon after an OOM kill has exited because of it. */
const KILL_EFFECT_MS = 5_000
/**
 * A leak that is not evicted looks steady while the kernel kills its workers. It keeps its high score this long after a
 * kill.
 */
const KEEP_LEAK_SCORE_MS = 60_000
/** Readings can miss the peak of a shorter run. In a longer run, the kernel's peak includes too much page cache. */
const SHORT_RUN_MS = 10_000

function classify({ facts, progress, mounts, isBuild }: Container): MemoryUser['kind'] {
  if (isBuild || facts.hostConfig.OomScoreAdj === EXPENDABLE_SCORE) return 'expendable'
  if (progress.database) return 'database'
  return mounts.some(({ kind, rw }) => rw && (kind === 'volume' || kind === 'bind')) ? 'data' : 'stateless'
}

export function toMemoryUser(container: Container, history: MemoryHistory): MemoryUser {
  const { task, hostConfig } = container.facts
  return {
    id: container.id,
    kind: classify(container),
    // A negative score is how Docker's users ask for protection.
    reservedBytes: hostConfig.OomScoreAdj < 0 ? Infinity : hostConfig.MemoryReservation,
    history,
    isPlain: task === undefined && !container.isBuild,
  }
}

/** Returns the size of a process as the OOM killer counts it; 0 if it has exited. */
function readProcessBytes(pid: number): number {
  const sizes = (readKernelFile(`/proc/${pid}/status`) ?? '').matchAll(/^Vm(?:RSS|Swap|PTE):\s+(\d+) kB$/gm)
  return [...sizes].reduce((sum, [, kibibytes]) => sum + Number(kibibytes) * 1_024, 0)
}

export class WatchedContainer {
  readonly container: Container
  history: MemoryHistory
  /** The highest reading since `takePeak`, in bytes. */
  peakBytes = 0
  /** The newest reading without swap, in bytes. */
  residentBytes: number
  readonly #context: EngineContext
  readonly #cgroup: string
  #readAtMs: number
  #oomKills: number
  #killedAtMs = -Infinity
  /** Its use when the scores were last written. */
  #scoredBytes = 0

  constructor(context: EngineContext, container: Container, history: MemoryHistory) {
    this.container = container
    this.history = history
    this.residentBytes = history.usedBytes
    this.#context = context
    this.#cgroup = cgroupOf(context, container)
    this.#readAtMs = context.options.clock.monotonicMs()
    this.#oomKills = countOomKills(context.cgroups, this.#cgroup)
  }

  /** Adds a reading, unless the newest one is younger than `maxAgeMs`. */
  refresh(maxAgeMs: number): void {
    if (this.#context.options.clock.monotonicMs() - this.#readAtMs >= maxAgeMs)
      this.add(readHeldMemory(this.#context.cgroups, this.#cgroup))
  }

  add({ residentBytes, swappedBytes }: HeldMemory): void {
    const nowMs = this.#context.options.clock.monotonicMs()
    this.history = addReading(this.history, nowMs - this.#readAtMs, residentBytes + swappedBytes)
    this.residentBytes = residentBytes
    this.#readAtMs = nowMs
    this.peakBytes = Math.max(this.peakBytes, this.history.usedBytes)
  }

  takePeak(): number {
    const { peakBytes } = this
    this.peakBytes = this.history.usedBytes
    return peakBytes
  }

  /**
   * Corrects the peak of a run that ends, because the readings may have missed it.
   * @param freeBytes the node's free memory at the newest reading. The container cannot have grown by more
   */
  completePeak(freeBytes: number): void {
    const isShort = this.history.ageMs < SHORT_RUN_MS
    if (!isShort && !this.wasJustKilled()) return
    const possibleBytes = isShort ? Infinity : this.history.usedBytes + freeBytes
    const kernelBytes = readMemoryPeak(this.#context.cgroups, this.#cgroup)
    this.peakBytes = Math.max(this.peakBytes, Math.min(kernelBytes, possibleBytes))
  }

  /** Returns true if the kernel has just killed one of its processes, because the node had no memory left. */
  wasJustKilled(): boolean {
    const { cgroups, options } = this.#context
    const nowMs = options.clock.monotonicMs()
    const kills = countOomKills(cgroups, this.#cgroup)
    if (kills > this.#oomKills && outOfMemoryCause(cgroups, this.#cgroup) === 'node') this.#killedAtMs = nowMs
    this.#oomKills = kills
    return nowMs - this.#killedAtMs < KILL_EFFECT_MS
  }

  /**
   * Sets the `oom_score_adj` of its processes, unless the user has chosen a value.
   * @param totalBytes the memory for all containers
   */
  setScore(score: number, totalBytes: number): void {
    const { container } = this
    if (container.facts.hostConfig.OomScoreAdj !== 0) return
    const needsSizes = dependsOnProcessSize(score)
    const isOutdated = needsSizes && Math.abs(this.history.usedBytes - this.#scoredBytes) > totalBytes * RESCORE_SHARE
    if (container.oomScoreAdj === score && !isOutdated) return
    const isStillKilled = this.#context.options.clock.monotonicMs() - this.#killedAtMs < KEEP_LEAK_SCORE_MS
    if (isStillKilled && container.oomScoreAdj === LIKELY_LEAK_SCORE && score < LIKELY_LEAK_SCORE) return
    for (const pid of this.#context.cgroups.processes(this.#cgroup).slice(0, MAX_SCORED_PROCESSES)) {
      const adjustment = needsSizes ? toProcessScore(score, readProcessBytes(pid) / totalBytes) : score
      // The process may have exited, or essaimd may not be allowed to lower its score, as in LXC.
      unlessErrno(['ENOENT', 'ESRCH', 'EACCES'], () => writeFileSync(`/proc/${pid}/oom_score_adj`, String(adjustment)))
    }
    container.oomScoreAdj = score
    this.#scoredBytes = this.history.usedBytes
  }
}
