/**
 * Calls this node's manager process, and says why if the node has none that serves. `SwarmNode` starts and stops it.
 */
import type { Client } from '@grpc/grpc-js'
import { LocalManagerService, ManagerPhase, type ManagerMetrics } from '../../../proto/gen/local.ts'
import type { Cluster } from '../../../proto/gen/objects.ts'
import type { FaultReport } from '../../../proto/gen/status.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import { swarmLocked } from '../../manager/ca/index.ts'
import { clusterSeenBy, fetchMetrics, hasPlainOverlay, untilServing } from '../manager/requests.ts'
import type { ManagerSupervisor } from '../manager/supervisor.ts'
import type { MembershipLoop } from './membership-loop.ts'
import type { NodeIdentityStore } from './identity-store.ts'
import { copiedNode, managerNotReady, noSwarmForManager, notInSwarm, notLocked, workerNotManager } from './refusals.ts'
import { JOIN_TIMEOUT_MS } from './swarm-entry.ts'

/** Enough for a restarted manager to read its log, unless the log is very long. */
const MANAGER_START_MS = 15_000

interface Components {
  readonly membership: NodeIdentityStore
  readonly supervisor: ManagerSupervisor
  readonly loop: MembershipLoop
  /** Aborted when essaimd stops. */
  readonly stopping: AbortSignal
}

export class OwnManager {
  readonly #membership: NodeIdentityStore
  readonly #supervisor: ManagerSupervisor
  readonly #loop: MembershipLoop
  readonly #stopping: AbortSignal
  #resumed: Promise<void> = Promise.resolve()

  constructor({ membership, supervisor, loop, stopping }: Components) {
    this.#membership = membership
    this.#supervisor = supervisor
    this.#loop = loop
    this.#stopping = stopping
    supervisor.onState((state) => {
      const isRestarting = state === undefined && supervisor.running
      if (isRestarting) this.expectStart()
    })
  }

  /** Begins the wait that the callers of `resumed` share. */
  expectStart(): void {
    this.#resumed = this.ready()
  }

  /**
   * Returns the cluster object from the leader, for `docker info`. Undefined if this node is not a manager or nobody
   * responds in time.
   */
  cluster(): Promise<Cluster | undefined> {
    return clusterSeenBy(this.#supervisor)
  }

  /** Returns undefined if this node is not a manager, or nobody responds in time. */
  hasPlainOverlay(): Promise<boolean | undefined> {
    return hasPlainOverlay(this.#supervisor)
  }

  /** Returns undefined if this node is not a manager, or its manager does not respond in time. */
  metrics(): Promise<ManagerMetrics | undefined> {
    return fetchMetrics(this.#supervisor)
  }

  /** Returns the bugs that the manager process has contained. */
  listFaults(): Promise<readonly FaultReport[]> {
    return this.#supervisor.health.listFaults()
  }

  /** See `ManagerHealth.responds`. */
  responds(): Promise<boolean> {
    return this.#supervisor.health.responds()
  }

  /** See `ManagerHealth.trouble`. '' while the manager is locked, because then that is what a user must hear. */
  get trouble(): string {
    return this.#supervisor.state?.phase === ManagerPhase.LOCKED ? '' : this.#supervisor.health.trouble
  }

  /** Says why no manager process runs. '' if nothing is known. */
  get failure(): string {
    return this.trouble === '' ? this.#supervisor.failure : `the manager process ${this.trouble}`
  }

  /**
   * Returns the channel for calls to the cluster.
   * @throws Docker's error if this node is not a manager or its manager is not ready
   */
  controlChannel(): Client {
    if (!this.#membership.record) throw noSwarmForManager()
    if (this.#membership.record.twin !== undefined) throw copiedNode(this.#membership.record.twin)
    const phase = this.#supervisor.state?.phase
    if (phase === ManagerPhase.LOCKED) throw swarmLocked()
    if (phase === ManagerPhase.RUNNING) return this.#supervisor.channel()
    throw this.#membership.record.role === 'manager' ? managerNotReady() : workerNotManager()
  }

  /**
   * Waits while this node's manager starts, for a limited time. Does not reject: `controlChannel` then reports the
   * problem.
   */
  async ready(signal?: AbortSignal): Promise<void> {
    const isStarting = (phase: ManagerPhase | undefined): boolean =>
      phase === undefined || phase === ManagerPhase.STARTING || phase === ManagerPhase.JOINING
    const { record } = this.#membership
    const isManager = record?.role === 'manager' && record.twin === undefined && !this.#loop.isRemovedFromGroup
    if (!isManager || this.#supervisor.failure !== '' || !isStarting(this.#supervisor.state?.phase)) return
    const limits = [this.#stopping, AbortSignal.timeout(MANAGER_START_MS), ...(signal ? [signal] : [])]
    await whenSettled(this.#supervisor.waitFor(({ phase }) => !isStarting(phase), AbortSignal.any(limits)))
  }

  /**
   * Resolves when a restarted manager serves again, is locked or has failed. Unlike `ready`, all callers share one
   * timeout, so a manager without a majority delays them only just after the restart of essaimd or of its own process.
   */
  resumed(): Promise<void> {
    return this.#resumed
  }

  get pid(): number | undefined {
    return this.#supervisor.pid
  }

  /** Returns an encrypted backup of the cluster as a stream. @throws Docker's error if this node is not a manager */
  snapshot(key: string, signal: AbortSignal): AsyncIterable<{ readonly data: Uint8Array }> {
    this.controlChannel()
    return this.#supervisor.stream(LocalManagerService.snapshot, { key }, signal)
  }

  /** @throws `no-swarm`, `not-locked`, `invalid-unlock-key` */
  async unlock(unlockKey: string): Promise<void> {
    if (!this.#membership.record) throw notInSwarm()
    if (this.#supervisor.state?.phase !== ManagerPhase.LOCKED) throw notLocked()
    await this.#supervisor.call(LocalManagerService.unlock, { unlockKey })
    // The new phase may arrive later than the response.
    const limit = AbortSignal.any([this.#stopping, AbortSignal.timeout(JOIN_TIMEOUT_MS)])
    await this.#supervisor.waitFor(({ phase }) => phase !== ManagerPhase.LOCKED, limit)
    await untilServing(this.#supervisor, JOIN_TIMEOUT_MS, this.#stopping)
  }

  /**
   * Returns '' if the swarm is not autolocked.
   *
   * @throws as `controlChannel`
   */
  async unlockKey(): Promise<string> {
    this.controlChannel()
    return (await this.#supervisor.call(LocalManagerService.getUnlockKey, {})).unlockKey
  }
}
