/** Deletes containers that have ended. */
import { untilDiskResponds } from '../../shared/base/disk-gate.ts'
import { isSystemError, messageOf } from '../../shared/base/errors.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import type { Container } from '../container.ts'
import { retryLater, syncRecord, timed, type EngineContext } from '../context.ts'
import { rememberDirectories } from '../files/host-sources.ts'
import { snapshotIdsOf } from '../files/image-mounts.ts'
import { releaseVolumes } from '../files/volumes.ts'
import type { ExecTable } from '../io/exec.ts'
import type { LogForwarding } from '../io/log-forwarding.ts'
import { offerLog } from '../io/output.ts'
import { removeStackCgroups } from '../stack-cgroups.ts'

export class Eraser {
  readonly #context: EngineContext
  readonly #execs: ExecTable
  readonly #forwarding: LogForwarding

  constructor(context: EngineContext, execs: ExecTable, forwarding: LogForwarding) {
    this.#context = context
    this.#execs = execs
    this.#forwarding = forwarding
  }

  /** Deletes a container with `AutoRemove` in the background.  */
  autoRemove(container: Container): void {
    // Another caller is already removing the container.
    if (container.removing) return
    container.removing = true
    void whenSettled(container.queue.run(() => this.erase(container, { volumes: true })))
  }

  /** Deletes an exited container with all its files. A failure is thrown, and also retried. */
  async erase(container: Container, options: { readonly volumes: boolean }): Promise<void> {
    const { id } = container
    try {
      await timed(this.#context, 'delete', () => this.#erase(container, options))
    } catch (error) {
      container.removing = false
      retryLater(this.#context, { action: 'remove', id, error }, () =>
        container.queue.run(() => this.#erase(container, options)),
      )
      throw error
    }
  }

  async #erase(container: Container, options: { readonly volumes: boolean }): Promise<void> {
    const { records, exits, containerIndex, events } = this.#context
    if (containerIndex.find(container.id) !== container) return
    const services = this.#context.options
    this.#execs.forgetContainer(container)
    container.restartTimer?.clear()
    container.progress.status = 'removing'
    if (container.facts.hostConfig.AutoRemove) await untilDiskResponds(services.dataRoot)
    else await records.note(container.record)
    // After a power failure, the next start completes the removal, and does not run the container on its remaining
    // files.
    await syncRecord(this.#context, container)
    await this.#forwarding.finish(container.id)
    await container.copies.end(services.clock)
    for (const id of snapshotIdsOf(container.id, container.mounts)) await services.snapshots.remove(id)
    releaseVolumes(services.volumes, container.id, container.mounts)
    if (options.volumes) await this.#removeAnonymousVolumes(container)
    exits.discard(container.id)
    await rememberDirectories(this.#context, container)
    await offerLog(this.#context, container)
    await records.remove(container.id)
    containerIndex.remove(container)
    removeStackCgroups(this.#context, container)
    container.hub.finish()
    events.container(container, 'destroy')
    container.removed({ exitCode: container.progress.exitCode })
  }

  async #removeAnonymousVolumes(container: Container): Promise<void> {
    const { volumes, logger } = this.#context.options
    for (const mount of container.mounts) {
      if (!mount.anonymous || mount.name === undefined) continue
      try {
        await volumes.remove(mount.name, { force: false })
      } catch (error) {
        if (isSystemError(error)) throw error
        logger.debug({ volume: mount.name, reason: messageOf(error) }, 'cannot remove an anonymous volume')
      }
    }
  }
}
