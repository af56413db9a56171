/** Sends steps from the main thread to the kernel thread. */
import { Worker } from 'node:worker_threads'
import { bestEffort } from '../../shared/base/best-effort.ts'
import { EssaimError, unavailable, type ErrorClass } from '../../shared/base/errors.ts'
import { reviveBug } from '../../shared/base/faults.ts'
import type {
  Batch,
  BatchResponse,
  FailureRecord,
  Observation,
  ObservationDepth,
  KernelStep,
  KernelResult,
} from '../model/steps.ts'

export interface KernelBatchOptions {
  /** Steps to run in order after a failure. Their own failures are ignored. */
  readonly undo?: readonly KernelStep[]
  /** The first failure is then thrown at the end. */
  readonly continueAfterFailure?: boolean
}

interface Waiting {
  readonly resolve: (response: BatchResponse) => void
  readonly reject: (error: Error) => void
}

export class Kernel {
  readonly #worker: Worker
  readonly #waiting = new Map<number, Waiting>()
  #next = 1
  #ended = false

  constructor(threadUrl: URL) {
    this.#worker = new Worker(threadUrl, {
      name: 'overlay',
      stdin: false,
      resourceLimits: { maxOldGenerationSizeMb: 256, maxYoungGenerationSizeMb: 3 },
    })
    this.#worker.on('message', (response: BatchResponse) => this.#settle(response))
    this.#worker.on('error', (error: Error) => this.#fail(error))
    this.#worker.on('exit', () => this.#fail(unavailable('kernel-thread-ended', 'the kernel thread has ended')))
  }

  /**
   * Runs the steps in order. After a failure, it runs the undo steps and rejects with the failure.
   *
   * @throws the error of the failed step
   */
  async run(steps: readonly KernelStep[], options: KernelBatchOptions = {}): Promise<readonly KernelResult[]> {
    if (steps.length === 0) return []
    const response = await this.#send(
      options.continueAfterFailure === true ? steps.map((step) => [step]) : [steps],
      options.undo ?? [],
    )
    const [failure] = response.failures
    if (failure !== undefined) throw revive(failure)
    return response.results
  }

  /**
   * Runs independent groups of steps. After a failure, the remaining steps of its group are skipped.
   *
   * @returns the failure of each group, or undefined
   */
  async runGroups(groups: readonly (readonly KernelStep[])[]): Promise<readonly (EssaimError | undefined)[]> {
    if (groups.length === 0) return []
    const { failures } = await this.#send(groups, [])
    const byGroup = new Map(failures.map((failure) => [failure.group, revive(failure)]))
    return groups.map((_, index) => byGroup.get(index))
  }

  #send(groups: Batch['groups'], undo: readonly KernelStep[]): Promise<BatchResponse> {
    if (this.#ended) return Promise.reject(unavailable('kernel-thread-ended', 'the kernel thread has ended'))
    const batch: Batch = { id: this.#next, groups, undo }
    this.#next += 1
    return new Promise((resolve, reject) => {
      this.#waiting.set(batch.id, { resolve, reject })
      this.#worker.postMessage(batch)
    })
  }

  /**
   * Returns the network objects of a namespace; '' is the host's.
   *
   * @throws as `run`
   */
  async observe(ns: string, depth: ObservationDepth): Promise<Observation> {
    const [result] = await this.run([{ do: 'observe', ns, depth }])
    return result as Observation
  }

  async close(): Promise<void> {
    // Descriptors that libc has opened are not closed when the thread ends.
    await bestEffort("close the kernel thread's sockets", () => this.#send([[{ do: 'close' }]], []))
    this.#ended = true
    await this.#worker.terminate()
  }

  #settle(response: BatchResponse): void {
    this.#waiting.get(response.id)?.resolve(response)
    this.#waiting.delete(response.id)
  }

  #fail(error: Error): void {
    this.#ended = true
    for (const waiting of this.#waiting.values()) waiting.reject(error)
    this.#waiting.clear()
  }
}

function revive(failure: FailureRecord): EssaimError {
  return new EssaimError({
    class: failure.class as ErrorClass,
    code: failure.code,
    message: failure.message,
    facts: { ...failure.facts, step: failure.index },
    ...(failure.bug && { cause: reviveBug(failure.bug) }),
    ...(failure.hint === undefined ? {} : { hint: failure.hint }),
  })
}
