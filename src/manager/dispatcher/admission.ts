/** Delays an agent's session until this manager's copy of the store is recent enough to serve it. */
import { sleepUnlessAborted, type Clock } from '../../shared/base/clock.ts'
import { notFound, unavailable, type EssaimError } from '../../shared/base/errors.ts'
import type { ReadView, Store } from '../store/contract.ts'
import type { DispatcherComponents } from './contract.ts'

/**
 * How long a follower may need to apply the index that the agent has already seen, or the creation of the agent's node.
 */
const CATCH_UP_MS = 2_000

const CONFIRM_RETRY_MS = 250

interface Components {
  readonly store: Store
  readonly clock: Clock
}

/**
 * Resolves when this copy of the store contains the node and the index that its agent has seen. Rejects with
 * `store-behind` or `node-not-found` if that takes too long or `gone` aborts.
 */
export async function untilServable(
  components: Components,
  agent: { readonly nodeId: string; readonly seenStoreIndex: number },
  gone: AbortSignal,
): Promise<void> {
  await caughtUp(components, agent.seenStoreIndex, gone)
  await nodeKnown(components, agent.nodeId, gone)
}

/**
 * Resolves with true when a leader has confirmed that this copy of the store is up to date, or with false when `gone`
 * aborts. A manager that has just started still has tasks in its store that the leader has replaced.
 */
export async function untilConfirmed(
  { clock, readIndex }: Pick<DispatcherComponents, 'clock' | 'readIndex'>,
  gone: AbortSignal,
): Promise<boolean> {
  while (!gone.aborted) {
    // eslint-disable-next-line essaim/no-discarded-errors -- the loop retries
    if (
      await readIndex(gone).then(
        () => true,
        () => false,
      )
    )
      return true
    await sleepUnlessAborted(clock, CONFIRM_RETRY_MS, gone)
  }
  return false
}

async function caughtUp(components: Components, storeIndex: number, gone: AbortSignal): Promise<void> {
  const { store, clock } = components
  if (store.view((view) => view.index) >= storeIndex) return
  const late = unavailable('store-behind', `this manager has not applied index ${storeIndex} yet`)
  await within(clock, late, gone, (signal) => store.waitForIndex(storeIndex, signal))
}

async function nodeKnown(components: Components, nodeId: string, gone: AbortSignal): Promise<void> {
  const { store, clock } = components
  const known = (view: ReadView): boolean => view.get('node', nodeId) !== undefined
  if (store.view(known)) return
  const missing = notFound('node-not-found', `node ${nodeId} is not in the cluster`)
  let unsubscribe = (): void => undefined
  try {
    await within(
      clock,
      missing,
      gone,
      () =>
        new Promise<void>((resolve) => {
          unsubscribe = store.onCommit(() => {
            if (store.view(known)) resolve()
          })
        }),
    )
  } finally {
    unsubscribe()
  }
}

/** Waits for at most CATCH_UP_MS, then rejects with `late`. */
async function within(
  clock: Clock,
  late: EssaimError,
  gone: AbortSignal,
  wait: (signal: AbortSignal) => Promise<void>,
): Promise<void> {
  // An already aborted signal sends no further event.
  if (gone.aborted) throw late
  const expired = new AbortController()
  const timer = clock.after(CATCH_UP_MS, () => expired.abort())
  const signal = AbortSignal.any([gone, expired.signal])
  try {
    await Promise.race([
      wait(signal).catch(() => {
        throw late
      }),
      new Promise<never>((_, reject) => signal.addEventListener('abort', () => reject(late), { once: true })),
    ])
  } finally {
    timer.clear()
  }
}
