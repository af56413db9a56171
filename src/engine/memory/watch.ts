/**
 * Kills a process before the node's memory runs out, and points the kernel's OOM killer at the same container.
 * `src/shared/memory` decides, and docs/design/memory.md has the design.
 *
 * A check reads only the node's free memory. The containers are read when that has changed, and by the metrics.
 */
import { readMemoryRoom } from '../../runtime/container/index.ts'
import { bestEffortSync } from '../../shared/base/best-effort.ts'
import type { Timer } from '../../shared/base/clock.ts'
import { messageOf } from '../../shared/base/errors.ts'
import type { ContainerUsage, HeldMemory, TaskMemory } from '../../shared/base/resource-counters.ts'
import {
  chooseVictim,
  findCulprit,
  findSteadyGrowth,
  isOomImminent,
  recordServices,
} from '../../shared/memory/index.ts'
import { EXPENDABLE_SCORE, type MemoryRoom, type ServiceHistories, type Victim } from '../../shared/memory/index.ts'
import type { Container } from '../container.ts'
import { parentCgroup, type EngineContext } from '../context.ts'
import type { ContainerStrain } from '../contract.ts'
import { MemoryKills } from './kills.ts'
import { loadState, saveState } from './saved-state.ts'
import { isExpendable, WatchedContainer } from './watched-container.ts'

/** The next check comes before a burst of this speed can use up the free memory. Few programs are faster. */
const BURST_BYTES_PER_MS = 2 ** 31 / 1_000
const MIN_PAUSE_MS = 100
const MAX_PAUSE_MS = 10_000
/** The time until the next check of a nearly full node, and until a kill at that check has freed memory. */
const REACTION_MS = 2 * MIN_PAUSE_MS
/** The containers of a full node are read this often. So are starting ones, which often have a short peak. */
const SHORT_PERIOD_MS = 1_000
/** The metrics read each container every 10 s, but only while the node is in a cluster. */
const MAX_READING_AGE_MS = 15_000
/** All containers are read when the free memory has changed by an eighth, and by at least this much. */
const MIN_CHANGE_BYTES = 2 * 2 ** 20
const SAVE_PERIOD_MS = 60_000
/** Further tasks that end between two readings of the metrics are left out. */
const MAX_ENDED_TASKS = 1_000

export class MemoryWatch {
  readonly #context: EngineContext
  readonly #kills: MemoryKills
  /** The running containers, by id. */
  readonly #watched = new Map<string, WatchedContainer>()
  /** By task id. */
  readonly #ended = new Map<string, TaskMemory>()
  #services: ServiceHistories = new Map()
  #isStarted = false
  #hasFailed = false
  #nextCheck: { readonly atMs: number; readonly timer: Timer } | undefined
  /** The free memory when all containers were last read. */
  #surveyedFreeBytes = 0
  #lastCheck = { atMs: -Infinity, freeBytes: 0 }
  #recordedAtMs: number
  #savedAtMs = -Infinity

  /** @param killContainer sends SIGKILL, without waiting for other operations on the container */
  constructor(context: EngineContext, killContainer: (container: Container) => void) {
    this.#context = context
    this.#kills = new MemoryKills(context, {
      killContainer,
      findMissedVictim: (killed) => this.#findMissedVictim(killed),
    })
    this.#recordedAtMs = this.#nowMs()
  }

  /** Adopts the containers that an earlier essaimd has started. */
  start(): void {
    const { mayKill, services } = loadState(this.#context.options)
    this.#kills.isAllowed = mayKill
    this.#services = new Map(services)
    this.#isStarted = true
    for (const container of this.#context.containerIndex.all())
      if (container.running && !this.#watched.has(container.id))
        this.#watched.set(container.id, WatchedContainer.adopt(this.#context, container))
    this.#checkWithin(0)
  }

  stop(): void {
    this.#save()
    this.#isStarted = false
    this.#nextCheck?.timer.clear()
    this.#nextCheck = undefined
  }

  allowKills(isAllowed: boolean): void {
    if (isAllowed === this.#kills.isAllowed) return
    this.#kills.isAllowed = isAllowed
    this.#surveyedFreeBytes = 0
    this.#save()
    this.#checkWithin(0)
  }

  /** Returns the `oom_score_adj` of a container that is not blamed for a shortage. */
  planScore(container: Container): number {
    return isExpendable(this.#context, container) && this.#kills.isAllowed
      ? EXPENDABLE_SCORE
      : container.facts.hostConfig.OomScoreAdj
  }

  /** Call this before the container's program runs. */
  begin(container: Container): void {
    if (this.#watched.size === 0) this.#recordServices()
    this.#watched.set(container.id, new WatchedContainer(this.#context, container))
    const expectedBytes = container.expectedMemory?.expectedBytes ?? 0
    bestEffortSync('score a container that may not fit', () => {
      if (expectedBytes > 0 && expectedBytes > this.#readRoom().freeBytes / 2) this.#survey(true)
    })
    this.#checkWithin(MIN_PAUSE_MS)
  }

  /** Call this when a run has ended, before its cgroup is removed. */
  end(container: Container): void {
    const watched = this.#watched.get(container.id)
    if (watched === undefined) return
    bestEffortSync('measure a container that has exited', () => {
      watched.completePeak()
      this.#kills.noticeKernel(watched)
    })
    this.#kills.explainEnd(watched)
    const { task } = container.facts
    if (task && this.#ended.size < MAX_ENDED_TASKS) this.#ended.set(task.taskId, watched.takeSample({ hasEnded: true }))
    this.#watched.delete(container.id)
    // Without containers, no check runs.
    if (this.#watched.size === 0) this.#recordServices()
  }

  /** Takes a reading of the metrics. */
  add(container: Container, memory: HeldMemory): void {
    this.#watched.get(container.id)?.add(memory)
  }

  /** Returns the memory of the tasks, and resets their peaks. */
  takeTaskMemory(): ContainerUsage['taskMemory'] {
    const samples = new Map(this.#ended)
    this.#ended.clear()
    for (const watched of this.#watched.values()) {
      const { task } = watched.container.facts
      if (task) samples.set(task.taskId, watched.takeSample({ hasEnded: false }))
    }
    return samples
  }

  /** Returns the tasks that keep growing, and those that have recently lost a process. */
  listStrains(): readonly ContainerStrain[] {
    const { freeBytes } = this.#readRoom()
    const growing = [...this.#watched.values()].flatMap(({ container: { facts }, history }): ContainerStrain[] => {
      const belowLimitBytes = (facts.hostConfig.Memory || Infinity) - history.usedBytes
      const growth = findSteadyGrowth(history, Math.min(freeBytes, belowLimitBytes))
      if (facts.task === undefined || growth === undefined) return []
      return [{ kind: 'growth', taskId: facts.task.taskId, amount: growth.grownBytes, durationMs: growth.durationMs }]
    })
    for (const watched of this.#watched.values()) this.#kills.noticeKernel(watched)
    return [...growing, ...this.#kills.listStrains()]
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
      this.#checkWithin(SHORT_PERIOD_MS)
    }
  }

  /** Returns the pause until the next check, in milliseconds. */
  #check(): number {
    const room = this.#readRoom()
    const vanishingBytes = this.#measureFall(room) * REACTION_MS
    const changeBytes = Math.abs(room.freeBytes - this.#surveyedFreeBytes)
    const hasChanged = changeBytes > Math.max(MIN_CHANGE_BYTES, room.freeBytes / 8)
    const isStarting = this.#watched.values().some(({ history }) => !history.isSettled)
    const periodMs = isStarting || isOomImminent(room) ? SHORT_PERIOD_MS : MAX_PAUSE_MS
    if (hasChanged) this.#surveyedFreeBytes = room.freeBytes
    if (hasChanged || this.#nowMs() - this.#recordedAtMs >= periodMs)
      this.#survey(hasChanged || isOomImminent(room), vanishingBytes)
    if (this.#nowMs() - this.#savedAtMs >= SAVE_PERIOD_MS) this.#save()
    return this.#kills.isAllowed
      ? Math.min(Math.max(room.freeBytes / BURST_BYTES_PER_MS, MIN_PAUSE_MS), periodMs)
      : periodMs
  }

  /** Returns how fast the free memory has fallen since the last check, in bytes per millisecond. */
  #measureFall({ freeBytes }: MemoryRoom): number {
    const before = this.#lastCheck
    const atMs = this.#nowMs()
    this.#lastCheck = { atMs, freeBytes }
    return Math.max(0, before.freeBytes - freeBytes) / Math.max(atMs - before.atMs, MIN_PAUSE_MS)
  }

  #survey(readsAll: boolean, vanishingBytes = 0): void {
    const all = [...this.#watched.values()]
    for (const watched of all) {
      // A burst that the kernel ends between two checks leaves the free memory unchanged. The rest of a build or
      // preview must go nevertheless, or it may wait for the killed process forever.
      if (readsAll || watched.blame || isExpendable(this.#context, watched.container)) this.#kills.noticeKernel(watched)
      watched.refresh(readsAll || !watched.history.isSettled ? 0 : MAX_READING_AGE_MS)
    }
    this.#recordServices()
    const users = all.map((watched) => watched.toUser())
    // A container that has exited during the readings no longer ranks first, but has freed its memory.
    const room = this.#readRoom()
    const culprit = this.#kills.isAllowed ? findCulprit(users, this.#services, room) : undefined
    for (const watched of all) {
      const { container } = watched
      watched.setBlame(container.id === culprit?.user.id ? culprit : undefined, this.planScore(container))
    }
    const victim = this.#kills.isAllowed ? chooseVictim(users, this.#services, room, vanishingBytes) : undefined
    const chosen = victim && this.#watched.get(victim.user.id)
    if (chosen) this.#kills.maybeKill(chosen, victim)
  }

  /**
   * A new task without an estimate can fill the node between two checks. It must end as if a check had seen it, or it
   * would restart on a node that is too small. So this applies the rule to the moment of the kernel's kill.
   */
  #findMissedVictim(killed: WatchedContainer): Victim | undefined {
    // The peak of an older run says nothing about that moment.
    if (killed.history.isSettled) return undefined
    killed.completePeak()
    const others = [...this.#watched.values()].filter((watched) => watched !== killed)
    for (const watched of others) watched.refresh(0)
    this.#recordServices()
    const atPeak = { ...killed.toUser(), history: { ...killed.history, usedBytes: killed.peakBytes } }
    const users = [atPeak, ...others.map((watched) => watched.toUser())]
    const culprit = findCulprit(users, this.#services, { ...this.#readRoom(), freeBytes: 0 })
    return culprit?.user.id === atPeak.id && culprit.reason === 'arrived' ? culprit : undefined
  }

  #recordServices(): void {
    const nowMs = this.#nowMs()
    const users = [...this.#watched.values()].map((watched) => watched.toUser())
    const before = this.#services
    this.#services = recordServices(before, users, nowMs - this.#recordedAtMs)
    this.#recordedAtMs = nowMs
    // Without its first baseline, the next essaimd would soon take a service's leak for its normal size.
    const hasNewBaseline = this.#services
      .entries()
      .some(([id, { settledTasks }]) => settledTasks > 0 && !before.get(id)?.settledTasks)
    if (hasNewBaseline) this.#save()
  }

  #readRoom(): MemoryRoom {
    return readMemoryRoom(this.#context.cgroups, parentCgroup(this.#context))
  }

  #save(): void {
    if (!this.#isStarted) return
    this.#savedAtMs = this.#nowMs()
    saveState(this.#context.options, { mayKill: this.#kills.isAllowed, services: [...this.#services] })
  }

  #nowMs(): number {
    return this.#context.options.clock.monotonicMs()
  }
}
