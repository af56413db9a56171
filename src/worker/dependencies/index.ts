/**
 * Holds the secrets and configs of this node's tasks in memory, and knows which tasks lack their registry credentials.
 * Of these three, only configs are also written to the disk (`state/agent-store.ts`).
 *
 * After a restart, secrets and credentials are missing until a manager has sent them. Tasks that need them wait here.
 * An object that is no longer assigned to this node is removed immediately.
 */
import type { Config, Secret, Task } from '../../../proto/gen/objects.ts'
import { Waiters } from '../../shared/base/waiters.ts'

export interface TaskDependencies {
  readonly secrets: ReadonlyMap<string, Secret>
  readonly configs: ReadonlyMap<string, Config>
}

export class DependencyStore {
  #secrets: ReadonlyMap<string, Secret> = new Map()
  #configs: ReadonlyMap<string, Config> = new Map()
  readonly #withoutAuth = new Set<string>()
  readonly #waiters = new Waiters()

  /** Replaces all secrets and configs. */
  replace(secrets: ReadonlyMap<string, Secret>, configs: ReadonlyMap<string, Config>): void {
    this.#secrets = secrets
    this.#configs = configs
    this.#waiters.notify()
  }

  /** Marks tasks whose registry credentials were not stored and are missing after a restart. */
  authWithheld(taskIds: Iterable<string>): void {
    for (const id of taskIds) this.#withoutAuth.add(id)
  }

  /** Marks a task as complete: a manager has sent it with its credentials. */
  taskConfirmed(taskId: string): void {
    if (this.#withoutAuth.delete(taskId)) this.#waiters.notify()
  }

  /** Resolves with all secrets and configs of the task. Waits until they are here. */
  async dependenciesOf(task: Task, signal: AbortSignal): Promise<TaskDependencies> {
    const container = task.spec?.runtime?.$case === 'container' ? task.spec.runtime.value : undefined
    const secretIds = (container?.secrets ?? []).map((reference) => reference.objectId)
    const configIds = (container?.configs ?? []).map((reference) => reference.objectId)
    await this.#waiters.until(
      () => secretIds.every((id) => this.#secrets.has(id)) && configIds.every((id) => this.#configs.has(id)),
      signal,
    )
    return { secrets: select(this.#secrets, secretIds), configs: select(this.#configs, configIds) }
  }

  /** Resolves when the task's registry credentials are here, or immediately if it has none. */
  authKnown(taskId: string, signal: AbortSignal): Promise<void> {
    return this.#waiters.until(() => !this.#withoutAuth.has(taskId), signal)
  }
}

function select<T>(all: ReadonlyMap<string, T>, ids: readonly string[]): ReadonlyMap<string, T> {
  return new Map(ids.flatMap((id) => (all.has(id) ? [[id, all.get(id) as T]] : [])))
}
