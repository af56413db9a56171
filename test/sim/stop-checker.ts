/**
 * Checks what a stop promises, from the user's commands and the containers' starts:
 *
 * 1. Once a stop has succeeded, no container of the service starts until the user asks for that.
 * 2. Once the user has deployed a stopped service, no earlier image of it starts until the user asks for that image.
 *
 * The tag of each image is a number, and a newer image has a higher one.
 */
import type { Service, Task, TaskSpec } from '../../proto/gen/objects.ts'
import type { ReleaseScene } from './release-scene.ts'

export const versionOf = (spec: TaskSpec | undefined): number =>
  spec?.runtime?.$case === 'container' ? Number(spec.runtime.value.image.split(':')[1]) : NaN

interface OldestCode {
  readonly version: number
  /** The release has given the service this version. Until then, a start may be a request for the earlier one. */
  isWritten: boolean
}

export class StopChecker {
  readonly #scene: ReleaseScene
  /** The ids of the services whose stop has succeeded. */
  readonly #stopped = new Set<string>()
  /** By service id. */
  readonly #oldestCode = new Map<string, OldestCode>()
  /** The ids of the tasks for which the user was promised nothing. */
  readonly #exempt = new Set<string>()

  constructor(scene: ReleaseScene) {
    this.#scene = scene
  }

  /** @param warning names the nodes that are down, and may still run a task */
  stopped({ id: serviceId }: Service, warning = ''): void {
    this.#stopped.add(serviceId)
    const nodeIds: readonly string[] = warning.match(/\bw\d+\b/g) ?? []
    for (const { id, nodeId } of this.#scene.view.tasks({ serviceId }))
      if (nodeIds.includes(nodeId)) this.#exempt.add(id)
    for (const worker of this.#scene.cluster.workers)
      for (const task of worker.running().flatMap((id) => worker.startedTasks.get(id) ?? []))
        if (task.serviceId === serviceId) this.checkMayRun(task)
  }

  /** Call this before each command of the user. */
  observe(): void {
    const { view } = this.#scene
    for (const [id, oldest] of this.#oldestCode)
      oldest.isWritten ||= versionOf(view.get('service', id)?.spec?.task) === oldest.version
  }

  /** Call this before the user sends a release. It returns what to call if the leader accepts that. */
  deploying({ id }: Service, version: number): () => void {
    const wasStopped = this.#stopped.has(id)
    this.starting(id)
    return () => {
      if (wasStopped) this.#oldestCode.set(id, { version, isWritten: false })
    }
  }

  starting(serviceId: string): void {
    this.#stopped.delete(serviceId)
    if (this.#oldestCode.get(serviceId)?.isWritten === false) this.#oldestCode.delete(serviceId)
  }

  rollingBack(serviceId: string, version: number): void {
    if (version < (this.#oldestCode.get(serviceId)?.version ?? 0)) this.#oldestCode.delete(serviceId)
  }

  checkMayRun(task: Task): void {
    const { checkers } = this.#scene
    if (this.#exempt.has(task.id)) return
    const what = `${task.nodeId} runs ${task.annotations?.name ?? ''}`
    if (this.#stopped.has(task.serviceId)) checkers.found(`${what}, although it was stopped`)
    const version = versionOf(task.spec)
    const oldest = this.#oldestCode.get(task.serviceId)?.version ?? 0
    if (version < oldest)
      checkers.found(`${what} with version ${version}, although version ${oldest} was deployed after a stop`)
  }
}
