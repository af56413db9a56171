/**
 * Runs the life cycle of a manager process: unlock, enter the Raft group, serve, renew the certificate, be removed.
 * essaimd watches its phase in the `StateBoard`.
 *
 * The local socket opens first, so that a locked manager can be unlocked. The control port is bound before anything is
 * written, so that an init with a taken port fails and leaves nothing.
 */
import path from 'node:path'
import type { Clock } from '../../shared/base/clock.ts'
import {
  EssaimError,
  explainError,
  hasCode,
  messageOf,
  systemErrorCode,
  unavailable,
} from '../../shared/base/errors.ts'
import { FEATURE_LEVEL } from '../../shared/base/feature-level.ts'
import type { Faults } from '../../shared/base/faults.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { Random } from '../../shared/base/random.ts'
import { ReconcileLoop } from '../../shared/base/reconcile-loop.ts'
import { ManagerPhase, type ManagerMetrics, type NodeCredentials as WireCredentials } from '../../../proto/gen/local.ts'
import { MembershipService } from '../../../proto/gen/membership.ts'
import { NodeRole } from '../../../proto/gen/objects.ts'
import { isValidAt, roleNumber } from '../../manager/ca/index.ts'
import type { Manager } from '../../manager/index.ts'
import type { RaftEvents, RaftNode, RaftSettings, StateMachine } from '../../manager/raft/contract.ts'
import type { ControlServer, LocalServer } from '../../manager/rpc/index.ts'
import { backupKeyBytes, sealBackup } from '../../manager/backup/state/index.ts'
import { assemble, raftCredentials, type RunningManager } from './assembly.ts'
import { otherManagersOf, removeMemberRecord, type ManagerConfiguration } from './configuration.ts'
import { HeapGrowth } from '../process/heap-growth.ts'
import { listening } from './listening.ts'
import { GroupEntry, type EntryOptions } from './group-entry.ts'
import { managerMetrics } from './metrics.ts'
import { ManagerSecrets } from './secrets.ts'
import type { StateBoard } from './state.ts'

/** Timeout for the leader to remove this manager from the group. */
const LEAVE_TIMEOUT_MS = 15_000
/**
 * Timeout for a leadership transfer, which takes one round trip to the successor. After it, the others elect a
 * leader.
 */
const TRANSFER_TIMEOUT_MS = 2_500
/** How long a process that could not start shows its error, before the next one tries again. */
const RESTART_MS = 5_000

export interface HostComponents {
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
  readonly faults: Faults
  readonly board: StateBoard
  readonly localServer: LocalServer
  createRaft(settings: RaftSettings, machine: StateMachine, events: RaftEvents): RaftNode
  /** Called when the process must exit because it can no longer keep its guarantees. */
  onFatal(error: Error): void
}

export class ManagerHost {
  readonly #components: HostComponents
  readonly #configuration: ManagerConfiguration
  readonly #secrets: ManagerSecrets
  readonly #upkeep: ReconcileLoop
  readonly #stopping = new AbortController()
  readonly #heap = new HeapGrowth()
  #unlock: { readonly resolve: () => void } | undefined
  #running: RunningManager | undefined
  #forceNewCluster: boolean

  constructor(
    components: HostComponents,
    configuration: ManagerConfiguration,
    options: { readonly forceNewCluster: boolean },
  ) {
    this.#components = components
    this.#configuration = configuration
    this.#forceNewCluster = options.forceNewCluster
    const { stateDir } = configuration
    this.#secrets = new ManagerSecrets(components, { stateDir, certificatesDir: this.certificatesDir })
    this.#upkeep = new ReconcileLoop(components, {
      part: 'upkeep of the manager keys',
      failed: "cannot update the manager's keys on disk; retrying",
      round: () => this.#updateSecrets(),
    })
  }

  get certificatesDir(): string {
    return path.join(this.#configuration.stateDir, 'certificates')
  }

  /** Starts the manager. Returns when it serves or has failed. While it is locked, waits for `unlock`. */
  async run(): Promise<void> {
    try {
      this.#components.board.update({ phase: ManagerPhase.STARTING, address: this.#configuration.advertiseAddress })
      await this.#openSecrets()
      await this.#serve()
    } catch (error) {
      if (this.#stopping.signal.aborted) return
      if (hasCode(error, 'manager-no-more')) this.#onRemoved()
      else await this.#failToStart(error)
    }
  }

  /** Reports the error. If its cause is temporary, such as a full disk, the process then exits and is started again. */
  async #failToStart(error: unknown): Promise<void> {
    const { clock, onFatal } = this.#components
    this.#fail(error)
    if (hasCode(error, 'raft-state-missing') && (await otherManagersOf(this.#configuration)).length > 0) {
      // The last process exited between joining and receiving its first entry. The next one joins with a new id.
      await removeMemberRecord(this.#configuration.stateDir)
    } else if (isPermanent(error)) return
    clock.after(RESTART_MS, () => onFatal(error as Error))
  }

  #fail(error: unknown): void {
    const errorCode = error instanceof EssaimError ? error.code : (systemErrorCode(error) ?? 'internal')
    this.#components.logger.error({ error }, 'cannot start the manager')
    this.#components.board.update({
      phase: ManagerPhase.FAILED,
      leader: false,
      errorCode,
      error: explainError(error),
    })
  }

  /** Unlocks the manager. @throws `invalid-unlock-key`; the manager then stays locked */
  async unlock(unlockKey: string): Promise<void> {
    if (!this.#unlock) throw new EssaimError({ class: 'conflict', code: 'not-locked', message: 'swarm is not locked' })
    if (!(await this.#secrets.tryOpen(unlockKey))) {
      throw new EssaimError({
        class: 'unauthenticated',
        code: 'invalid-unlock-key',
        message: 'swarm could not be unlocked: invalid key provided',
      })
    }
    this.#unlock.resolve()
    this.#unlock = undefined
  }

  unlockKey(): string {
    return this.#running?.manager.store.view((view) => view.cluster()?.unlockKey) ?? ''
  }

  /** Returns the manager's metrics. @throws `manager-locked` while the manager is locked or starting */
  metrics(): ManagerMetrics {
    const manager = this.#running?.manager
    if (!manager) throw unavailable('manager-locked', 'the manager is locked or starting')
    return managerMetrics(manager)
  }

  /**
   * Writes an encrypted backup. It contains all changes that were acknowledged before the call.
   *
   * @throws unavailable `manager-locked` while the manager is locked or starting
   */
  async *snapshot(key: string, signal: AbortSignal): AsyncGenerator<Buffer, void> {
    const manager = this.#running?.manager
    if (!manager) throw unavailable('manager-locked', 'the manager is locked or starting')
    const keyBytes = backupKeyBytes(key)
    await manager.raft.readIndex(signal)
    const { id: clusterId = '', featureLevel = FEATURE_LEVEL } = manager.store.view((view) => view.cluster()) ?? {}
    const { index, chunks } = manager.store.snapshot()
    const { clock, random } = this.#components
    const meta = { clusterId, createdAtMs: clock.wallMs(), index, featureLevel }
    yield* sealBackup(keyBytes, random, meta, chunks)
  }

  /** @throws unavailable `manager-locked` while the manager is locked or starting */
  identity(): WireCredentials {
    const current = this.#secrets.credentials?.current()
    if (!current || !this.#secrets.identity) throw unavailable('manager-locked', 'the manager is locked or starting')
    const { nodeId, clusterId, role } = this.#secrets.identity
    return {
      nodeId,
      clusterId,
      role: roleNumber(role),
      rootCaPem: current.ca,
      certificatePem: current.certificate,
      privateKeyPem: current.privateKey,
    }
  }

  renewCertificate(): void {
    this.#running?.renewal.renewNow()
  }

  /** Leaves the Raft group, after a transfer of leadership. @throws the leader's refusal */
  async leave(): Promise<void> {
    const running = this.#running
    if (!running) return
    const { removed, members } = running.manager.raft.status()
    // The only manager of a cluster needs nobody's agreement.
    if (removed || members.length <= 1) return
    await this.#transfer(running.manager)
    const signal = AbortSignal.any([this.#stopping.signal, AbortSignal.timeout(LEAVE_TIMEOUT_MS)])
    const nodeId = this.#secrets.identity?.nodeId ?? ''
    // The proxy sends the call to the new leader, in the name of this node.
    const call = {
      caller: { kind: 'node', nodeId, role: 'manager', address: this.#configuration.advertiseAddress },
      signal,
    } as const
    await running.manager.leaderProxy.serve(MembershipService.leave, {}, call, async () => {
      throw unavailable('sole-manager', 'no other manager could take over')
    })
  }

  async stop(options: { readonly transferLeadership: boolean }): Promise<void> {
    const running = this.#running
    this.#running = undefined
    if (running && options.transferLeadership) await this.#transfer(running.manager)
    this.#stopping.abort(new Error('the manager process is stopping'))
    if (!running) return
    await this.#finishSealing(running.manager)
    await this.#stopParts(running)
  }

  /** Completes a change of the unlock key. Otherwise the old key would still open the files at the next start. */
  async #finishSealing(manager: Manager): Promise<void> {
    const cluster = manager.store.view((view) => view.cluster())
    if (!cluster) return
    await this.#secrets.follow(cluster, manager.raft).catch((error: unknown) => {
      this.#components.logger.warn({ error }, "cannot update the manager's keys on disk; the next start tries again")
    })
  }

  async #stopParts(running: RunningManager): Promise<void> {
    running.removal.stop()
    await running.renewal.stop()
    await running.control.stop()
    await running.manager.stop()
    running.callers.close()
  }

  async #transfer(manager: Manager): Promise<void> {
    const { role, members } = manager.raft.status()
    if (role !== 'leader' || !members.some((member) => member.voter && !member.leader && member.reachable)) return
    try {
      await manager.raft.transferLeadership(undefined, AbortSignal.timeout(TRANSFER_TIMEOUT_MS))
    } catch (error) {
      this.#components.logger.warn(
        { error: messageOf(error) },
        'cannot transfer the leadership; the other managers will hold an election',
      )
    }
  }

  // ------------------------------------------------------------------------------------------ secrets

  async #openSecrets(): Promise<void> {
    if (await this.#secrets.tryOpen('')) return
    this.#components.logger.warn({}, 'the manager is locked: waiting for the unlock key')
    const unlocked = new Promise<void>((resolve, reject) => {
      this.#unlock = { resolve }
      this.#stopping.signal.addEventListener('abort', () => reject(this.#stopping.signal.reason as Error), {
        once: true,
      })
    })
    this.#components.board.update({ phase: ManagerPhase.LOCKED })
    await unlocked
    this.#components.board.update({ phase: ManagerPhase.STARTING })
  }

  // ------------------------------------------------------------------------------------------ entering the group

  async #serve(): Promise<void> {
    const groupEntry = new GroupEntry(
      { ...this.#components, secrets: this.#secrets },
      this.#entryOptions(),
      this.#stopping.signal,
    )
    const entry = await groupEntry.prepare()
    const parts = { ...this.#components, configuration: this.#configuration, secrets: this.#secrets, heap: this.#heap }
    const events = { onFatal: (error: Error) => this.#onFatal(error), onRemoved: () => this.#onRemoved() }
    const running = assemble(parts, entry, events, this.#forceNewCluster)
    const { manager, control, renewal, removal } = running
    await listening(this.#configuration.listen, () => control.start())
    this.#running = running
    this.#components.localServer.add([manager.control], manager.leaderProxy)
    await listening({ host: this.#configuration.listen.host, port: this.#configuration.raftPort }, () =>
      manager.start(),
    )
    await groupEntry.noteRecovery(entry)
    this.#forceNewCluster = false
    this.#follow(manager, control)
    running.credentials.onChange((next) => manager.raft.setCredentials(raftCredentials(next)))
    renewal.start()
    removal.start()
  }

  #entryOptions(): EntryOptions {
    return {
      configuration: this.#configuration,
      certificatesDir: this.certificatesDir,
      forceNewCluster: this.#forceNewCluster,
    }
  }

  // ------------------------------------------------------------------------------------------ while it runs

  #follow(manager: Manager, control: ControlServer): void {
    const update = (): void => this.#report(manager)
    this.#heap.follow(manager.store)
    manager.raft.onStateChange(update)
    manager.store.onCommit((commit) => {
      const kinds = new Set(commit.changes.map((change) => change.kind))
      if (kinds.has('cluster')) this.#upkeep.kick()
      if (kinds.has('cluster') || kinds.has('node')) update()
    })
    manager.onNodeRemoved((nodeId) => control.disconnect(nodeId))
    manager.onNodeDemoted((nodeId) => control.demote(nodeId))
    // The unlock key may have been rotated while this manager was down.
    this.#upkeep.kick()
    update()
  }

  /** Keeps the files and the certificate up to date, also after a full disk or a change of the clock. */
  async #updateSecrets(): Promise<void> {
    if (!this.#running) return
    const { manager, renewal } = this.#running
    const cluster = manager.store.view((view) => view.cluster())
    const certificate = this.#secrets.credentials?.current().certificate
    if (!cluster || certificate === undefined) return
    if (!isValidAt(certificate, this.#components.clock.wallMs())) renewal.renewNow()
    await this.#secrets.follow(cluster, manager.raft)
  }

  #report(manager: Manager): void {
    const { board } = this.#components
    if (board.state.phase === ManagerPhase.REMOVED || this.#running?.manager !== manager) return
    const status = manager.raft.status()
    const facts = manager.store.view((view) => ({
      cluster: view.cluster(),
      role: view.get('node', this.#secrets.identity?.nodeId ?? '')?.role ?? NodeRole.MANAGER,
      nodeCount: view.count('node'),
    }))
    const serving = facts.cluster !== undefined && status.leader !== undefined
    board.update({
      // Once RUNNING, the phase stays, even without a leader. `leaderNodeId` is then empty.
      ...(serving ? { phase: ManagerPhase.RUNNING, errorCode: '', error: '' } : {}),
      raftId: status.raftId,
      raftTerm: status.term,
      leader: manager.leadership.leader()?.here === true,
      leaderNodeId: status.leader?.nodeId ?? '',
      leaderAddress: status.leader?.address ?? '',
      managers: manager.managers(),
      role: facts.role,
      managerCount: status.members.filter((member) => member.voter).length,
      nodeCount: facts.nodeCount,
      dataPathPort: facts.cluster?.dataPathPort ?? 0,
    })
  }

  /**
   * Terminates the process after a fatal error. The exception is a log entry that a later version wrote: it would also
   * crash the next process, so this one stays and reports the error.
   */
  #onFatal(error: Error): void {
    if (!hasCode(error, 'store-entry-unknown')) {
      this.#components.onFatal(error)
      return
    }
    this.#fail(error)
    this.#stopInBackground()
  }

  #onRemoved(): void {
    this.#components.logger.info({}, 'this manager was removed from the raft group')
    this.#components.board.update({ phase: ManagerPhase.REMOVED, leader: false })
    this.#stopInBackground()
  }

  #stopInBackground(): void {
    const running = this.#running
    if (!running) return
    this.#running = undefined
    void this.#stopParts(running).catch((error: unknown) =>
      this.#components.logger.error({ error }, 'cannot stop the manager'),
    )
  }
}

/** Returns true for corrupt or unsuitable data, on which every further start would fail too. */
function isPermanent(error: unknown): boolean {
  if (!(error instanceof EssaimError) || error.code === 'port-not-available') return false
  return error.class === 'data-loss' || error.class === 'failed-precondition'
}
