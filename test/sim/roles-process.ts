/**
 * Stands in for `ManagerSupervisor` and `ManagerHost`, which need processes, sockets and TLS. It goes through their
 * phases, around a real manager and the real `RemovalWatch`.
 */
import { LocalManagerService, ManagerPhase, ManagerState } from '../../proto/gen/local.ts'
import { MembershipService, type JoinReply } from '../../proto/gen/membership.ts'
import { sleep, type Clock } from '../../src/shared/base/clock.ts'
import { hasCode } from '../../src/shared/base/errors.ts'
import { FEATURE_LEVEL } from '../../src/shared/base/feature-level.ts'
import { silentLogger } from '../../src/shared/base/logger.ts'
import { isNoLongerManager, RemovalWatch } from '../../src/daemon/manager/removal.ts'
import type { RaftStart } from '../../src/manager/raft/contract.ts'
import { addressOf, SimManager, type Method } from './cluster-manager.ts'
import type { ClusterScene } from './cluster-scene.ts'
import type { SimNode } from './roles-node.ts'
import { CREDENTIALS } from './root.ts'

const REPORT_MS = 200
const JOIN_RETRY_MS = 1_000

export class SimProcess {
  /** True while essaimd supervises the process. */
  running = false
  /** Undefined while there is no process. */
  state: ManagerState | undefined
  /** The member with its log. It stays when the process exits. */
  member: SimManager | undefined
  readonly #scene: ClusterScene
  readonly #node: SimNode
  readonly #hasAutolock: boolean
  #listener: (state: ManagerState | undefined) => void = () => undefined
  #pid = 0

  constructor(scene: ClusterScene, node: SimNode, hasAutolock: boolean) {
    this.#scene = scene
    this.#node = node
    this.#hasAutolock = hasAutolock
  }

  onState(listener: (state: ManagerState | undefined) => void): () => void {
    this.#listener = listener
    return () => undefined
  }

  async start(): Promise<void> {
    this.running = true
    if (this.state === undefined) this.#launch({ mode: 'restart' })
  }

  async stop(): Promise<void> {
    this.running = false
    this.kill(false)
  }

  async call(method: Method): Promise<never> {
    if (method.path !== LocalManagerService.getIdentity.path) return {} as never
    const { ca, certificate, privateKey } = CREDENTIALS[this.#node.certificate.role]
    return { rootCaPem: ca, certificatePem: certificate, privateKeyPem: privateKey } as never
  }

  /** essaimd has ended. */
  orphan(): void {
    this.running = false
    this.#listener = () => undefined
  }

  /** Stops the process. If it is supervised, it starts again. */
  kill(power: boolean, next: RaftStart = { mode: 'restart' }): void {
    this.#pid += 1
    this.member?.crash(power)
    this.state = undefined
    if (this.running) this.#launch(next)
  }

  removeFiles(): void {
    this.member = undefined
  }

  #launch(start: RaftStart): void {
    const pid = this.#pid
    const clock = this.#scene.clock.skewed(1, () => this.#pid === pid)
    this.#update({ pid, phase: ManagerPhase.STARTING })
    this.#live(clock, start).catch((error: unknown) => {
      if (this.#pid !== pid) return
      if (!hasCode(error, 'raft-state-missing')) this.#scene.checkers.found(`a manager failed: ${String(error)}`)
      this.kill(false)
      this.removeFiles()
    })
  }

  async #live(clock: Clock, restart: RaftStart): Promise<void> {
    await sleep(clock, this.#scene.random.below(300))
    if (this.#node.certificate.isSealed) {
      this.#update({ phase: ManagerPhase.LOCKED })
      await sleep(clock, this.#scene.random.below(1_000))
    }
    this.#update({ phase: ManagerPhase.STARTING, certificateGeneration: 1 })
    const isManager = this.#node.certificate.role === 'manager'
    const start = isManager && (this.member ? restart : await this.#join(clock))
    if (!start || !this.member) {
      this.#update({ phase: ManagerPhase.REMOVED })
      return
    }
    const { member } = this
    member.removed = false
    await member.start(start)
    this.#serve(clock, member)
  }

  /** Resolves with false if the node is no manager any more. */
  async #join(clock: Clock): Promise<RaftStart | false> {
    const { nodeId } = this.#node
    const place = { address: addressOf(nodeId), raftPort: 7946 }
    const request = { ...place, previousRaftId: 0, featureLevel: FEATURE_LEVEL }
    this.#update({ phase: ManagerPhase.JOINING })
    for (;;) {
      const managers = this.#otherManagers()
      const reply = await this.#node.call(clock, managers, MembershipService.join, request).catch(() => undefined)
      if (reply !== undefined) {
        const { raftId, members, recoveredAtMs } = reply as JoinReply
        this.member = new SimManager(this.#scene.around, { raftId, nodeId, ...place })
        this.member.recoveredAtMs = recoveredAtMs
        this.#scene.managers.set(nodeId, this.member)
        this.#scene.raftNames.set(raftId, nodeId)
        return { mode: 'join', peers: members.filter((member) => member.raftId !== raftId) }
      }
      if (await isNoLongerManager(this.#node.askStatus(clock, managers)).catch(() => false)) return false
      await sleep(clock, JOIN_RETRY_MS)
    }
  }

  #serve(clock: Clock, member: SimManager): void {
    const { manager, recoveredAtMs } = member
    if (manager === undefined) return
    new RemovalWatch(
      {
        clock,
        logger: silentLogger,
        raft: manager.raft,
        askStatus: (addresses) => this.#node.askStatus(clock, addresses),
        otherManagers: async () => this.#otherManagers(),
        onRemoved: () => {
          member.removed = true
          member.crash(false)
        },
      },
      { recoveredAtMs },
    ).start()
    clock.every(REPORT_MS, () => {
      const leaderNodeId = manager.raft.status().leader?.nodeId ?? ''
      if (member.removed) this.#update({ phase: ManagerPhase.REMOVED })
      else if (leaderNodeId === '') this.#update({ leaderNodeId })
      else this.#update({ phase: ManagerPhase.RUNNING, leaderNodeId, managers: manager.managers() })
      if (this.state?.phase === ManagerPhase.RUNNING)
        this.#node.certificate = { role: 'manager', isSealed: this.#hasAutolock }
    })
  }

  #otherManagers(): readonly string[] {
    const { record } = this.#node
    return record.managers.filter(({ nodeId }) => nodeId !== record.nodeId).map(({ address }) => address)
  }

  #update(change: Partial<ManagerState>): void {
    const before = this.state ?? ManagerState.fromPartial({})
    this.state = { ...before, ...change }
    if (JSON.stringify(before) !== JSON.stringify(this.state)) this.#listener(this.state)
  }
}
