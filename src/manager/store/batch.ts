/** Splits many small changes into transactions within the store's limits. */
import { hasCode } from '../../shared/base/errors.ts'
import type { NotPromise, Store, WriteView } from './contract.ts'
import { MAX_TRANSACTION_CHANGES } from './limits.ts'

export interface BatchOptions {
  /** Largest number of changes that one item makes. Default 1. */
  readonly changesPerItem?: number
  readonly signal?: AbortSignal
}

/**
 * Runs `write` for each item, with as many items per transaction as the limit of changes allows. A transaction that has
 * too many bytes is split. Resolves with the results in the order of the items. Not atomic: after an error, earlier
 * transactions remain committed.
 *
 * @throws `transaction-too-large` if one item alone is too large. The other items are written first, because a loop
 * would meet the same item in each round, and never get past it
 */
export async function batch<T, R>(
  store: Store,
  items: readonly T[],
  write: (view: WriteView, item: T) => NotPromise<R>,
  options: BatchOptions = {},
): Promise<R[]> {
  const perTransaction = Math.max(1, Math.floor(MAX_TRANSACTION_CHANGES / (options.changesPerItem ?? 1)))
  const results: R[] = []
  const refusals: Error[] = []
  const writeSlice = async (slice: readonly T[]): Promise<void> => {
    try {
      results.push(...(await store.update((view) => slice.map((item) => write(view, item) as R), options.signal)))
    } catch (error) {
      if (!hasCode(error, 'transaction-too-large')) throw error
      const half = slice.length >>> 1
      if (half === 0) refusals.push(error)
      else for (const part of [slice.slice(0, half), slice.slice(half)]) await writeSlice(part)
    }
  }
  for (let at = 0; at < items.length; at += perTransaction) await writeSlice(items.slice(at, at + perTransaction))
  if (refusals[0] !== undefined) throw refusals[0]
  return results
}
