/**
 * Brings a manager into its Raft group. It restarts with its log, creates a new or restored cluster, or asks the
 * members to add it.
 */
import path from 'node:path'
import { computeBackoffMs, type BackoffSchedule } from '../../shared/base/backoff.ts'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import {
  dataLoss,
  EssaimError,
  failedPrecondition,
  hasClass,
  ignoreFailedRequest,
  messageOf,
} from '../../shared/base/errors.ts'
import { FEATURE_LEVEL } from '../../shared/base/feature-level.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { Random } from '../../shared/base/random.ts'
import { ManagerPhase } from '../../../proto/gen/local.ts'
import { MembershipService, type JoinReply } from '../../../proto/gen/membership.ts'
import type { Cluster, Node } from '../../../proto/gen/objects.ts'
import { fetchCertificateStatus } from '../../manager/ca/index.ts'
import type { Member, RaftKeys, RaftStart } from '../../manager/raft/contract.ts'
import { missingKeys } from '../../manager/raft/log/errors.ts'
import { callUnary, openManagerChannel } from '../../manager/rpc/index.ts'
import { bootstrapCluster, FIRST_RAFT_ID } from './bootstrap.ts'
import {
  otherManagersOf,
  readMemberRecord,
  removeMemberRecord,
  writeMemberRecord,
  type BootstrapRequest,
  type ManagerConfiguration,
  type MemberRecord,
  type RestoreRequest,
} from './configuration.ts'
import type { ManagerSecrets } from './secrets.ts'
import type { StateBoard } from './state.ts'
import { newRaftKey } from './raft-key-file.ts'
import { isNoLongerManager } from './removal.ts'
import { removeDirectory } from '../node/remove-directory.ts'

/** Timeout for one manager to add this one to the group. */
const ADD_TIMEOUT_MS = 15_000
/** Pause between attempts to be added to the Raft group. Attempts continue until essaimd stops the process. */
const JOIN_BACKOFF: BackoffSchedule = { firstMs: 500, maxMs: 10_000 }

/** The data that a manager needs to join the Raft group. */
export interface GroupAdmission {
  readonly self: Member
  readonly start: RaftStart
  /** See `RaftSettings`. */
  readonly recoveredAtMs: number
  readonly keys: RaftKeys
  readonly seed?: { readonly cluster: Cluster; readonly node: Node }
  /**
   * Set if the cluster comes from a backup. This node is then new to the cluster, and its other managers no longer
   * exist.
   */
  readonly restored?: Node
}

export interface EntryComponents {
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
  readonly board: StateBoard
  readonly secrets: ManagerSecrets
}

export interface EntryOptions {
  readonly configuration: ManagerConfiguration
  readonly certificatesDir: string
  readonly forceNewCluster: boolean
}

export class GroupEntry {
  readonly #components: EntryComponents
  readonly #options: EntryOptions
  readonly #stopping: AbortSignal

  /** @param stopping ends the attempts to be added */
  constructor(components: EntryComponents, options: EntryOptions, stopping: AbortSignal) {
    this.#components = components
    this.#options = options
    this.#stopping = stopping
  }

  /**
   * Prepares this manager to enter the group. It restarts with its log, or else follows `configuration.start`.
   *
   * @throws failed-precondition `manager-no-more` if this node is now a worker
   * @throws data-loss `raft-keys-missing`, `certificate-missing`
   */
  async prepare(): Promise<GroupAdmission> {
    const { stateDir, start } = this.#options.configuration
    // The configuration says `restore` until the cluster works. So an interrupted restore starts again, because its log
    // may lack the first entries.
    if (start.kind === 'restore') return this.#restore(start)
    // A demotion was interrupted after the new certificate was written.
    if (this.#components.secrets.identity?.role === 'worker')
      throw failedPrecondition('manager-no-more', 'this node has the certificate of a worker')
    const record = await readMemberRecord(stateDir)
    if (record) return this.#restart(record)
    switch (start.kind) {
      case 'bootstrap':
        return this.#bootstrap(start)
      case 'join':
        return this.#join()
    }
  }

  /**
   * Prepares a restart. A recovery (`forceNewCluster`) is recorded later by `noteRecovery`, once its first entries are
   * on the disk. Until then, the log belongs to the old group.
   */
  #restart({ raftId, recoveredAtMs }: MemberRecord): GroupAdmission {
    const { clock, secrets } = this.#components
    const { keys } = secrets
    if (!keys) throw missingKeys()
    if (!this.#options.forceNewCluster)
      return { self: this.#self(raftId), keys, start: { mode: 'restart' }, recoveredAtMs }
    return {
      self: this.#self(raftId),
      keys,
      start: { mode: 'force-new-cluster' },
      recoveredAtMs: Math.max(clock.wallMs(), recoveredAtMs + 1),
    }
  }

  /** Records a recovery. Call this when the first entries of the recovered group are on the disk. */
  async noteRecovery({ self, recoveredAtMs }: GroupAdmission): Promise<void> {
    if (this.#options.forceNewCluster)
      await writeMemberRecord(this.#options.configuration.stateDir, { raftId: self.raftId, recoveredAtMs })
  }

  async #bootstrap(start: BootstrapRequest): Promise<GroupAdmission> {
    const { configuration, certificatesDir } = this.#options
    const made = await bootstrapCluster(this.#components, start, {
      address: configuration.advertiseAddress,
      certificatesDir,
    })
    const keys = { current: newRaftKey() }
    await this.#components.secrets.storeFirst(made.credentials, keys, made.cluster.unlockKey)
    await writeMemberRecord(configuration.stateDir, { raftId: FIRST_RAFT_ID, recoveredAtMs: 0 })
    return {
      self: this.#self(FIRST_RAFT_ID),
      keys,
      start: { mode: 'bootstrap' },
      recoveredAtMs: 0,
      seed: { cluster: made.cluster, node: made.node },
    }
  }

  async #restore(start: RestoreRequest): Promise<GroupAdmission> {
    const { advertiseAddress, raftPort, stateDir } = this.#options.configuration
    const { restoreCluster } = await import('./restore.ts')
    const keys = { current: newRaftKey() }
    const place = { address: advertiseAddress, raftPort, raftDir: path.join(stateDir, 'raft'), raftKey: keys.current }
    await removeMemberRecord(stateDir)
    await removeDirectory(place.raftDir)
    const { credentials, raftId, node } = await restoreCluster(this.#components, start, place)
    await this.#components.secrets.storeFirst(credentials, keys, '')
    const recoveredAtMs = this.#components.clock.wallMs()
    await writeMemberRecord(stateDir, { raftId, recoveredAtMs })
    return { self: this.#self(raftId), keys, start: { mode: 'force-new-cluster' }, recoveredAtMs, restored: node }
  }

  async #join(): Promise<GroupAdmission> {
    const keys = await this.#components.secrets.keysToJoin()
    const reply = await this.#joinGroup()
    // An interrupted demotion may have left the log of an earlier membership.
    await removeDirectory(path.join(this.#options.configuration.stateDir, 'raft'))
    await writeMemberRecord(this.#options.configuration.stateDir, {
      raftId: reply.raftId,
      recoveredAtMs: reply.recoveredAtMs,
    })
    const peers = reply.members.filter((member) => member.raftId !== reply.raftId)
    return { self: this.#self(reply.raftId), keys, start: { mode: 'join', peers }, recoveredAtMs: reply.recoveredAtMs }
  }

  #self(raftId: number): Member {
    const { advertiseAddress, raftPort } = this.#options.configuration
    return { raftId, nodeId: this.#components.secrets.identity?.nodeId ?? '', address: advertiseAddress, raftPort }
  }

  /**
   * Asks the managers until one adds this node, or essaimd stops the process. The last refusal is shown in the state.
   */
  async #joinGroup(): Promise<JoinReply> {
    const { clock, board, logger } = this.#components
    board.update({ phase: ManagerPhase.JOINING })
    for (let rounds = 1; ; rounds += 1) {
      for (const address of await otherManagersOf(this.#options.configuration)) {
        try {
          return await this.#askToJoin(address)
        } catch (error) {
          if (this.#stopping.aborted) throw error
          logger.warn({ address, error: messageOf(error) }, 'cannot join the raft group yet; retrying')
          await this.#checkRole(address, error)
          board.update({ errorCode: error instanceof EssaimError ? error.code : 'internal', error: messageOf(error) })
        }
      }
      await sleep(clock, computeBackoffMs(JOIN_BACKOFF, rounds), this.#stopping)
    }
  }

  /**
   * Checks whether this node is still a manager. Without this check, a node that was demoted and then killed before it
   * received its worker certificate would ask forever.
   * @throws `manager-no-more`
   */
  async #checkRole(address: string, refusal: unknown): Promise<void> {
    const { identity, credentials } = this.#components.secrets
    if (!credentials || !identity || !hasClass(refusal, 'permission-denied')) return
    const signal = AbortSignal.any([this.#stopping, AbortSignal.timeout(ADD_TIMEOUT_MS)])
    const status = fetchCertificateStatus([address], credentials.current(), identity.clusterId, signal)
    const removed = (await isNoLongerManager(status).catch(ignoreFailedRequest)) ?? false
    if (removed) throw failedPrecondition('manager-no-more', 'this node is a worker in the cluster', { cause: refusal })
  }

  async #askToJoin(address: string): Promise<JoinReply> {
    const { identity, credentials } = this.#components.secrets
    if (!credentials || !identity) throw dataLoss('certificate-missing', 'this node has no certificate')
    const channel = openManagerChannel(address, credentials.current(), { clusterId: identity.clusterId })
    try {
      const { advertiseAddress, raftPort } = this.#options.configuration
      const request = { address: advertiseAddress, raftPort, previousRaftId: 0, featureLevel: FEATURE_LEVEL }
      return await callUnary(channel, MembershipService.join, request, {
        timeoutMs: ADD_TIMEOUT_MS,
        signal: this.#stopping,
      })
    } finally {
      channel.close()
    }
  }
}
