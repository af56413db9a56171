/** Remembers how this node's containers have ended. The cluster knows nothing of plain ones, and of killed children. */
import type { ContainerTrouble } from '../../../proto/gen/status.ts'
import type { EngineEvent } from '../../shared/api-types/events.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { ignoreNotFound } from '../../shared/base/errors.ts'
import type { ContainerEngine } from '../../engine/index.ts'

/** As for tasks: so many ends within the window are a loop, until a run lasts twice as long as those before it. */
const LOOP_ENDS = 3
const LOOP_WINDOW_MS = 30 * 60_000
const MIN_STABLE_MS = 15_000
const MIN_JOB_MS = 5_000
/** How long a kill for lack of memory is a problem. It must outlast the delay of alerts. */
const KILL_SHOWN_MS = 10 * 60_000
/** Beyond this number, the oldest ends are forgotten. */
const MAX_ENDS = 500

interface End {
  readonly containerId: string
  readonly name: string
  readonly taskId: string
  readonly atMs: number
  readonly isOutOfMemory: boolean
  readonly exitCode: number
  readonly ranMs: number
}

export class ContainerEnds {
  readonly #clock: Clock
  readonly #engine: Pick<ContainerEngine, 'inspect'>
  /** The oldest first. */
  #ends: readonly End[] = []

  constructor(clock: Clock, engine: Pick<ContainerEngine, 'inspect'>) {
    this.#clock = clock
    this.#engine = engine
  }

  note({ Type, Action, Actor: { ID: containerId, Attributes } }: EngineEvent): void {
    const { name = '', exitCode = 0, execDuration = 0, 'com.docker.swarm.task.id': taskId = '' } = Attributes
    if (Type !== 'container' || !(Action === 'oom' || (taskId === '' && ['die', 'destroy'].includes(Action)))) return
    if (Action === 'destroy') {
      this.#ends = this.#ends.filter((end) => end.containerId !== containerId)
      return
    }
    const facts = { isOutOfMemory: Action === 'oom', exitCode: Number(exitCode), ranMs: Number(execDuration) * 1_000 }
    const end = { ...facts, containerId, name, taskId, atMs: this.#clock.monotonicMs() }
    this.#ends = [...this.#ends.slice(1 - MAX_ENDS), end]
  }

  /** Returns at most one entry for each container. */
  async listTroubles(): Promise<readonly ContainerTrouble[]> {
    const nowMs = this.#clock.monotonicMs()
    this.#ends = this.#ends.filter(({ atMs }) => nowMs - atMs < LOOP_WINDOW_MS)
    const troubles: ContainerTrouble[] = []
    for (const ends of Map.groupBy(this.#ends, ({ containerId }) => containerId).values()) {
      const { name = '', taskId = '', exitCode = 0 } = ends.at(-1) ?? {}
      const outOfMemory = ends.some(({ isOutOfMemory, atMs }) => isOutOfMemory && nowMs - atMs < KILL_SHOWN_MS)
      const looping = await this.#isLooping(ends.filter((end) => !end.isOutOfMemory).slice(-LOOP_ENDS))
      if (looping || outOfMemory) troubles.push({ name, taskId, exitCode, looping, outOfMemory })
    }
    return troubles
  }

  async #isLooping(ends: readonly End[]): Promise<boolean> {
    const last = ends[LOOP_ENDS - 1]
    // A server that goes to the background ends immediately with 0. A longer run that succeeds is a periodic job.
    if (last === undefined || (last.exitCode === 0 && last.ranMs >= MIN_JOB_MS)) return false
    const container = await this.#engine.inspect(last.containerId, { size: false }).catch(ignoreNotFound)
    // Only the restart policy raises the count, so restarts by hand are no loop.
    if (container === undefined || container.RestartCount < LOOP_ENDS - 1) return false
    const { Running, Restarting, StartedAt } = container.State
    const stableMs = Math.max(MIN_STABLE_MS, ...ends.map(({ ranMs }) => 2 * ranMs))
    return Restarting || (Running && this.#clock.wallMs() - Date.parse(StartedAt) <= stableMs)
  }
}
