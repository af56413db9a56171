/** Decides whether a failure is the fault of a task or of its node, and lets a task wait until its node works again. */
import type { Task } from '../../../proto/gen/objects.ts'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { hasClass, hasCode, isMachineError, unavailable } from '../../shared/base/errors.ts'
import { untilAborted } from '../../shared/base/lifecycle.ts'
import { CONDITIONS, type KnownCondition } from '../../shared/causes/conditions.ts'
import { toTaskError, type Outcome } from './transitions.ts'

/** The node's probes. Each method returns the condition that keeps tasks from starting, and none rejects. */
export interface NodeFaults {
  readonly isDiskHung: boolean
  /** Probes nothing. */
  current(): KnownCondition | undefined
  /** Returns only conditions of the disks. */
  checkDisks(): Promise<KnownCondition | undefined>
  /** Starts a container of the node's own. */
  checkStart(): Promise<KnownCondition | undefined>
}

interface Components {
  readonly clock: Clock
  readonly faults: NodeFaults
  /** Returns true if the managers have stored a condition that blocks starts on this node. */
  isFaultStored(): boolean
}

const POLL_MS = 1_000
/** Gives a short fault time to end before the only retry. */
const RETRY_DELAY_MS = 3_000
/** Managers move a waiting task only if they have stored the node's condition. Otherwise it fails after this time. */
const UNSTORED_TIMEOUT_MS = 30_000
/** A service that has failed on a working node causes no further start probe for this long. */
const BLAME_MS = 60_000

export class FaultGuard {
  readonly #components: Components
  /** By service and spec version. */
  readonly #blamedUntilMs = new Map<string, number>()

  constructor(components: Components) {
    this.#components = components
  }

  /**
   * Prepares or starts a task, and repeats that after a fault of the node.
   *
   * @param explain gets the reason when the task begins to wait, and '' when it continues
   * @throws the error of `step` if the node works; unavailable `node-fault`
   */
  async run(
    task: Task,
    step: () => Promise<void>,
    explain: (error: string) => void,
    signal: AbortSignal,
  ): Promise<void> {
    const { clock, faults } = this.#components
    // The step would wait for the disk without saying why.
    let fault = faults.isDiskHung ? await faults.checkDisks() : undefined
    let hasRetried = false
    for (;;) {
      if (fault !== undefined) await this.#untilCleared(fault, explain, signal)
      try {
        await step()
        return
      } catch (error) {
        if (signal.aborted || hasCode(error, 'task-exited')) throw error
        fault = await untilAborted(this.#findFault(task, error), signal)
        if (fault !== undefined) continue
        if (hasRetried || !isMachineError(error)) throw error
        // The probes miss a fault that is short, or that affects only calls that they do not make.
        hasRetried = true
        await sleep(clock, RETRY_DELAY_MS, signal)
      }
    }
  }

  /** Blames the node for a task that has failed while the disk did not work. */
  async attribute(outcome: Outcome): Promise<Outcome> {
    if (outcome.cause?.code !== 'exited' && outcome.cause?.code !== 'unhealthy') return outcome
    const fault = await this.#components.faults.checkDisks()
    if (fault === undefined) return outcome
    return { ...outcome, error: `${outcome.error}: ${describeFault(fault)}`, cause: { code: 'node-fault' } }
  }

  async #findFault({ serviceId, specVersion }: Task, error: unknown): Promise<KnownCondition | undefined> {
    const { clock, faults } = this.#components
    const known = (await faults.checkDisks()) ?? faults.current()
    if (known !== undefined || !mayBeNodeFault(error)) return known
    const key = `${serviceId}:${specVersion}`
    for (const [each, untilMs] of this.#blamedUntilMs)
      if (untilMs <= clock.monotonicMs()) this.#blamedUntilMs.delete(each)
    if (this.#blamedUntilMs.has(key)) return undefined
    const fault = await faults.checkStart()
    if (fault === undefined) this.#blamedUntilMs.set(key, clock.monotonicMs() + BLAME_MS)
    return fault
  }

  async #untilCleared(fault: KnownCondition, explain: (error: string) => void, signal: AbortSignal): Promise<void> {
    const { clock, faults } = this.#components
    const untilMs = clock.monotonicMs() + UNSTORED_TIMEOUT_MS
    let wasStored = false
    explain(describeFault(fault))
    do {
      wasStored ||= this.#components.isFaultStored()
      if (!wasStored && clock.monotonicMs() > untilMs) throw unavailable('node-fault', describeFault(fault))
      await sleep(clock, POLL_MS, signal)
    } while (faults.current() !== undefined)
    explain('')
  }
}

const describeFault = ({ kind }: KnownCondition): string => `its node ${CONDITIONS[kind].text}`

/** Returns false for the common mistakes in a spec, which need no probe. */
function mayBeNodeFault(error: unknown): boolean {
  if (isMachineError(error)) return true
  const isWrapped = hasCode(error, 'container-start-failed') || hasCode(error, 'no-such-image')
  const origin = isWrapped ? error.cause : error
  if (hasClass(origin, 'invalid-argument', 'not-found', 'conflict', 'permission-denied', 'unauthenticated'))
    return false
  const { code } = toTaskError(error).cause
  // Unpacking an image needs a process and the disk. An unreachable registry has another class.
  return code === 'no-such-image' ? hasClass(origin, 'internal') : code === 'other' || code === 'disk-full'
}
