/**
 * Handles tasks of containers that users started on an attachable network. These tasks only hold an address, so there
 * is no process to run.
 */
import { Waiters } from '../../shared/base/waiters.ts'
import type { TaskController, TaskLogEntry } from '../executor/contract.ts'

/** Tracks which of these tasks have their network in the kernel. */
export class AttachmentTasks {
  readonly #ready = new Set<string>()
  readonly #waiters = new Waiters()

  controller(taskId: string, networkSettled: (signal: AbortSignal) => Promise<void>): TaskController {
    return {
      prepare: async (signal) => {
        await networkSettled(signal)
        this.#ready.add(taskId)
        this.#waiters.notify()
      },
      start: () => Promise.resolve(),
      // Never resolves. When the user's container ends, `NetworkAttachments` asks a manager to remove the task.
      wait: (signal) =>
        new Promise((_, reject) => {
          signal.addEventListener('abort', () => reject(signal.reason as Error), { once: true })
        }),
      shutdown: () => Promise.resolve(),
      remove: () => {
        this.#ready.delete(taskId)
        return Promise.resolve()
      },
      facts: () => Promise.resolve({ container: undefined, ports: [] }),
      logs: () => ReadableStream.from<TaskLogEntry>([]),
    }
  }

  /** Resolves when the kernel has the task's network. Rejects with the signal's reason. */
  ready(taskId: string, signal: AbortSignal): Promise<void> {
    return this.#waiters.until(() => this.#ready.has(taskId), signal)
  }
}
