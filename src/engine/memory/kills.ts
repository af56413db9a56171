/** Carries out the kills for lack of memory, and records them together with the kernel's. */
import { unlessErrno } from '../../shared/base/errors.ts'
import { formatMemoryKill } from '../../shared/causes/task-sentences.ts'
import type { Victim } from '../../shared/memory/index.ts'
import type { Container } from '../container.ts'
import type { EngineContext } from '../context.ts'
import type { ContainerStrain } from '../contract.ts'
import { noteMemoryKill } from '../lifecycle/out-of-memory.ts'
import { isDying, type WatchedContainer } from './watched-container.ts'

/** After a kill, the memory takes a moment to become free. Until then, an innocent process would rank first. */
const PAUSE_MS = 1_000
/** If so many kills have not ended a shortage, a container has many small workers. The next kill takes all of it. */
const MAX_KILLS = 3
/** A process with less than this share of its service's growth is a small worker. */
const SMALL_SHARE = 1 / 8
/** A container that fails this soon after a kill has failed because of it. */
const EFFECT_MS = 5_000
/** The problem must outlast the delay of alerts. */
const SHOWN_MS = 10 * 60_000

interface MemoryKillsComponents {
  /** Sends SIGKILL, without waiting for other operations on the container. */
  killContainer(container: Container): void
  /** Returns the rule's verdict on a container without blame, in which the kernel has just killed a process. */
  findMissedVictim(watched: WatchedContainer): Victim | undefined
}

export class MemoryKills {
  /** Set by the cluster. Otherwise only the kernel kills, and no score is changed. */
  isAllowed = false
  readonly #context: EngineContext
  readonly #components: MemoryKillsComponents
  /** The last kill of each service, by its id. */
  readonly #recent = new Map<string, { readonly atMs: number; readonly strain: ContainerStrain }>()
  #pausedUntilMs = 0

  constructor(context: EngineContext, components: MemoryKillsComponents) {
    this.#context = context
    this.#components = components
  }

  /** Kills the chosen process of a container, or a whole build or preview. Does nothing just after another kill. */
  maybeKill(watched: WatchedContainer, victim: Victim): void {
    if (this.#nowMs() < this.#pausedUntilMs) return
    const chosen = watched.blame?.process
    if (chosen) unlessErrno(['ESRCH'], () => process.kill(chosen.pid, 'SIGKILL'))
    else this.#components.killContainer(watched.container)
    this.#record(watched, victim, chosen?.name ?? '', 1)
  }

  /** Records the processes of a container that the kernel has killed since the last call. */
  noticeKernel(watched: WatchedContainer): void {
    const count = watched.takeKernelKills()
    if (count === 0) return
    const { victim, process: chosen } = watched.blame ?? {}
    const user = watched.toUser()
    const expendable =
      user.isExpendable && this.isAllowed ? ({ user, reason: 'expendable', grownBytes: 0 } as const) : undefined
    if (expendable) this.#components.killContainer(watched.container)
    const verdict = victim ?? expendable ?? (this.isAllowed ? this.#components.findMissedVictim(watched) : undefined)
    this.#record(watched, verdict, chosen && isDying(chosen) ? chosen.name : '', count)
  }

  #record(watched: WatchedContainer, victim: Victim | undefined, processName: string, count: number): void {
    const { container, blame } = watched
    const atMs = this.#nowMs()
    const kill = { process: processName, grownBytes: Math.round(victim?.grownBytes ?? 0), reason: victim?.reason }
    this.#pausedUntilMs = atMs + PAUSE_MS
    watched.noteKill({ ...kill, atMs })
    // The blame can last for hours. The kill of a runaway process has ended its shortage, so the count starts again.
    if (blame) blame.kills = (blame.process?.bytes ?? 0) < kill.grownBytes * SMALL_SHARE ? blame.kills + count : 0
    if (blame && blame.kills > MAX_KILLS) this.#components.killContainer(container)
    this.#context.options.logger.warn(
      { container: container.facts.name, ...kill },
      'a process is killed for lack of memory',
    )
    noteMemoryKill(this.#context, container)
    const { taskId, serviceId } = container.facts.task ?? {}
    if (taskId && serviceId)
      this.#recent.set(serviceId, {
        atMs,
        strain: { kind: 'kill', taskId, culprit: processName, amount: kill.grownBytes },
      })
  }

  /** Says in the progress of a container that has just exited whether a kill by the rule was the cause. */
  explainEnd({ container: { progress }, lastKill, peakBytes }: WatchedContainer): void {
    if (lastKill?.reason === undefined || this.#nowMs() - lastKill.atMs > EFFECT_MS) return
    if (progress.exitCode === 0 || progress.stoppedByUser) return
    progress.eviction = { usedBytes: peakBytes, reason: lastKill.reason }
    progress.error = formatMemoryKill(lastKill)
  }

  listStrains(): readonly ContainerStrain[] {
    for (const [id, { atMs }] of this.#recent) if (this.#nowMs() - atMs > SHOWN_MS) this.#recent.delete(id)
    return [...this.#recent.values()].map(({ strain }) => strain)
  }

  #nowMs(): number {
    return this.#context.options.clock.monotonicMs()
  }
}
