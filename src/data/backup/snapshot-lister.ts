/** Tells other managers which backups the target has now. The store knows only what the last job has found. */
import { failedPrecondition } from '../../shared/base/errors.ts'
import { SerialQueue, untilAborted } from '../../shared/base/lifecycle.ts'
import type { RestoreComponents } from './restores.ts'
import { TargetSession } from './session.ts'

type Components = Pick<RestoreComponents, 'control' | 'workspace'>

export class SnapshotLister {
  readonly #components: Components
  /** Any deployer can cause requests, and each starts a process. So they wait for each other. */
  readonly #requests = new SerialQueue()

  constructor(components: Components) {
    this.#components = components
  }

  /**
   * Handles `backup.list-snapshots`.
   *
   * @throws failed-precondition `backups-off`; the errors of `TargetSession.open` and `requireEnabled`
   */
  list(repositories: readonly string[], signal: AbortSignal): Promise<readonly string[]> {
    const { control, workspace } = this.#components
    return this.#requests.run(async () => {
      signal.throwIfAborted()
      const { settings: { target, recoveryKey = '' } = {} } = await control.getBackups({}, signal)
      if (target === undefined) throw failedPrecondition('backups-off', 'the cluster has no backup target')
      await using session = await TargetSession.open({ target, recoveryKey, workspace, signal })
      return await untilAborted(listSnapshots(session, repositories), signal)
    })
  }
}

async function listSnapshots(session: TargetSession, repositories: readonly string[]): Promise<readonly string[]> {
  await session.requireEnabled()
  const ids: string[] = []
  for (const repository of repositories) for (const id of await session.snapshotIds(repository)) ids.push(id)
  return ids
}
