/** Bugs that `--plant NAME` puts into the protocol of replicated volumes, to show that the simulator finds them. */
import type { SourceEdit } from '../kit/edited-source.ts'

const inProtocol = (name: string, find: string | RegExp, put: string): SourceEdit => ({
  file: `src/shared/replication/${name}.ts`,
  find,
  put,
})

export const REPLICATION_PLANTS: Readonly<Record<string, readonly SourceEdit[]>> = {
  'no-lease': [inProtocol('member', 'Math.max(this.#leaseUntilMs, Math.min(...promises))', 'Infinity')],
  /** The protocol gets its times from the caller, so this bug is in the simulated essaimd. */
  'wall-clock-lease': [
    { file: 'test/sim/replication-world.ts', find: 'return this.monotonicMs()\n', put: 'return this.wallMs()\n' },
  ],
  /** A replica stays a standby however far it is behind. */
  'stale-replica': [
    inProtocol('review', '?? Infinity) <= maxLagMs', '?? Infinity) < Infinity'),
    inProtocol('arbiter', '<= (record.terms?.maxLagMs ?? 0)', '< Infinity'),
    inProtocol('takeover', '?.stale === false', ' !== undefined'),
  ],
  /** A new standby may take over before the owner knows it. */
  'unacknowledged-standby': [inProtocol('takeover', 'replica.acknowledged', 'replica.standbySince > 0')],
  /** The owner's confirmation of a new standby does not count. */
  'stalled-standby': [inProtocol('review', '?? 0) >= standbySince', '?? 0) > standbySince')],
  /** A leader grants leases without a majority. */
  'deposed-leader': [
    { file: 'test/sim/replication-leader.ts', find: 'if (this.hasMajority()) this.after', put: 'this.after' },
  ],
  /** A new leader and a restarted standby assume that nothing was granted before. */
  'forgotten-grant': [inProtocol('lease', 'startedAtMs + longestMs * DRIFT_MARGIN', 'startedAtMs')],
  /** They assume that only ordinary leases were granted. */
  'forgotten-long-grant': [
    inProtocol('lease', 'this.#longestMs = Math.max(this.#longestMs, leaseMs)', ''),
    inProtocol('arbiter', 'asked.leaseMs <= record.longestLeaseMs &&', ''),
  ],
  /** A timeout is used although essaimd was stopped before the kernel got it. */
  'late-fence': [inProtocol('lease', 'nowMs + timeoutMs <= deadlineMs', 'true')],
  /** A recovered cluster trusts its store. */
  'trusted-backup': [inProtocol('review', 'awaited.length === 0 && owner?.revoked === false', 'true')],
}
