/**
 * Makes reads linearizable: they include every change that was acknowledged before they began. A majority confirms the
 * leader first (Raft thesis 6.4).
 *
 * After a partition or a pause, a manager may believe for up to an election timeout that it is still the leader. The
 * Raft node confirms all waiting reads in one round, so many reads cost as much as one.
 */
import { hasCode } from '../../shared/base/errors.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import { onlyReads } from '../../shared/peer/authorisation.ts'
import type { CallContext, MountedService, UnaryHandler } from '../rpc/contract.ts'
import { noLeader } from '../rpc/leader-proxy.ts'

/**
 * How long a read that allows stale data waits for a majority. While there is one, it sees the client's own changes.
 */
const STALE_AFTER_MS = 1_000

/**
 * Wraps the read methods of a service. `confirm` resolves when the local state contains every change that was
 * acknowledged before the call.
 */
export function linearizable(
  service: MountedService,
  confirm: (signal: AbortSignal) => Promise<unknown>,
): MountedService {
  const handlers: Record<string, MountedService['handlers'][string]> = { ...service.handlers }
  for (const [name, method] of Object.entries(service.definition)) {
    const handler = handlers[name] as UnaryHandler<unknown, unknown> | undefined
    if (handler === undefined || method.requestStream || method.responseStream || !onlyReads(method.path)) continue
    handlers[name] = async (request: unknown, call: CallContext) => {
      if (call.allowsStale) await whenSettled(confirm(AbortSignal.timeout(STALE_AFTER_MS)))
      else await confirmed(confirm, call.signal)
      return handler(request, call)
    }
  }
  return { definition: service.definition, handlers }
}

/** Reports a missing majority as a missing leader. */
async function confirmed(confirm: (signal: AbortSignal) => Promise<unknown>, signal: AbortSignal): Promise<void> {
  try {
    await confirm(signal)
  } catch (error) {
    throw hasCode(error, 'no-quorum') ? noLeader() : error
  }
}
