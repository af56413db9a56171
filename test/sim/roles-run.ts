/**
 * One short run of a cluster whose nodes are promoted and demoted while they crash, lose their network and fill their
 * disks. At the end, every node must have the role that the user gave it last, and every manager must have a vote.
 */
import { ControlService } from '../../proto/gen/control.ts'
import { ManagerPhase } from '../../proto/gen/local.ts'
import { NodeRole, NodeState } from '../../proto/gen/objects.ts'
import { roleName } from '../../src/manager/ca/index.ts'
import { ClusterCheckers } from './cluster-checkers.ts'
import { ClusterScene } from './cluster-scene.ts'
import type { RunResult } from './raft-run.ts'
import { SimNode } from './roles-node.ts'

const EVENTS = 10
const LONGEST_FAULT_MS = 4_000
const SETTLING_LIMIT_MS = 120_000

export async function runRolesSeed(seed: number): Promise<RunResult> {
  const run = new RolesRun(seed)
  await run.go()
  const { clock, checkers } = run.scene
  const violations = checkers.violations.length === 0 ? [] : [...run.history, ...checkers.violations]
  return { seed, violations, covered: run.covered, simulatedMs: clock.monotonicMs() }
}

class RolesRun {
  readonly scene: ClusterScene
  readonly covered: Record<string, number> = {}
  readonly history: string[] = []
  readonly #nodes: readonly SimNode[]
  /** The role that was acknowledged last. A node is missing while the outcome of a change is unknown. */
  readonly #desired = new Map<SimNode, NodeRole>()

  constructor(seed: number) {
    this.scene = new ClusterScene(seed, new ClusterCheckers(), undefined)
    const hasAutolock = this.scene.random.below(3) === 0
    this.#nodes = ['m1', 'm2', 'm3', 'm4'].map(
      (nodeId) => new SimNode(this.scene, nodeId, nodeId === 'm1' ? 'manager' : 'worker', hasAutolock),
    )
  }

  async go(): Promise<void> {
    const { clock, random, checkers } = this.scene
    await this.#form()
    const recoveryAt = random.below(6 * EVENTS)
    for (let count = 0; count < EVENTS && checkers.violations.length === 0; count += 1) {
      if (count === recoveryAt) await this.#forceNewCluster()
      const node = this.scene.pick(this.#nodes)
      const fault = this.scene.pick(Object.entries(this.#faults))
      if (!node || !fault) continue
      if (random.below(2) === 0) await this.#changeRole(node)
      else {
        this.#note(fault[0], node)
        clock.after(random.below(LONGEST_FAULT_MS), fault[1](node))
      }
      // Half of the events come while the last one is still being handled.
      await clock.run(random.below(random.below(2) === 0 ? 300 : 1_500))
    }
    await this.#settle()
  }

  async #form(): Promise<void> {
    const [first, ...others] = this.#nodes
    const founder = await this.scene.found()
    for (const { nodeId } of others) await this.scene.createNode(nodeId, NodeRole.WORKER)
    founder.crash(false)
    if (first) first.process.member = founder
    for (const node of this.#nodes) void node.start()
    await this.scene.clock.runUntil(() => this.scene.leader() !== undefined, 10_000)
    for (const node of others.slice(1)) await this.#changeRole(node)
  }

  /** Each fault returns what ends it. */
  readonly #faults: Readonly<Record<string, (node: SimNode) => () => void>> = {
    daemonKilled: (node) => {
      node.crash(false)
      return () => void node.start()
    },
    powerCut: (node) => {
      node.crash(true)
      return () => void node.start()
    },
    managerKilled: (node) => {
      node.process.kill(false)
      return () => undefined
    },
    diskFull: (node) => {
      node.isDiskFull = true
      return () => (node.isDiskFull = false)
    },
    cutOff: ({ nodeId }) => {
      const others = this.#nodes.map((other) => other.nodeId).filter((other) => other !== nodeId)
      const links = others.flatMap((other) => [`${nodeId}>${other}`, `${other}>${nodeId}`])
      for (const link of links) if (this.scene.random.below(5) > 0) this.scene.cut.add(link)
      return () => links.map((link) => this.scene.cut.delete(link))
    },
  }

  async #changeRole(node: SimNode): Promise<void> {
    const leader = this.scene.leader()
    const stored = leader && this.scene.viewOf(leader).get('node', node.nodeId)
    if (!leader || !stored) return
    const desiredRole = stored.spec?.desiredRole === NodeRole.MANAGER ? NodeRole.WORKER : NodeRole.MANAGER
    if (desiredRole === NodeRole.WORKER && this.#isLastKnownManager(node)) return
    const request = { reference: node.nodeId, version: stored.meta?.version, spec: { ...stored.spec, desiredRole } }
    this.#desired.delete(node)
    if (!(await this.scene.drive(leader.ask(ControlService.updateNode, request)))) return
    this.#desired.set(node, desiredRole)
    this.#note(desiredRole === NodeRole.MANAGER ? 'promoted' : 'demoted', node)
  }

  /** A node that knows none of the remaining managers cannot find the cluster. The user avoids this. */
  #isLastKnownManager(node: SimNode): boolean {
    const leader = this.scene.leader()
    const staying = leader?.manager?.managers().managers.filter(({ nodeId }) => {
      const { spec } = this.scene.viewOf(leader).get('node', nodeId) ?? {}
      return nodeId !== node.nodeId && spec?.desiredRole === NodeRole.MANAGER
    })
    return this.#nodes.some(({ record }) =>
      record.managers.every(({ address }) => staying?.every((manager) => manager.address !== address)),
    )
  }

  /** All other managers lose their power, and come back after the recovery. */
  async #forceNewCluster(): Promise<void> {
    const { scene } = this
    await this.#settle()
    const survivor = this.#nodes.find(({ process }) => process.member && process.member === scene.leader())
    if (!survivor?.process.member) return
    this.#note('recovered', survivor)
    for (const node of this.#nodes.filter((each) => each !== survivor)) {
      if (node.process.member) node.crash(true)
      this.#desired.set(node, NodeRole.WORKER)
    }
    scene.checkers.resetHistory()
    scene.recoveredAtMs = survivor.process.member.recoveredAtMs = scene.clock.wallMs()
    survivor.process.kill(false, { mode: 'force-new-cluster' })
    await scene.clock.runUntil(() => survivor.process.state?.phase === ManagerPhase.RUNNING, 10_000)
    for (const node of this.#nodes) void node.start()
    // The recovered manager must behave like any other when it is elected again.
    await this.#changeRole(this.#nodes.find((node) => node !== survivor) ?? survivor)
    await this.#settle()
    const heal = this.#faults['cutOff']?.(survivor)
    await scene.clock.run(LONGEST_FAULT_MS / 2)
    heal?.()
  }

  async #settle(): Promise<void> {
    const { clock, checkers } = this.scene
    const limitMs = clock.monotonicMs() + SETTLING_LIMIT_MS
    const isSettled = (): boolean => this.#nodes.every((node) => this.#trouble(node) === undefined)
    do await clock.run(500)
    while (!isSettled() && clock.monotonicMs() < limitMs)
    for (const node of this.#nodes) {
      const trouble = this.#trouble(node)
      const { record, certificate, process, loop } = node
      const managers = record.managers.map(({ address }) => address)
      const phase = process.state?.phase
      const raft = process.member?.isStarted === true ? process.member.driver?.status() : undefined
      const facts = JSON.stringify({ raft, role: record.role, certificate, phase, managers, failure: loop?.failure })
      if (trouble !== undefined) checkers.found(`${node.nodeId} ${trouble}: ${facts}`)
    }
  }

  #trouble(node: SimNode): string | undefined {
    const leader = this.scene.leader()
    if (!leader?.manager) return 'has no leader'
    const { spec, status } = this.scene.viewOf(leader).get('node', node.nodeId) ?? {}
    if (spec === undefined || spec.desiredRole !== (this.#desired.get(node) ?? spec.desiredRole))
      return 'has lost the role that the user gave it'
    if (!node.isUp || node.isDiskFull || this.scene.cut.size > 0 || status?.state !== NodeState.READY)
      return 'is not ready'
    const { members } = leader.manager.raft.status()
    if (node.record.managers.length !== members.length) return 'does not know the managers'
    const role = roleName(spec.desiredRole)
    if (node.record.role !== role || node.certificate.role !== role) return `has no certificate of a ${role}`
    const member = members.find(({ nodeId }) => nodeId === node.nodeId)
    if (role === 'worker')
      return (member ?? node.process.state ?? node.process.member) ? 'keeps its manager or its log' : undefined
    const serves = member?.voter === true && member.reachable && node.process.state?.phase === ManagerPhase.RUNNING
    return serves ? undefined : 'is a manager without a vote'
  }

  #note(event: string, { nodeId }: SimNode): void {
    this.covered[event] = (this.covered[event] ?? 0) + 1
    this.history.push(`${Math.round(this.scene.clock.monotonicMs())} ms: ${nodeId} ${event}`)
  }
}
