/**
 * Backups of a cluster: the store at one index in an encrypted file, created while the cluster runs. A new cluster can
 * be started from it.
 *
 * - The file contains secrets, the CA's key and join tokens, so it must be protected like a manager's disk. It is
 *   encrypted with a 32-byte key (`SWMBAK-1-<base64>`). The user chooses the key and must store it separately, because
 *   the cluster does not store it.
 * - A file that is incomplete, modified or encrypted with another key is refused before a new cluster is created.
 * - Before creating a backup, the caller must confirm with a majority that this manager has all acknowledged changes
 *   (`readIndex`).
 */
import { StoreTransaction, type BackupRepository, type StoreAction } from '../../../../proto/gen/objects.ts'
import type { Random } from '../../../shared/base/random.ts'
import type { Member } from '../../raft/contract.ts'
import { openNodeDisk, type Disk } from '../../raft/log/index.ts'
import { SnapshotWriter } from '../../raft/log/snapshot-file.ts'
import { framed, objectsIn, unframed } from '../../store/index.ts'
import { backupKeyBytes, openBackup, type OpenedBackup } from './format.ts'

export { backupKeyBytes, openBackup, sealBackup, type BackupMeta } from './format.ts'

/**
 * The new cluster's index starts this far above the backup's. Agents refuse assignments older than those they have
 * seen, and the old cluster continued after the backup. The step is larger than the number of entries that any cluster
 * writes, and still allows 8,000 restores.
 */
const RESTORED_INDEX_STEP = 2 ** 40

/** Returns how often the cluster was restored from a backup. It is right from the restored cluster's first moment. */
export function countRestores(storeIndex: number): number {
  return Math.floor(storeIndex / RESTORED_INDEX_STEP)
}

/** Returns the lists of backups that a file contains. Throws the errors of `openBackup`. */
export async function readRepositories(key: string, file: AsyncIterable<Uint8Array>): Promise<BackupRepository[]> {
  const { chunks } = await openBackup(backupKeyBytes(key), file)
  const found: BackupRepository[] = []
  for await (const { kind, object } of objectsIn(chunks))
    if (kind === 'backupRepository') found.push(object as BackupRepository)
  return found
}

/**
 * Writes the snapshot to an empty Raft directory `dir`, with git, image updates and schedules paused. See
 * `writeRestoredSnapshot`.
 */
export async function writeRestoredLog(
  components: { readonly random: Random },
  { dir, ...place }: { readonly dir: string; readonly key: Uint8Array; readonly self: Member },
  backup: OpenedBackup,
): Promise<void> {
  const chunks = framed(pauseAutomation(unframed(backup.chunks)))
  await writeRestoredSnapshot(components, { ...place, disk: await openNodeDisk(dir) }, { ...backup, chunks })
}

/**
 * Sets the pause in the snapshot itself. A later transaction would come too late for the loops, or never after a crash.
 */
async function* pauseAutomation(transactions: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  for await (const encoded of transactions) {
    const { featureLevel, actions } = StoreTransaction.decode(encoded)
    const hasCluster = actions.some(({ target }) => target?.$case === 'cluster')
    yield hasCluster ? StoreTransaction.encode({ featureLevel, actions: actions.map(withPause) }).finish() : encoded
  }
}

function withPause(action: StoreAction): StoreAction {
  if (action.target?.$case !== 'cluster') return action
  return { ...action, target: { $case: 'cluster', value: { ...action.target.value, automationPaused: true } } }
}

/**
 * Writes the state of a backup as the first snapshot of a new Raft log. `self` becomes the only member, from which
 * other managers receive the state. Then start the node with `force-new-cluster`. Throws the errors of reading the
 * backup.
 */
export async function writeRestoredSnapshot(
  components: { readonly random: Random },
  place: { readonly disk: Disk; readonly key: Uint8Array; readonly self: Member },
  backup: OpenedBackup,
): Promise<void> {
  const { disk } = place
  const meta = { index: backup.meta.index + RESTORED_INDEX_STEP, term: 1, members: [{ ...place.self, learner: false }] }
  const writer = await SnapshotWriter.create(disk, place.key, components.random, meta, 'restored')
  try {
    for await (const chunk of backup.chunks) await writer.write(chunk)
    await writer.finish()
  } catch (error) {
    await writer.abort()
    throw error
  }
}
