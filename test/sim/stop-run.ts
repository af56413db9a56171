/**
 * Stops under the faults of the cluster simulation. A user stops, starts and restarts services and single replicas.
 * Once a stop has succeeded, no container of that replica may run until the user asks for a start.
 */
import { ControlService } from '../../proto/gen/control.ts'
import { NodeAvailability } from '../../proto/gen/objects.ts'
import type { ReleaseReply } from '../../proto/gen/releases.ts'
import { StackActionRequest } from '../../proto/gen/stops.ts'
import type { StackAction, StackState } from '../../src/shared/api-types/stops.ts'
import { toSlotKey } from '../../src/shared/service-spec/stops.ts'
import { ClusterFaults } from './cluster-faults.ts'
import { SimWorker } from './cluster-worker.ts'
import type { RunResult } from './raft-run.ts'
import { ReleaseScene, type StackSketch } from './release-scene.ts'

const STACK: StackSketch = {
  services: {
    db: {},
    web: { replicas: 3, port: 80, needs: { db: 'HEALTHY' } },
    once: { port: 81, lacksPolicy: true, keys: { neverRestarts: true } },
    agent: { replicas: 'global' },
  },
}
const SERVICES = Object.keys(STACK.services).map((name) => `shop_${name}`)
/** After this time, no manager still works on a call whose outcome is unknown. */
const SETTLED_MS = 60_000

/** A stop that has succeeded. */
interface Hold {
  readonly service: string
  /** Undefined for all replicas. */
  readonly slot?: string
  /** Tasks that may run on a node that is cut off: the slot's earlier ones, or those that a stop has warned of. */
  readonly exempt: readonly string[]
}

export async function runStopsSeed(seed: number, minutes: number): Promise<RunResult> {
  const run = new StopRun(seed)
  const { checkers, cluster } = run.scene
  try {
    await run.go(minutes * 20_000)
  } catch (error) {
    checkers.found(`the run broke off: ${String((error as Error).stack)}`)
  }
  return { seed, violations: checkers.violations, covered: run.covered, simulatedMs: cluster.clock.monotonicMs() }
}

class StopRun {
  readonly scene: ReleaseScene
  readonly covered: Record<string, number> = {}
  #holds: readonly Hold[] = []
  /** Until this time, a start may still take effect. */
  #doubtfulUntilMs = 0

  constructor(seed: number) {
    this.scene = new ReleaseScene(seed, (around, nodeId) => {
      const onStart = (worker: SimWorker, taskId: string): void => {
        around.onStart(worker, taskId)
        this.#checkMayRun(worker, taskId)
      }
      // The usual check forbids stopping the process of a task that stays.
      return new SimWorker({ ...around, onStart, onStop: () => undefined }, nodeId)
    })
  }

  async go(durationMs: number): Promise<void> {
    const { cluster, checkers } = this.scene
    await cluster.form()
    await this.scene.deploy(STACK)
    const faults = new ClusterFaults(cluster)
    const endMs = cluster.clock.monotonicMs() + durationMs
    while (cluster.clock.monotonicMs() < endMs && checkers.violations.length === 0) {
      if (cluster.random.below(2) === 0) await this.#commandStack()
      else await this.#commandReplica()
      if (cluster.random.below(3) === 0) this.#endReplica()
      const fault = await faults.next()
      if (fault !== undefined) this.#count(fault)
      await this.scene.run(cluster.random.below(5_000))
      if (cluster.leader() === undefined) await this.#endFaults()
    }
    await this.#checkRecovery()
  }

  #count(name: string): void {
    this.covered[name] = (this.covered[name] ?? 0) + 1
  }

  #checkMayRun({ nodeId }: SimWorker, taskId: string): void {
    const task = this.#findTask(taskId)
    if (task === undefined) return
    const slot = toSlotKey(task)
    const hold = this.#holds.find(
      (each) =>
        each.service === task.serviceAnnotations?.name && (each.slot ?? slot) === slot && !each.exempt.includes(taskId),
    )
    if (hold) this.scene.checkers.found(`${nodeId} runs ${hold.service}.${slot}.${taskId}, although it was stopped`)
  }

  #findTask(taskId: string) {
    const stores = [...this.scene.cluster.managers.values()].flatMap(({ manager }) => manager?.store ?? [])
    return stores.map((store) => store.view((view) => view.get('task', taskId))).find(Boolean)
  }

  #hold(hold: Hold): void {
    if (this.scene.cluster.clock.monotonicMs() < this.#doubtfulUntilMs) return
    this.#count('stops')
    this.#holds = [...this.#holds, hold]
    for (const worker of this.scene.cluster.workers) for (const id of worker.running()) this.#checkMayRun(worker, id)
  }

  #act(action: StackAction, services: readonly string[]): Promise<unknown> {
    const request = StackActionRequest.create({ stack: 'shop', services, skipsDependencies: true })
    return this.scene.ask(ControlService[`${action}Stack`], request)
  }

  async #readState(): Promise<StackState> {
    const { json } = await this.scene.ask<ReleaseReply>(ControlService.getStackState, { reference: 'shop' })
    return JSON.parse(json) as StackState
  }

  async #commandStack(): Promise<void> {
    const { cluster } = this.scene
    const action = cluster.pick(['stop', 'stop', 'start', 'restart'] as const)!
    const services = cluster.random.below(3) === 0 ? SERVICES : [cluster.pick(SERVICES)!]
    if (action !== 'stop') this.#holds = this.#holds.filter(({ service }) => !services.includes(service))
    try {
      await this.#act(action, services)
      await this.scene.run(cluster.pick([0, 50, 3_000])!)
      const { Services } = await this.#readState()
      const stopped = Services.filter(({ Name, State }) => services.includes(Name) && State === 'stopped')
      if (action !== 'stop') return
      for (const { Name, Warning } of stopped) this.#hold({ service: Name, exempt: this.#listWarnedOf(Name, Warning) })
    } catch {
      if (action !== 'stop') this.#doubtfulUntilMs = cluster.clock.monotonicMs() + SETTLED_MS
    }
  }

  /** Returns the ids of the service's tasks on the nodes that the warning names. */
  #listWarnedOf(service: string, warning = ''): readonly string[] {
    const nodeIds: readonly string[] = warning.match(/\bw\d+\b/g) ?? []
    const workers = this.scene.cluster.workers.filter(({ nodeId }) => nodeIds.includes(nodeId))
    const taskIds = workers.flatMap(({ containers }) => containers.containers)
    return taskIds.filter((id) => this.#findTask(id)?.serviceAnnotations?.name === service)
  }

  async #commandReplica(): Promise<void> {
    const { cluster } = this.scene
    const node = cluster.pick(cluster.workers.filter(({ place }) => place.isUp))
    const taskId = node && cluster.pick(node.containers.containers.filter((id) => node.worker?.replica(id)))
    const task = taskId === undefined ? undefined : this.#findTask(taskId)
    const replica = task && node?.worker?.replica(task.id)
    if (node === undefined || task === undefined || replica === undefined) return
    const service = task.serviceAnnotations?.name ?? ''
    if (!node.containers.isRunning(task.id)) {
      this.#holds = this.#holds.filter((hold) => hold.service !== service)
      await cluster.drive(replica.start())
      return
    }
    const hasSucceeded = await cluster.drive(replica.stop(() => node.stopContainer(task)))
    if (!hasSucceeded || cluster.up().length === 0) return
    const { view } = this.scene
    const stored = view.get('task', task.id)
    const isRecorded = stored?.stop !== undefined && stored.recordedOrder !== task.recordedOrder
    // An earlier `stack start` or `restart` may still be on its way.
    const stop = this.scene.service(service)?.stop
    if (!isRecorded || stop === undefined || stop.start !== undefined) return
    const exempt = [...view.tasks({ serviceId: task.serviceId })].map(({ id }) => id).filter((id) => id !== task.id)
    this.#hold({ service, slot: toSlotKey(task), exempt })
  }

  /** Lets the replica exit that no policy restarts, so that a later start must revive it. */
  #endReplica(): void {
    for (const worker of this.scene.cluster.workers) {
      const taskId = worker.running().find((id) => this.#findTask(id)?.serviceAnnotations?.name === 'shop_once')
      if (taskId !== undefined) worker.containers.exit(taskId, { exitCode: 1, error: '' })
    }
  }

  async #endFaults(): Promise<void> {
    const { cluster } = this.scene
    await cluster.healNetwork()
    for (const manager of cluster.managers.values()) await cluster.restartManager(manager)
    for (const worker of cluster.workers) if (!worker.place.isUp) await cluster.drive(worker.start())
  }

  /** The stops must hold while the cluster heals, and one start must then bring every replica back. */
  async #checkRecovery(): Promise<void> {
    const { cluster, checkers } = this.scene
    await this.#endFaults()
    await this.scene.run(30_000)
    for (const { nodeId } of cluster.workers) await cluster.respecify(nodeId, { availability: NodeAvailability.ACTIVE })
    await this.scene.run(5_000)
    this.#holds = []
    await this.#act('start', [])
    const expected = 5 + cluster.workers.length
    const countRunning = (): number => cluster.workers.flatMap((worker) => worker.running()).length
    for (let seconds = 0; seconds < 360 && countRunning() !== expected; seconds += 1) await this.scene.run(1_000)
    if (countRunning() !== expected)
      checkers.found(
        `${countRunning()} of ${expected} replicas run after a start: ${JSON.stringify(await this.#readState())}`,
      )
  }
}
