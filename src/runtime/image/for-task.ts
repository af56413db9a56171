/**
 * Fetches a task's image: first from other nodes, then from the registry.
 *
 * A node that does not respond may still have the image. It may be busy, or it may have joined so recently that its
 * address is not known yet. Therefore the nodes are asked again after the registry has failed.
 */
import { computeBackoffMs, type BackoffSchedule } from '../../shared/base/backoff.ts'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { dataLoss, hasClass, hasCode, messageOf, permissionDenied, unavailable } from '../../shared/base/errors.ts'
import type { Logger } from '../../shared/base/logger.ts'

/**
 * How long the nodes are asked again. Within this time, a stopped manager is replaced, an overloaded machine responds,
 * and a new node's address reaches all nodes.
 */
const RETRY_FOR_MS = 15_000
const RETRY_BACKOFF: BackoffSchedule = { firstMs: 250, maxMs: 2_000 }

export interface ImageSources<T> {
  readonly clock: Clock
  readonly signal: AbortSignal | undefined
  readonly logger: Logger
  /**
   * Asks all nodes that are known now.
   *
   * @throws unavailable when a node could not be asked; any other error when no node has the image
   */
  fromNodes(): Promise<T>
  fromRegistry(): Promise<T>
}

/**
 * Fetches the image from a node or the registry.
 *
 * @throws `no-space` when a node has the image but this node has no room for it
 * @throws data-loss `image-damaged` when the registry fails and a node has a corrupt copy
 * @throws permission-denied `image-refused` when the registry fails and a node refuses the ticket (the task's
 *   permission to fetch this image)
 * @throws unavailable `image-not-found-yet` when a node has still not responded after 15 s
 * @throws the registry's error otherwise; immediately when every node has responded
 */
export async function fetchForTask<T>({ clock, signal, logger, fromNodes, fromRegistry }: ImageSources<T>): Promise<T> {
  const nodes = await attempt(fromNodes, signal)
  if ('image' in nodes) return nodes.image
  if (hasCode(nodes.error, 'no-space')) throw nodes.error
  const registry = await attempt(fromRegistry, signal)
  if ('image' in registry) return registry.image
  const deadlineMs = clock.monotonicMs() + RETRY_FOR_MS
  let nodesError = nodes.error
  if (isUnavailable(nodesError))
    logger.info(
      { registry: messageOf(registry.error), reason: messageOf(nodesError) },
      'no node has provided the image; retrying',
    )
  for (let failures = 1; isUnavailable(nodesError); failures += 1) {
    const pauseMs = computeBackoffMs(RETRY_BACKOFF, failures)
    if (clock.monotonicMs() + pauseMs > deadlineMs)
      throw unavailable('image-not-found-yet', `${messageOf(registry.error)}; ${messageOf(nodesError)}`, {
        cause: registry.error,
      })
    await sleep(clock, pauseMs, signal)
    const again = await attempt(fromNodes, signal)
    if ('image' in again) return again.image
    nodesError = again.error
  }
  throw failureOf(nodesError, registry.error)
}

/** Returns the registry's error, unless a node had a corrupt copy or refused the ticket. */
function failureOf(ofNodes: unknown, cause: unknown): unknown {
  const message = `${messageOf(ofNodes)}; from the registry: ${messageOf(cause)}`
  if (hasCode(ofNodes, 'peer-damaged')) return dataLoss('image-damaged', message, { cause })
  return hasCode(ofNodes, 'ticket-refused') ? permissionDenied('image-refused', message, { cause }) : cause
}

async function attempt<T>(
  fetch: () => Promise<T>,
  signal: AbortSignal | undefined,
): Promise<{ readonly image: T } | { readonly error: unknown }> {
  try {
    return { image: await fetch() }
  } catch (error) {
    signal?.throwIfAborted()
    return { error }
  }
}

function isUnavailable(error: unknown): boolean {
  return hasClass(error, 'unavailable')
}
