/** Checks that the backups in a volume's history could be restored now. */
import type { VolumeHistoryEntry } from '../../shared/api-types/volume-history.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { toSafeText } from '../../shared/base/safe-text.ts'
import type { HistoryCall, HistoryComponents } from './index.ts'

/** After this time, the target counts as unreachable. */
const TARGET_TIMEOUT_MS = 15_000

/** Returns a clause that says why some of the backups among the entries are not available; undefined if all are. */
export async function findTargetProblem(
  { control, peers, nodeId }: HistoryComponents & { readonly nodeId: string },
  entries: readonly VolumeHistoryEntry[],
  { deployer, signal }: HistoryCall,
): Promise<string | undefined> {
  const backups = entries.filter(({ Kind }) => Kind === 'backup')
  if (backups.length === 0) return undefined
  const { settings, items } = await control.getBackups({}, signal)
  const repositories = items.flatMap(({ repository }) =>
    repository && backups.some(({ VolumeID }) => VolumeID === repository.volume?.id) ? repository.id : [],
  )
  const managerId = settings?.target?.nodeId || nodeId
  try {
    const options = { signal, timeoutMs: TARGET_TIMEOUT_MS }
    const ids = await peers.call(managerId, 'backup.list-snapshots', { repositories }, options)
    const missing = backups.map(({ ID }) => ID).filter((prefix) => !ids.some((id) => id.startsWith(prefix)))
    return missing.length === 0 ? undefined : `the backup target no longer has ${missing.join(', ')}`
  } catch (error) {
    signal.throwIfAborted()
    // Errors may quote the target and its responses.
    const reason = deployer ? 'an admin can see the reason with the same command' : toSafeText(messageOf(error))
    return `the backup target cannot be read: ${reason}`
  }
}
