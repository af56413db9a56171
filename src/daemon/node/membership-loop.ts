/**
 * Keeps the node in the state that the cluster wants: its certificate, its addresses, and whether it runs a manager.
 * `planMembership` decides and this file executes.
 *
 * Steps that change the node share a queue with the user's commands (join, leave). Only the wait for a certificate
 * happens outside the queue, because it may last as long as no manager responds.
 */
import type { Clock } from '../../shared/base/clock.ts'
import { unavailable } from '../../shared/base/errors.ts'
import { whenSettled, type SerialQueue } from '../../shared/base/lifecycle.ts'
import type { Faults } from '../../shared/base/faults.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { Random } from '../../shared/base/random.ts'
import { LocalManagerService, ManagerPhase } from '../../../proto/gen/local.ts'
import {
  checkValidAt,
  identityOfPem,
  lifeOf,
  renewalDelayMs,
  type IssuedIdentity,
  type requestRenewal,
} from '../../manager/ca/index.ts'
import type { ManagerConfiguration } from '../manager/configuration.ts'
import { identityOfManager } from '../manager/requests.ts'
import type { ManagerSupervisor } from '../manager/supervisor.ts'
import { addressesOf, issuingManagers, addressFields, type NodeIdentityStore } from './identity-store.ts'
import type { KnownManager, SwarmRecord } from './record.ts'
import type { AddressWatch } from './address-watch.ts'
import { planMembership, type ClusterNotice, type MembershipStep, type NodeFacts } from './membership-plan.ts'
import { ReconcileLoop } from '../../shared/base/reconcile-loop.ts'

/** Limit for the steps of one round. It is never reached in normal operation, and the next round continues. */
const MAX_STEPS = 20
/**
 * The leader first removes a manager from the Raft group and then writes its new role. In between, a new certificate
 * may still have the manager role. So the node rejects a manager's certificate for this long after its removal. Later,
 * such a certificate means that the node was promoted again.
 */
const ROLE_WRITE_MS = 10_000
/** Shortest pause between routine renewals. To a node whose clock is far ahead, even a new certificate looks old. */
const RENEWAL_RETRY_MS = 300_000

export interface MembershipLoopComponents {
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
  readonly faults: Faults
  readonly membership: NodeIdentityStore
  readonly supervisor: Pick<ManagerSupervisor, 'running' | 'state' | 'onState' | 'start' | 'stop' | 'call'>
  readonly addresses: Pick<AddressWatch, 'hasMoved' | 'findTwin' | 'now' | 'isOwn'>
  readonly requestRenewal: typeof requestRenewal
  /** Stops the manager's process, so that the next one starts unlocked. */
  stopForRestart(): Promise<unknown>
  /** Runs the user's commands one after another. */
  readonly queue: SerialQueue
  /** Returns the configuration of a manager that continues with its log, or asks the other managers to add it. */
  configuration(record: SwarmRecord): ManagerConfiguration
}

type QuickStep = Exclude<MembershipStep, 'ask-certificate'>

export class MembershipLoop {
  readonly #components: MembershipLoopComponents
  readonly #loop: ReconcileLoop
  #notice: ClusterNotice | undefined
  /** The managers that the agent reported last. Empty if the list that came with a certificate is newer. */
  #heardManagers: readonly KnownManager[] = []
  /** Identifies the last certificate that was taken from the manager process, as `pid/certificateGeneration`. */
  #takenCertificate = ''
  #mayHaveManagerLeftovers = true
  #removedAtMs: number | undefined
  #isChangingRole = false
  /** Address of the twin that the last search found. */
  #twin: string | undefined
  #asking: AbortController | undefined
  #askedAtMs = -Infinity
  #certificate: { readonly pem: string; readonly role: SwarmRecord['role']; readonly dueMs: number } | undefined

  constructor(components: MembershipLoopComponents) {
    this.#components = components
    this.#loop = new ReconcileLoop(components, {
      part: 'membership',
      failed: "cannot update the node's role or certificate; retrying",
      round: (signal) => this.#round(signal),
    })
    components.supervisor.onState(() => this.kick())
  }

  /** Why the last round failed. '' if it succeeded. */
  get failure(): string {
    return this.#loop.failure
  }

  /** True if the Raft group has removed this node's manager and its new role is not known yet. */
  get isRemovedFromGroup(): boolean {
    return this.#removedAtMs !== undefined
  }

  /** True from a promotion or demotion until a manager serves on this node. The agent works throughout. */
  get isChangingRole(): boolean {
    return this.#isChangingRole || this.#components.supervisor.state?.phase === ManagerPhase.REMOVED
  }

  kick(): void {
    this.#loop.kick()
  }

  async stop(): Promise<void> {
    this.#asking?.abort(new Error('essaimd stops'))
    await this.#loop.stop()
  }

  /** Stores a manager's notice about this node's role and root CA. */
  onNotice(notice: ClusterNotice): void {
    this.#notice = { ...notice, renewNow: notice.renewNow || this.#notice?.renewNow === true }
    this.kick()
  }

  heardOfManagers(managers: readonly KnownManager[]): void {
    if (managers.length > 0) this.#heardManagers = managers
    this.kick()
  }

  /** Discards everything that was reported in the swarm that the node leaves. Call this within the queue. */
  forget(): void {
    this.#asking?.abort(new Error('the node is leaving the swarm'))
    this.#notice = undefined
    this.#removedAtMs = undefined
    this.#isChangingRole = false
    this.#heardManagers = []
  }

  /** Continues with the record of the last run. Call this within the queue. */
  async resume(): Promise<void> {
    const { membership } = this.#components
    await membership.readCredentials()
    // Later rounds retry failed steps. Containers do not need the swarm, so the daemon starts anyway.
    await whenSettled(this.#settle())
    membership.emit()
    this.kick()
  }

  /** Takes all steps that need no manager's response. */
  async #settle(): Promise<void> {
    for (let count = 0; count < MAX_STEPS; count += 1) {
      const step = await this.#takeStep()
      if (step === undefined || step === 'ask-certificate') return
    }
  }

  /**
   * Stores a first or renewed certificate, and applies its role. Call this within the queue.
   * @param notice the notice that asked for this certificate
   */
  async adopt(
    issued: IssuedIdentity,
    place: Omit<SwarmRecord, 'nodeId' | 'clusterId' | 'role' | 'managers'>,
    notice?: ClusterNotice,
  ): Promise<void> {
    const { membership, supervisor } = this.#components
    this.#mayHaveManagerLeftovers = true
    if (membership.record && membership.record.role !== issued.role) this.#isChangingRole = true
    // The manager's process writes the same files.
    if (supervisor.running) await supervisor.stop({ transferLeadership: false })
    await membership.writeCredentials(issued.credentials)
    const managers = issuingManagers(issued, membership.record?.managers ?? [])
    const { nodeId, clusterId, role } = issued
    await membership.save({ ...place, nodeId, clusterId, role, managers })
    this.#discardFulfilled(notice)
    this.#removedAtMs = undefined
    this.#heardManagers = []
    membership.emit()
    await this.#settle()
    this.kick()
  }

  /** Stores addresses that the user has given. Call this within the queue. */
  async adoptAddresses(record: SwarmRecord): Promise<void> {
    const { membership } = this.#components
    await membership.save(record)
    // The agent's list is older, and would replace the new one.
    this.#heardManagers = []
    membership.emit()
    this.kick()
  }

  async #round(signal: AbortSignal): Promise<void> {
    const { queue } = this.#components
    for (let count = 0; count < MAX_STEPS; count += 1) {
      const step = await queue.run(async () => (signal.aborted ? undefined : this.#takeStep()))
      if (step === undefined) return
      if (step === 'ask-certificate') await this.#requestCertificate(signal)
    }
  }

  /** Executes the next step. @returns that step; `ask-certificate` is returned but left to the caller */
  async #takeStep(): Promise<MembershipStep | undefined> {
    const { membership, supervisor } = this.#components
    const { record } = membership
    if (record === undefined) return undefined
    if (supervisor.state?.phase === ManagerPhase.RUNNING) this.#isChangingRole = false
    const step = planMembership(await this.#facts(record))
    if (step !== undefined && step !== 'ask-certificate') await this.#execute[step](record)
    return step
  }

  async #facts(record: SwarmRecord): Promise<NodeFacts> {
    const { membership, supervisor, addresses } = this.#components
    const hasMoved = await addresses.hasMoved(record, membership.otherManagers())
    this.#twin = record.twin ?? (await addresses.findTwin(record, membership.rootCaPem ?? ''))
    const { state } = supervisor
    return {
      role: record.role,
      credentials: membership.credentials,
      ...this.#certificateFacts(),
      hasMoved,
      twin: record.twin !== undefined ? 'recorded' : this.#twin !== undefined ? 'found' : 'none',
      notice: this.#notice,
      hasNewManagers: this.#newManagers(record) !== undefined,
      manager: supervisor.running ? { phase: state?.phase, hasNewCertificate: this.#hasNewCertificate() } : undefined,
      isRemovedFromGroup: this.isRemovedFromGroup,
      mayHaveManagerLeftovers: this.#mayHaveManagerLeftovers,
    }
  }

  readonly #execute: Readonly<Record<QuickStep, (record: SwarmRecord) => Promise<void>>> = {
    'yield-to-twin': async (record) => {
      const { membership, supervisor, logger } = this.#components
      logger.error({ address: this.#twin }, 'another machine has the identity of this node: this one stops taking part')
      await supervisor.stop({ transferLeadership: false })
      await membership.save({ ...record, twin: this.#twin })
      membership.emit()
    },
    move: async (record) => {
      const { membership, stopForRestart, addresses, logger } = this.#components
      const now = addresses.now
      if (JSON.stringify(now) !== JSON.stringify(addressesOf(record))) {
        logger.info({ before: record.advertise.host, now: now.advertise.host }, 'address of this node changed')
        // A running manager still listens on the old address.
        await stopForRestart()
      }
      const formerAddress = now.advertise.host === record.advertise.host ? record.formerAddress : record.advertise.host
      await membership.save({ ...record, ...addressFields(now), formerAddress, isAddressOwn: addresses.isOwn })
      membership.emit()
    },
    'start-manager': (record) => this.#components.supervisor.start(this.#components.configuration(record)),
    'end-manager': async (record) => {
      const { membership, supervisor, clock } = this.#components
      if (record.role === 'manager') this.#isChangingRole = true
      await supervisor.stop({ transferLeadership: false })
      await membership.state.removeManagerFiles()
      this.#mayHaveManagerLeftovers = false
      if (record.role === 'manager') this.#removedAtMs = clock.monotonicMs()
    },
    'take-certificate': async () => {
      const { membership, supervisor } = this.#components
      const taken = this.#certificateOfManager()
      membership.holdCredentials((await identityOfManager(supervisor)).credentials)
      this.#takenCertificate = taken
      membership.emit()
    },
    'remember-managers': async (record) => {
      const { membership } = this.#components
      await membership.save({ ...record, managers: this.#newManagers(record) ?? record.managers })
      membership.emit()
    },
    'adopt-root': async () => {
      const { membership, logger } = this.#components
      if (membership.credentials === undefined || this.#notice === undefined) return
      await membership.writeCredentials({ ...membership.credentials, ca: this.#notice.rootCaPem })
      logger.info({}, 'the root CA of the swarm was rotated')
      membership.emit()
    },
    'renew-in-manager': async () => {
      const notice = this.#notice
      await this.#components.supervisor.call(LocalManagerService.renewCertificate, {})
      this.#discardFulfilled(notice)
    },
  }

  /** Requests a certificate from the first manager that responds. The certificate contains the node's current role. */
  async #requestCertificate(signal: AbortSignal): Promise<void> {
    const { membership, clock, queue, requestRenewal } = this.#components
    const { record, credentials } = membership
    if (record === undefined || credentials === undefined) return
    const notice = this.#notice
    this.#asking = new AbortController()
    const ended = AbortSignal.any([signal, this.#asking.signal])
    this.#askedAtMs = clock.monotonicMs()
    let issued: IssuedIdentity
    try {
      issued = await requestRenewal(membership.otherManagers(), credentials, record.clusterId, ended)
    } catch (error) {
      if (ended.aborted) return
      throw error
    }
    checkValidAt(issued.credentials.certificate, clock.wallMs())
    if (issued.role === 'manager' && clock.monotonicMs() - (this.#removedAtMs ?? -ROLE_WRITE_MS) < ROLE_WRITE_MS)
      throw unavailable('role-not-written', 'the managers have not written the new role of this node yet')
    await queue.run(async () => {
      // The node may have left the swarm during the request.
      if (ended.aborted || membership.record?.nodeId !== issued.nodeId) return
      // If the node is still a manager, the notice was out of date. The manager keeps running with its certificate.
      if (issued.role === 'worker' || !this.#components.supervisor.running)
        await this.adopt(issued, membership.record, notice)
      else this.#discardFulfilled(notice)
    })
  }

  /** Discards the notice that the new certificate has fulfilled, unless a newer notice has replaced it. */
  #discardFulfilled(notice: ClusterNotice | undefined): void {
    if (this.#notice === notice) this.#notice = undefined
  }

  #hasNewCertificate(): boolean {
    const isUnlocked = (this.#components.supervisor.state?.certificateGeneration ?? 0) > 0
    return isUnlocked && this.#certificateOfManager() !== this.#takenCertificate
  }

  #certificateOfManager(): string {
    const { pid = 0, certificateGeneration = 0 } = this.#components.supervisor.state ?? {}
    return `${String(pid)}/${String(certificateGeneration)}`
  }

  /** Returns the known managers if they differ from those in the record. Otherwise undefined. */
  #newManagers(record: SwarmRecord): readonly KnownManager[] | undefined {
    const { state } = this.#components.supervisor
    // The list of a manager without a leader may be out of date.
    const own =
      state?.phase === ManagerPhase.RUNNING && state.leaderNodeId !== '' ? (state.managers?.managers ?? []) : []
    const known = own.length > 0 ? own : this.#heardManagers
    return known.length === 0 || formatText(known) === formatText(record.managers) ? undefined : known
  }

  #certificateFacts(): Pick<NodeFacts, 'certifiedRole' | 'isRenewalDue'> {
    const { clock, random, membership } = this.#components
    const pem = membership.credentials?.certificate
    if (pem === undefined) return { certifiedRole: undefined, isRenewalDue: false }
    if (pem !== this.#certificate?.pem) {
      // Passing 0 as the current time turns the delay into a date. That date is right even if the clock is wrong now.
      const dueMs = renewalDelayMs(lifeOf(pem), 0, random.below(1_000) / 1_000)
      this.#certificate = { pem, dueMs, role: identityOfPem(pem).role }
    }
    const mayAsk = clock.monotonicMs() - this.#askedAtMs >= RENEWAL_RETRY_MS
    return { certifiedRole: this.#certificate.role, isRenewalDue: mayAsk && clock.wallMs() >= this.#certificate.dueMs }
  }
}

/** Returns a text for comparison. It is sorted, because managers and agents list the managers in different orders. */
function formatText(managers: readonly KnownManager[]): string {
  return managers
    .map(({ nodeId, address }) => `${nodeId}@${address}`)
    .sort()
    .join()
}
