/**
 * Restores volumes from a manager: starts the operation, serves the backup to the working node, and waits for the
 * result.
 */
import { DumpReader, type StartedRestore, type StartRestoreRequest } from '../../../proto/gen/backup.ts'
import type { BackupChoice, BackupSettings, Volume } from '../../../proto/gen/objects.ts'
import type { RestoredVolume } from '../../shared/api-types/backups.ts'
import type { ControlClient } from '../../shared/peer/control-client.ts'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { failedPrecondition, hasClass, notFound, permissionDenied } from '../../shared/base/errors.ts'
import { KeyedQueue } from '../../shared/base/lifecycle.ts'
import type { PeerContext, ReplyOf, RequestOf, StreamContext } from '../../shared/peer/index.ts'
import { derivePassword } from './keys.ts'
import { TargetSession } from './session.ts'
import type { Workspace } from './workspace.ts'

export interface RestoreComponents {
  readonly clock: Clock
  readonly control: ControlClient
  readonly workspace: Workspace
  nodeId(): string
}

const POLL_MS = 250

type Waiting = Pick<RestoreComponents, 'clock' | 'control'>

/**
 * Restores volumes from backups or restore points, and resolves when the data is in place. Aborting the signal stops
 * only the wait, not the restore.
 *
 * @throws failed-precondition `restore-failed`; the leader's error if it rejects the request
 */
export async function restoreVolumes(
  components: Waiting,
  request: StartRestoreRequest,
  signal: AbortSignal,
): Promise<readonly RestoredVolume[]> {
  const started = await components.control.startRestore(request, signal)
  if (!request.dryRun) await awaitRestore(components, started, signal)
  return started.volumes.map(({ name, hostname, timeMs, keptAs, stack, warning, undoPoint }) => ({
    Name: name,
    Node: hostname,
    Time: new Date(timeMs).toISOString(),
    KeptAs: keptAs,
    Stack: stack,
    ...(warning !== '' && { Warning: warning }),
    ...(undoPoint !== '' && { UndoPoint: undoPoint }),
  }))
}

async function awaitRestore(
  components: Waiting,
  { operationId, volumes }: StartedRestore,
  signal: AbortSignal,
): Promise<void> {
  const { control } = components
  const until = (volumeId: string, isDone: (volume: Volume) => boolean) =>
    awaitVolume(components, volumeId, isDone, signal)
  const ended = await Promise.all(
    volumes.map(({ volumeId }) => until(volumeId, ({ operation }) => operation?.id !== operationId)),
  )
  const failure = ended.flatMap(({ failures }) => failures).find((each) => each.operationId === operationId)
  if (failure) {
    // Remove the volumes that were created for this restore, and have never had data.
    for (const { id } of ended.filter(({ dataId }) => dataId === ''))
      await control.removeVolume({ reference: id, force: true }, signal)
    const names = volumes.map(({ name }) => name).join(', ')
    throw failedPrecondition('restore-failed', `cannot restore ${names}, nothing was changed: ${failure.reason}`)
  }
  // Wait for the node's report, because the node puts the data in place only after the commit.
  for (const { volumeId } of volumes)
    await until(volumeId, ({ former, sizeBytes }) => former.at(-1)?.released ?? sizeBytes >= 0)
}

async function awaitVolume(
  { clock, control }: Waiting,
  volumeId: string,
  isDone: (volume: Volume) => boolean,
  signal: AbortSignal,
): Promise<Volume> {
  for (;;) {
    try {
      const { volume } = await control.getRestore({ volumeId }, signal)
      if (volume && isDone(volume)) return volume
    } catch (error) {
      // Keep polling, because the restore continues across a leader election.
      if (!hasClass(error, 'unavailable')) throw error
    }
    await sleep(clock, POLL_MS, signal)
  }
}

/** Serves backups to the working node of a restore, and rejects requests from all other nodes. */
export class RestoreServer {
  readonly #components: RestoreComponents
  /**
   * Allows one stream at a time per node and volume, so that a worker cannot start unlimited processes on this manager.
   */
  readonly #streams = new KeyedQueue()

  constructor(components: RestoreComponents) {
    this.#components = components
  }

  /**
   * Handles `backup.restore`: returns the repository's password, the manager that serves it, and the task that loads a
   * dump.
   *
   * @throws permission-denied `no-permit`
   */
  async describe(request: RequestOf<'backup.restore'>, context: PeerContext): Promise<ReplyOf<'backup.restore'>> {
    const { choice, settings, reader } = await this.#authorise(request, context)
    return {
      password: derivePassword(settings.recoveryKey, choice.repository),
      nodeId: settings.target?.nodeId || this.#components.nodeId(),
      reader: reader && Buffer.from(DumpReader.encode(reader).finish()).toString('base64'),
    }
  }

  /**
   * Handles `backup.restore-stream`: gives the working node read access to the repository.
   *
   * @throws permission-denied `no-permit`; failed-precondition `backups-off`; not-found `no-backup`; unavailable
   *   `backup-target`
   */
  serve(request: RequestOf<'backup.restore'>, context: StreamContext): Promise<void> {
    const { signal } = context
    return this.#streams.run(`${context.caller.nodeId} ${request.volumeId}`, async () => {
      const {
        choice,
        settings: { target, recoveryKey },
      } = await this.#authorise(request, context)
      if (target === undefined) throw failedPrecondition('backups-off', 'the cluster has no backup target')
      await using session = await TargetSession.open({
        target,
        recoveryKey,
        workspace: this.#components.workspace,
        signal,
      })
      if (!(await session.snapshotIds(choice.repository)).has(choice.backup?.snapshotId ?? ''))
        throw notFound('no-backup', `${target.url} does not have this backup`)
      // A listing may work while downloads fail. Once the stream is accepted, no such error can reach the node.
      await session.exists(choice.repository)
      await session.withGateway(choice.repository, 'read', (gateway) => gateway.serve(context.accept()))
    })
  }

  async #authorise(
    request: RequestOf<'backup.restore'>,
    { caller, signal }: PeerContext,
  ): Promise<{ choice: BackupChoice; settings: BackupSettings; reader: DumpReader | undefined }> {
    const { control } = this.#components
    const { volume, reader } = await control.getRestore(request, signal)
    const { nodeId, kind } = volume?.operation ?? {}
    if (nodeId !== caller.nodeId || kind?.$case !== 'restore')
      throw permissionDenied('no-permit', 'this node is not restoring that volume')
    const { settings } = await control.getBackups({}, signal)
    return { choice: kind.value, settings: settings as BackupSettings, reader }
  }
}
