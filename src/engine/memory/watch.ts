/**
 * Evicts a container before the node's memory runs out, and keeps the OOM scores of all containers up to date.
 * `src/shared/eviction` decides, and docs/design/eviction.md has the design.
 *
 * A check reads only the node's free memory. The containers are read when that has changed, and by the metrics.
 */
import { readHeldMemory, readMemoryRoom } from '../../runtime/container/index.ts'
import { bestEffortSync } from '../../shared/base/best-effort.ts'
import type { Timer } from '../../shared/base/clock.ts'
import { messageOf } from '../../shared/base/errors.ts'
import type { ContainerUsage, HeldMemory } from '../../shared/base/resource-counters.ts'
import { formatEviction } from '../../shared/causes/task-sentences.ts'
import {
  addReading,
  adoptHistory,
  chooseVictim,
  EXPENDABLE_SCORE,
  findSteadyGrowth,
  hasData,
  isOomImminent,
  NEW_HISTORY,
  planOomScores,
  planStartScore,
  rankVictims,
  LIKELY_LEAK_SCORE,
  type MemoryRoom,
  type MemoryUser,
  type Victim,
} from '../../shared/eviction/index.ts'
import type { Container } from '../container.ts'
import { cgroupOf, nowNs, parentCgroup, type EngineContext } from '../context.ts'
import type { ContainerStrain } from '../contract.ts'
import { loadState, saveState, toRunKey } from './saved-state.ts'
import { toMemoryUser, WatchedContainer } from './watched-container.ts'

/** The next check comes before a leak of this speed can use up the free memory. OOM scores handle faster ones. */
const LEAK_BYTES_PER_MS = 2 ** 28 / 1_000
const MIN_PAUSE_MS = 100
const MAX_PAUSE_MS = 10_000
/** New containers are read this often until they have settled, because a start often has a short peak. */
const ARRIVAL_READING_MS = 1_000
/** The metrics read each container every 10 s, but only while the node is in a cluster. */
const MAX_READING_AGE_MS = 15_000
/** Until a node has had less free memory than this, its containers keep Docker's score of 0. */
const SCORING_BELOW_BYTES = 4 * 2 ** 30
/** All containers are read when the free memory has changed by an eighth, and by at least this much. */
const MIN_CHANGE_BYTES = 2 * 2 ** 20
/** A victim that has not exited after this time is stuck in the kernel, and no longer delays the next eviction. */
const EXIT_TIMEOUT_MS = 5_000
const EVICTION_REMEMBERED_MS = 3_600_000
const SAVE_PERIOD_MS = 60_000
/** The peaks of further tasks that end between two readings of the metrics are dropped. */
const MAX_ENDED_TASKS = 1_000

export class MemoryWatch {
  readonly #context: EngineContext
  readonly #kill: (container: Container) => void
  /** The running containers, by id. */
  readonly #watched = new Map<string, WatchedContainer>()
  /** In bytes, by task id. */
  readonly #endedPeaks = new Map<string, number>()
  /** The last eviction of each service, by its id. */
  readonly #evictions = new Map<string, { readonly atMs: number; readonly strain: ContainerStrain }>()
  #mayEvict = false
  #isScoring = false
  #isStarted = false
  #hasFailed = false
  #nextCheck: { readonly atMs: number; readonly timer: Timer } | undefined
  /** The free memory when all containers were last read. */
  #surveyedFreeBytes = 0
  #rankedAtMs = -Infinity
  #savedAtMs = -Infinity
  /** No container is evicted until then, because another one is still releasing its memory. */
  #waitUntilMs = 0

  constructor(context: EngineContext, kill: (container: Container) => void) {
    this.#context = context
    this.#kill = kill
  }

  /** Adopts the containers that an earlier essaimd has started. */
  start(): void {
    const context = this.#context
    const { mayEvict, isScoring, histories } = loadState(context.options)
    this.#mayEvict = mayEvict
    this.#isScoring ||= isScoring
    this.#isStarted = true
    for (const container of context.containerIndex.all()) {
      if (!container.running || this.#watched.has(container.id)) continue
      const ageMs = Number(nowNs(context) - BigInt(container.progress.startedNs)) / 1e6
      const { residentBytes, swappedBytes } = readHeldMemory(context.cgroups, cgroupOf(context, container))
      const history = histories[toRunKey(container)] ?? adoptHistory(Math.max(0, ageMs), residentBytes + swappedBytes)
      this.#watched.set(container.id, new WatchedContainer(context, container, history))
    }
    this.#checkWithin(0)
  }

  stop(): void {
    this.#save()
    this.#isStarted = false
    this.#nextCheck?.timer.clear()
    this.#nextCheck = undefined
  }

  allowEvictions(isAllowed: boolean): void {
    if (isAllowed === this.#mayEvict) return
    this.#mayEvict = isAllowed
    this.#save()
  }

  /** Returns the `oom_score_adj` for the first process of a container. */
  planScore(container: Container): number {
    // Without containers, no check runs.
    if (this.#watched.size === 0) this.#readRoom()
    const planned = this.#isScoring ? planStartScore(toMemoryUser(container, NEW_HISTORY)) : 0
    return container.facts.hostConfig.OomScoreAdj || planned
  }

  /** Call this before the container's program runs. */
  begin(container: Container): void {
    this.#watched.set(container.id, new WatchedContainer(this.#context, container, NEW_HISTORY))
    this.#checkWithin(MIN_PAUSE_MS)
  }

  /** Call this when a run has ended, before its cgroup is removed. */
  end(container: Container): void {
    const watched = this.#watched.get(container.id)
    if (watched === undefined) return
    const { progress } = container
    bestEffortSync('measure a container that has exited', () => this.#measureEnd(watched))
    // The container has completed just before the signal.
    if (progress.exitCode === 0) delete progress.eviction
    if (progress.eviction) {
      progress.error = formatEviction(progress.eviction)
      // Its tmpfs mounts are released a moment later.
      this.#waitUntilMs = this.#nowMs() + MIN_PAUSE_MS
    }
    this.#watched.delete(container.id)
  }

  #measureEnd(watched: WatchedContainer): void {
    const { progress, facts } = watched.container
    if (facts.task && this.#endedPeaks.size < MAX_ENDED_TASKS) {
      watched.completePeak(this.#surveyedFreeBytes)
      this.#endedPeaks.set(facts.task.taskId, watched.peakBytes)
    }
    if (progress.exitCode !== 0 && !progress.stoppedByUser && this.#hasLostToKernel(watched))
      this.#noteEviction(watched, this.#findRank(watched))
  }

  /** Takes a reading of the metrics. */
  add(container: Container, memory: HeldMemory): void {
    this.#watched.get(container.id)?.add(memory)
  }

  /** Returns the memory of the tasks, and resets their peaks. */
  takeTaskMemory(): ContainerUsage['taskMemory'] {
    const ended = [...this.#endedPeaks].map(
      ([id, peakMemoryBytes]) => [id, { memoryBytes: 0, peakMemoryBytes }] as const,
    )
    this.#endedPeaks.clear()
    const running = [...this.#watched.values()].flatMap((watched) => {
      const { task } = watched.container.facts
      // Pages that were swapped out long ago are no pressure. The peak includes them, because another node may have no
      // swap.
      const memory = { memoryBytes: watched.residentBytes, peakMemoryBytes: watched.takePeak() }
      return task ? [[task.taskId, memory] as const] : []
    })
    return new Map([...ended, ...running])
  }

  /** Returns the tasks that keep growing, and those that were recently evicted. */
  listStrains(): readonly ContainerStrain[] {
    const { freeBytes } = this.#readRoom()
    const growing = [...this.#watched.values()].flatMap(({ container: { facts }, history }): ContainerStrain[] => {
      const belowLimitBytes = (facts.hostConfig.Memory || Infinity) - history.usedBytes
      const growth = findSteadyGrowth(history, Math.min(freeBytes, belowLimitBytes))
      if (facts.task === undefined || growth === undefined) return []
      return [{ kind: 'growth', taskId: facts.task.taskId, amount: growth.grownBytes, durationMs: growth.durationMs }]
    })
    return [...growing, ...[...this.#evictions.values()].map(({ strain }) => strain)]
  }

  #checkWithin(delayMs: number): void {
    const atMs = this.#nowMs() + delayMs
    if (!this.#isStarted || this.#watched.size === 0 || atMs >= (this.#nextCheck?.atMs ?? Infinity)) return
    this.#nextCheck?.timer.clear()
    this.#nextCheck = { atMs, timer: this.#context.options.clock.after(delayMs, () => this.#tick()) }
  }

  #tick(): void {
    this.#nextCheck = undefined
    try {
      this.#checkWithin(this.#check())
      this.#hasFailed = false
    } catch (error) {
      if (!this.#hasFailed) this.#context.options.logger.warn({ reason: messageOf(error) }, 'cannot check the memory')
      this.#hasFailed = true
      this.#checkWithin(ARRIVAL_READING_MS)
    }
  }

  /** Returns the pause until the next check, in milliseconds. */
  #check(): number {
    const room = this.#readRoom()
    const all = [...this.#watched.values()]
    const arriving = all.filter(({ history }) => history.arrival)
    const hasChanged =
      Math.abs(room.freeBytes - this.#surveyedFreeBytes) > Math.max(MIN_CHANGE_BYTES, room.freeBytes / 8)
    if (hasChanged) this.#surveyedFreeBytes = room.freeBytes
    for (const watched of all) watched.refresh(hasChanged ? 0 : MAX_READING_AGE_MS)
    for (const watched of arriving) watched.refresh(ARRIVAL_READING_MS - MIN_PAUSE_MS)

    const periodMs = arriving.length > 0 || isOomImminent(room) ? ARRIVAL_READING_MS : MAX_PAUSE_MS
    if (this.#isScoring && (hasChanged || this.#nowMs() - this.#rankedAtMs >= periodMs)) this.#applyRanking(room)
    const hasSettled = arriving.some(({ history }) => history.arrival === undefined)
    if (hasSettled || this.#nowMs() - this.#savedAtMs >= SAVE_PERIOD_MS) this.#save()
    return Math.min(Math.max(room.freeBytes / LEAK_BYTES_PER_MS, MIN_PAUSE_MS), periodMs)
  }

  #applyRanking(room: MemoryRoom): void {
    this.#rankedAtMs = this.#nowMs()
    for (const [serviceId, { atMs }] of this.#evictions)
      if (this.#rankedAtMs - atMs > EVICTION_REMEMBERED_MS) this.#evictions.delete(serviceId)
    // The kernel kills single processes. The rest of such a task would keep its memory, or start new workers.
    for (const watched of this.#watched.values())
      if (this.#hasLostToKernel(watched)) this.#evict(this.#findRank(watched), room)
    // Read the room again: a container that has exited meanwhile no longer ranks first, but has freed its memory.
    if (this.#mayEvict && isOomImminent(room) && this.#nowMs() >= this.#waitUntilMs)
      this.#evict(chooseVictim(this.#listUsers(), this.#readRoom()), room)
    // Otherwise the next container in the ranking would be blamed for the memory of a victim that is still exiting.
    const freeBytes = room.freeBytes + this.#sumExitingBytes()
    for (const [id, score] of planOomScores(this.#listUsers(), { ...room, freeBytes }))
      this.#watched.get(id)?.setScore(score, room.totalBytes)
  }

  /** Returns the memory that evicted containers are about to release. */
  #sumExitingBytes(): number {
    if (this.#nowMs() >= this.#waitUntilMs) return 0
    return this.#watched.values().reduce((sum, { container }) => sum + (container.progress.eviction?.usedBytes ?? 0), 0)
  }

  /**
   * Returns true if the kernel has followed the scores, and has killed a process of a container that may be evicted.
   */
  #hasLostToKernel(watched: WatchedContainer): boolean {
    const { container, history } = watched
    if (!watched.wasJustKilled() || !this.#mayEvict || container.progress.eviction) return false
    const user = toMemoryUser(container, history)
    if (user.isPlain || watched.peakBytes < user.reservedBytes) return false
    return !hasData(user) || container.oomScoreAdj === LIKELY_LEAK_SCORE
  }

  /** Ranks a container by its memory use before the kernel killed its process. */
  #findRank(killed: WatchedContainer): Victim | undefined {
    killed.completePeak(this.#surveyedFreeBytes)
    const { id } = killed.container
    const history = addReading(killed.history, 0, killed.peakBytes)
    const users = this.#listUsers().map((user) => (user.id === id ? { ...user, history } : user))
    const victim = rankVictims(users).find(({ user }) => user.id === id)
    if (victim !== undefined || killed.container.oomScoreAdj !== LIKELY_LEAK_SCORE) return victim
    // While evictions were off, a leak has filled the node for so long that this became its baseline.
    const user = toMemoryUser(killed.container, history)
    return { user, reason: 'grown', culprit: user }
  }

  #evict(victim: Victim | undefined, room: MemoryRoom): void {
    const watched = victim && this.#watched.get(victim.user.id)
    if (watched === undefined) return
    this.#kill(watched.container)
    this.#waitUntilMs = this.#nowMs() + EXIT_TIMEOUT_MS
    this.#noteEviction(watched, victim)
    // If memory runs out before it has exited, the kernel must not choose another container.
    watched.setScore(EXPENDABLE_SCORE, room.totalBytes)
    void this.#context.records.note(watched.container.record)
  }

  #noteEviction({ container, peakBytes: usedBytes }: WatchedContainer, victim: Victim | undefined): void {
    const { name, task } = container.facts
    const reason = victim?.reason
    const culprit = this.#watched.get(victim?.culprit.id ?? '')?.container.facts.name ?? ''
    container.progress.eviction = { usedBytes, ...(reason && { reason }) }
    this.#context.options.logger.warn(
      { container: name, usedBytes, reason, culprit },
      'container is evicted for lack of memory',
    )
    if (task)
      this.#evictions.set(task.serviceId, {
        atMs: this.#nowMs(),
        strain: { kind: 'eviction', taskId: task.taskId, culprit },
      })
  }

  #listUsers(): readonly MemoryUser[] {
    return [...this.#watched.values()]
      .filter(({ container }) => container.progress.eviction === undefined)
      .map(({ container, history }) => ({
        ...toMemoryUser(container, history),
        followsEviction: this.#evictions.has(container.facts.task?.serviceId ?? ''),
      }))
  }

  #readRoom(): MemoryRoom {
    const room = readMemoryRoom(this.#context.cgroups, parentCgroup(this.#context))
    this.#isScoring ||= room.freeBytes < SCORING_BELOW_BYTES
    return room
  }

  #save(): void {
    if (!this.#isStarted) return
    this.#savedAtMs = this.#nowMs()
    const settled = [...this.#watched.values()].filter(({ history }) => history.arrival === undefined)
    const histories = Object.fromEntries(settled.map(({ container, history }) => [toRunKey(container), history]))
    saveState(this.#context.options, { mayEvict: this.#mayEvict, isScoring: this.#isScoring, histories })
  }

  #nowMs(): number {
    return this.#context.options.clock.monotonicMs()
  }
}
