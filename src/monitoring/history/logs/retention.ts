/** Decides which files of the archive are deleted. Pure. */
import TinyQueue from 'tinyqueue'

/** A small file counts as this much, which also limits the number of files that a crash loop leaves. */
export const MIN_FILE_BYTES = 16 * 1_024

export interface KeptFile {
  /** Who pays for the file. The name of a service outlasts its id, so removing and creating it gains nothing. */
  readonly service: string
  readonly bytes: number
  readonly lastMs: number
}

/**
 * Returns the files that are too old, and then, until the rest fits, the oldest file of the service that uses the most.
 * So a service loses nothing while it uses less than an equal share.
 */
export function planDeletions<File extends KeptFile>(
  files: readonly File[],
  limits: { readonly maxBytes: number; readonly oldestMs: number },
): readonly File[] {
  const cost = (file: File): number => Math.max(file.bytes, MIN_FILE_BYTES)
  const deleted = files.filter(({ lastMs }) => lastMs < limits.oldestMs)
  const kept = files.filter(({ lastMs }) => lastMs >= limits.oldestMs).sort((a, b) => b.lastMs - a.lastMs)
  const accounts = [...Map.groupBy(kept, ({ service }) => service).values()].map((newestFirst) => ({
    newestFirst,
    bytes: newestFirst.reduce((sum, file) => sum + cost(file), 0),
  }))
  let total = accounts.reduce((sum, { bytes }) => sum + bytes, 0)
  const largestFirst = new TinyQueue(accounts, (a, b) => b.bytes - a.bytes)
  while (total > limits.maxBytes) {
    const account = largestFirst.pop()
    const file = account?.newestFirst.pop()
    if (account === undefined || file === undefined) break
    deleted.push(file)
    account.bytes -= cost(file)
    total -= cost(file)
    largestFirst.push(account)
  }
  return deleted
}
