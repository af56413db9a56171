/**
 * Makes a memory reservation protect its container when the node's memory runs out.
 *
 * The kernel kills the process with the highest score: its share of the memory in thousandths, plus its `oom_score_adj`.
 * With an adjustment of 1000 minus the reserved share, that is the process which exceeds its reservation the most.
 * Negative adjustments would need CAP_SYS_RESOURCE, and would rank containers above sshd.
 *
 * While no container has a reservation, all keep the adjustment 0, as with Docker.
 */
import { writeFileSync } from 'node:fs'
import { bestEffortSync } from '../../shared/base/best-effort.ts'
import { machineMemory } from '../../runtime/container/index.ts'
import type { Container } from '../container.ts'
import { cgroupOf, type EngineContext } from '../context.ts'

const HIGHEST = 1_000

const reservationOf = ({ facts }: Container): number => facts.hostConfig.MemoryReservation

export class OomScores {
  readonly #context: EngineContext
  /** The containers whose processes have their adjustment. */
  readonly #adjusted = new WeakSet<Container>()

  constructor(context: EngineContext) {
    this.#context = context
  }

  /** Returns the adjustment for a new process of a container. */
  plan(container: Container): number {
    return this.#hasReservations() ? this.#scoreOf(container) : container.facts.hostConfig.OomScoreAdj
  }

  /** Raises the containers that were planned before any had a reservation. Call this when a container has its process. */
  settle(started: Container): void {
    this.#adjusted.delete(started)
    if (!this.#hasReservations()) return
    for (const container of this.#context.directory.all()) {
      if (!this.#adjusted.has(container)) this.#raise(container)
      this.#adjusted.add(container)
    }
  }

  /** Containers that do not run count too, because they may be starting. */
  #hasReservations(): boolean {
    return this.#context.directory.all().some((each) => reservationOf(each) > 0)
  }

  #scoreOf(container: Container): number {
    // The kernel counts in shares of the memory that has run out: that of all containers together.
    const limitBytes = machineMemory(this.#context.cgroups) - (this.#context.options.reservedMemoryBytes ?? 0)
    const share = Math.ceil((HIGHEST * reservationOf(container)) / limitBytes)
    return container.facts.hostConfig.OomScoreAdj || Math.max(0, HIGHEST - share)
  }

  #raise(container: Container): void {
    if (container.facts.hostConfig.OomScoreAdj !== 0) return
    const score = String(this.#scoreOf(container))
    for (const pid of this.#context.cgroups.processes(cgroupOf(this.#context, container))) {
      bestEffortSync('set the OOM score of a process', () => writeFileSync(`/proc/${pid}/oom_score_adj`, score))
    }
  }
}
