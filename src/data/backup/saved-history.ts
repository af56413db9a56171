/** Saves the audit log and the history as a second file in each snapshot of the cluster's state, and restores them. */
import { rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Readable } from 'node:stream'
import type { SandboxMount } from '../../runtime/confined/index.ts'
import { messageOf } from '../../shared/base/errors.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { Snapshot } from './restic.ts'
import { isCorruption } from './saved-states.ts'
import { STATE, type TargetSession } from './session.ts'

export interface SavedHistoryComponents {
  readonly logger: Logger
  readonly history: {
    export(): AsyncIterable<string>
    /** Skips the records that it has, so it can be repeated. */
    import(file: Readable): Promise<void>
    hasAuditSince(sinceMs: number): Promise<boolean>
  }
}

const HISTORY_FILE = '/history'

export interface WrittenHistory {
  /** For `Restic.saveFiles`. */
  readonly files: readonly SandboxMount[]
  /** Why there is no file. */
  readonly error?: unknown
}

/** Writes the file into a directory. Returns an error instead of throwing it, because the state must still be saved. */
export async function writeHistory(
  { history, logger }: SavedHistoryComponents,
  directory: string,
  signal: AbortSignal,
): Promise<WrittenHistory> {
  const source = join(directory, 'history')
  try {
    await writeFile(source, history.export(), { mode: 0o600, signal })
    return { files: [{ source, target: HISTORY_FILE }] }
  } catch (error) {
    signal.throwIfAborted()
    // On a full disk, restic needs this space.
    await rm(source, { force: true })
    logger.warn({ reason: messageOf(error) }, "this backup of the cluster's state lacks the history")
    return { files: [], error }
  }
}

/**
 * Restores the newest readable history, whichever state was restored: the entries after that state tell what went
 * wrong. Returns the snapshot that had it, or undefined if none has a history.
 *
 * @param states oldest first
 * @throws unavailable `backup-target`, `history-failed`; the error of the oldest snapshot if all are corrupt
 */
export async function restoreHistory(
  { history }: SavedHistoryComponents,
  session: TargetSession,
  states: readonly Snapshot[],
): Promise<Snapshot | undefined> {
  const candidates = states.filter(({ paths }) => paths.includes(HISTORY_FILE))
  for (const state of candidates.toReversed()) {
    try {
      await session.withRestic(STATE, 'read', (restic) =>
        restic.restoreStream(state.id, (file) => history.import(file), HISTORY_FILE),
      )
      return state
    } catch (error) {
      if (!isCorruption(error) || state === candidates[0]) throw error
    }
  }
  return undefined
}
