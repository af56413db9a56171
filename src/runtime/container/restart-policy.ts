/** Decides whether and when a container restarts after it has ended. Pure. */
import { computeBackoffMs } from '../../shared/base/backoff.ts'

export interface RestartDecisionInput {
  readonly policy: { readonly name: string; readonly maximumRetryCount: number }
  readonly exitCode: number
  /** Whether a user has stopped or killed the container since its start. */
  readonly stoppedByUser: boolean
  /** Number of restarts so far under this policy. */
  readonly restartCount: number
  /** How long the container ran, milliseconds. */
  readonly ranMs: number
  /** Delay before the last restart in milliseconds; 0 before the first restart. */
  readonly lastDelayMs: number
}

export type RestartDecision = { readonly restart: false } | { readonly restart: true; readonly delayMs: number }

export const FIRST_DELAY_MS = 100
const MAX_DELAY_MS = 60_000
/** A container that ran at least this long did not fail at its start: the delay starts again at its minimum. */
export const HEALTHY_RUN_MS = 10_000

export function decideRestart(input: RestartDecisionInput): RestartDecision {
  if (input.stoppedByUser || !wantsRestart(input)) return { restart: false }
  return { restart: true, delayMs: nextRestartDelayMs(input.ranMs, input.lastDelayMs) }
}

/** Returns the next delay of Docker's backoff. `lastDelayMs` is 0 before the first restart. */
export function nextRestartDelayMs(ranMs: number, lastDelayMs: number): number {
  if (ranMs >= HEALTHY_RUN_MS || lastDelayMs === 0) return FIRST_DELAY_MS
  // The callers keep the last delay instead of a count, so the backoff continues from that.
  return computeBackoffMs({ firstMs: lastDelayMs, maxMs: MAX_DELAY_MS }, 2)
}

function wantsRestart({ policy, exitCode, restartCount }: RestartDecisionInput): boolean {
  switch (policy.name) {
    case 'always':
    case 'unless-stopped':
      return true
    case 'on-failure':
      return exitCode !== 0 && (policy.maximumRetryCount === 0 || restartCount < policy.maximumRetryCount)
    default:
      return false
  }
}

/**
 * Returns whether a stopped container starts when the daemon starts. With `always`, it starts even if a user stopped
 * it, as in Docker.
 */
export function startsWithDaemon(policyName: string, stoppedByUser: boolean, exitCode: number): boolean {
  if (policyName === 'always') return true
  if (policyName === 'unless-stopped') return !stoppedByUser
  return policyName === 'on-failure' && exitCode !== 0 && !stoppedByUser
}
