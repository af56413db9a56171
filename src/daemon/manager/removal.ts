/** Asks other managers whether this node is still a manager of the cluster. */
import type { Clock, Timer } from '../../shared/base/clock.ts'
import { hasCode, ignoreFailedRequest, messageOf } from '../../shared/base/errors.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { CertificateStatus } from '../../../proto/gen/ca.ts'
import { NodeRole } from '../../../proto/gen/objects.ts'
import type { RaftNode } from '../../manager/raft/contract.ts'

/** Longer than an election, so that a manager asks only if it has really lost the others. */
const CHECK_MS = 5_000

/** Asks the first manager that responds what the cluster has stored about this node. */
export type AskStatus = (addresses: readonly string[], signal: AbortSignal) => Promise<CertificateStatus>

/** Returns whether the node was demoted or removed. @throws if no manager can respond */
export async function isNoLongerManager(status: Promise<CertificateStatus>): Promise<boolean> {
  try {
    const { role } = await status
    return role === NodeRole.WORKER
  } catch (error) {
    if (hasCode(error, 'node-removed')) return true
    throw error
  }
}

export interface RemovalWatchComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly raft: Pick<RaftNode, 'status'>
  readonly askStatus: AskStatus
  /** Returns further managers to ask, which this one may not know as members. */
  otherManagers(): Promise<readonly string[]>
  onRemoved(): void
}

/**
 * Detects that this manager was removed from the group while it was down. It then has no leader, and nobody tells it
 * why. So it asks the other managers for its role while it knows no leader.
 *
 * There is a second case: the cluster was recovered from another manager. The managers of the old group may still have
 * a majority and a leader among themselves. So this manager also asks at the addresses of members it cannot reach. A
 * manager of the recovered group may respond there (`RaftSettings.recoveredAtMs`).
 */
export class RemovalWatch {
  readonly #components: RemovalWatchComponents
  readonly #options: { readonly recoveredAtMs: number }
  readonly #stopping = new AbortController()
  #timer: Timer | undefined
  #isAsking = false

  constructor(components: RemovalWatchComponents, options: { readonly recoveredAtMs: number }) {
    this.#components = components
    this.#options = options
  }

  start(): void {
    this.#timer ??= this.#components.clock.every(CHECK_MS, () => {
      if (this.#isAsking) return
      this.#isAsking = true
      void this.#ask().finally(() => (this.#isAsking = false))
    })
  }

  stop(): void {
    this.#timer?.clear()
    this.#stopping.abort(new Error('the membership check was cancelled'))
  }

  async #ask(): Promise<void> {
    const { leader, members, raftId } = this.#components.raft.status()
    const others = members.filter((member) => member.raftId !== raftId)
    const silent = others.filter((member) => !member.reachable).map(({ address }) => address)
    const isRemoved =
      (leader === undefined && (await this.#isNoLongerMember(others.map(({ address }) => address)))) ||
      (await this.#wasRecoveredSince(silent))
    if (isRemoved && !this.#stopping.signal.aborted) this.#components.onRemoved()
  }

  async #isNoLongerMember(members: readonly string[]): Promise<boolean> {
    try {
      const addresses = [...new Set([...members, ...(await this.#components.otherManagers())])]
      if (addresses.length === 0) return false
      const status = this.#components.askStatus(addresses, this.#stopping.signal)
      if (await isNoLongerManager(status)) return true
      // A manager must join again if it was demoted and promoted again, or if a delayed join has replaced its id.
      const { raftId } = await status
      return raftId !== undefined && raftId !== this.#components.raft.status().raftId
    } catch (error) {
      this.#components.logger.debug(
        { error: messageOf(error) },
        'no other manager can confirm that this one is still a member',
      )
      return false
    }
  }

  /**
   * Returns whether the cluster was recovered after this manager's group was formed. Asks every address, because some
   * may also belong to the old group.
   */
  async #wasRecoveredSince(addresses: readonly string[]): Promise<boolean> {
    for (const address of addresses) {
      const status = await this.#components.askStatus([address], this.#stopping.signal).catch(ignoreFailedRequest)
      if ((status?.recoveredAtMs ?? 0) <= this.#options.recoveredAtMs) continue
      this.#components.logger.warn({ address }, 'the cluster was recovered; found a manager of the new raft group')
      return true
    }
    return false
  }
}
