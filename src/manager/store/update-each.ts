/** Writes many objects, each in a transaction of its own. The store combines them into few entries. */
import type { Store, WriteView } from './contract.ts'

/** Limit of transactions that one caller queues at a time. Other writers wait behind at most five entries. */
const QUEUED_TRANSACTIONS = 1_000

/**
 * Runs `write` for each item. Not atomic: if it fails for an item, the others are still written.
 *
 * @throws the first error of an item, after the last item. An error of Raft is thrown immediately
 */
export async function updateEach<T>(
  store: Store,
  items: readonly T[],
  write: (view: WriteView, item: T) => void,
  signal?: AbortSignal,
): Promise<void> {
  const errors: unknown[] = []
  for (let at = 0; at < items.length; at += QUEUED_TRANSACTIONS) {
    const queued = items.slice(at, at + QUEUED_TRANSACTIONS)
    const failures = await Promise.all(queued.map((item) => store.attempt((view) => write(view, item), signal)))
    for (const failure of failures) if (failure !== undefined) errors.push(failure.error)
  }
  if (errors.length > 0) throw errors[0]
}
