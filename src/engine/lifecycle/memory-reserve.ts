/** Keeps a part of the machine's memory for the system and for Essaim. */
import { messageOf, systemErrorCode } from '../../shared/base/errors.ts'
import { limitMemory, machineMemory } from '../../runtime/container/index.ts'
import { DEFAULT_CGROUP_PARENT } from '../components.ts'
import type { EngineContext } from '../context.ts'

export class MemoryReserve {
  readonly #context: EngineContext
  #state: 'missing' | 'applying' | 'applied' = 'missing'
  #lastProblem = ''

  constructor(context: EngineContext) {
    this.#context = context
  }

  /** Limits the parent cgroup of all containers, unless that is done. Call this every few seconds. Never rejects. */
  async apply(): Promise<void> {
    if (this.#state !== 'missing') return
    this.#state = 'applying'
    const problem = await this.#limit()
    this.#state = problem === undefined ? 'applied' : 'missing'
    if (problem && problem !== this.#lastProblem)
      this.#context.options.logger.warn({ reason: problem }, 'cannot reserve memory for the system; retrying')
    this.#lastProblem = problem ?? ''
  }

  /** Returns why the limit is not set; '' if that is normal. */
  async #limit(): Promise<string | undefined> {
    const { cgroupParent = DEFAULT_CGROUP_PARENT, reservedMemoryBytes = 0 } = this.#context.options
    const limitBytes = reservedMemoryBytes === 0 ? Infinity : machineMemory(this.#context.cgroups) - reservedMemoryBytes
    try {
      return (await limitMemory(this.#context.cgroups, cgroupParent, limitBytes))
        ? undefined
        : 'containers already use it'
    } catch (error) {
      return systemErrorCode(error) === 'ENOENT' ? '' : messageOf(error)
    }
  }
}
