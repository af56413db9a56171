/**
 * One run of a cluster whose services have volumes. It has the faults of the cluster simulation, and a user who drains,
 * moves, cancels, scales, updates and deploys again. Each start must obey the three rules of data-checker.ts, and a
 * fourth:
 *
 * 4. A replica that behaves as in Compose keeps its hostname, and its address for as long as its service exists.
 */
import { ControlService } from '../../proto/gen/control.ts'
import {
  FailureAction,
  MountType,
  NodeAvailability,
  OperationPhase,
  ServiceSpec,
  UpdateOrder,
  type Task,
  type Volume,
} from '../../proto/gen/objects.ts'
import type { ReadView } from '../../src/manager/store/index.ts'
import { HOSTNAMES_LABEL } from '../../src/shared/api-types/migration-labels.ts'
import { ClusterCheckers } from './cluster-checkers.ts'
import { ClusterFaults } from './cluster-faults.ts'
import type { Method } from './cluster-manager.ts'
import { recoverFrom } from './cluster-recovery.ts'
import { ClusterScene } from './cluster-scene.ts'
import { DataChecker } from './data-checker.ts'
import type { RunResult } from './raft-run.ts'
import { SERVER_IMAGES, VolumeWorker, type DataObserver, type Writer } from './volume-worker.ts'

interface SimService {
  readonly sources: readonly string[]
  readonly mostReplicas: number
  /** For a database server: how many of its replicas can run in the end. Its update order is random. */
  readonly servers?: number
  readonly isRemote?: boolean
  readonly isFromCompose?: boolean
}

/**
 * `shop` and `web` share a volume, and the replicas of `cache` have one on each node. `pg` and `renamed` compete for a
 * database, and so do the replicas of `remote`, on any nodes.
 */
const SERVICES: Readonly<Record<string, SimService>> = {
  db: { sources: ['db-{{.Task.Slot}}'], mostReplicas: 3, isFromCompose: true },
  shop: { sources: ['orders', 'uploads'], mostReplicas: 1, isFromCompose: true },
  web: { sources: ['uploads'], mostReplicas: 1 },
  cache: { sources: ['cache'], mostReplicas: 3 },
  pg: { sources: ['rows'], mostReplicas: 2, servers: 1 },
  renamed: { sources: ['rows'], mostReplicas: 1, servers: 0 },
  remote: { sources: ['share'], mostReplicas: 2, servers: 1, isRemote: true },
}
const SETTLING_LIMIT_MS = 240_000

export async function runVolumesSeed(seed: number, minutes: number): Promise<RunResult> {
  const run = new VolumesRun(seed)
  await run
    .go(minutes * 60_000)
    .catch((error: unknown) => run.checkers.found(`the run broke off: ${String((error as Error).stack)}`))
  const { violations, counts } = run.checkers
  return { seed, violations, covered: counts, simulatedMs: run.scene.clock.monotonicMs() }
}

class VolumesRun implements DataObserver {
  readonly checkers = new ClusterCheckers()
  readonly scene: ClusterScene<VolumeWorker>
  readonly #data: DataChecker
  readonly #lastTask = new Map<string, Task>()
  readonly #lastWorker = new Map<string, VolumeWorker>()

  constructor(seed: number) {
    this.scene = new ClusterScene(
      seed,
      this.checkers,
      undefined,
      (around, nodeId) => new VolumeWorker(around, nodeId, this),
    )
    this.#data = new DataChecker(this.scene, this.scene.workers)
  }

  workerOf(nodeId: string): VolumeWorker | undefined {
    return this.scene.workers.find((worker) => worker.nodeId === nodeId)
  }

  opened(worker: VolumeWorker, taskId: string, writer: Writer): void {
    const { slot } = writer
    this.#data.opened(worker, taskId, writer)
    if (writer.database !== undefined) this.#count('serversStarted')
    if ((this.#lastWorker.get(slot) ?? worker) !== worker) this.#count('tasksMoved')
    this.#lastWorker.set(slot, worker)
    this.#checkIdentity(slot, worker.startedTasks.get(taskId))
  }

  #checkIdentity(slot: string, task: Task | undefined): void {
    if (task === undefined || SERVICES[task.serviceAnnotations?.name ?? '']?.isFromCompose !== true) return
    const last = this.#lastTask.get(slot) ?? task
    this.#lastTask.set(slot, task)
    if (task.hostname === undefined || task.hostname !== last.hostname)
      this.checkers.found(`rule 4: ${slot} starts as ${task.hostname}, and was ${last.hostname}`)
    const [before, after] = [last, task].map(({ networks }) => networks[0]?.addresses[0])
    if (last.serviceId === task.serviceId && before !== after)
      this.checkers.found(`rule 4: ${slot} starts at ${after}, and was at ${before}`)
    if (last.id !== task.id) this.#count('identitiesKept')
  }

  #count(name: string | undefined): void {
    if (name !== undefined) this.checkers.counts[name] = (this.checkers.counts[name] ?? 0) + 1
  }

  async go(durationMs: number): Promise<void> {
    const { scene } = this
    scene.skipsIdleTicks = true
    await scene.form()
    this.#data.startWriting()
    for (const name of Object.keys(SERVICES))
      if (!(await this.#deploy(name, 1))) throw new Error(`service ${name} was not created`)
    const faults = new ClusterFaults(scene)
    const endMs = scene.clock.monotonicMs() + durationMs
    while (scene.clock.monotonicMs() < endMs && this.checkers.violations.length === 0) {
      await scene.clock.run(scene.random.below(6_000))
      this.#count(await (scene.random.below(2) === 0 ? faults.next() : this.#act()))
    }
    if (this.checkers.violations.length === 0) await this.#heal()
  }

  /** Does what a user may do, or what may happen to the machines while a volume moves. */
  async #act(): Promise<string | undefined> {
    const { scene } = this
    const name = scene.pick(Object.keys(SERVICES)) ?? ''
    const worker = scene.pick(scene.workers)
    const actions: Readonly<Record<string, () => Promise<boolean>>> = {
      deployed: () => this.#deploy(name, scene.random.below((SERVICES[name]?.mostReplicas ?? 0) + 1)),
      updated: () => this.#deploy(name, SERVICES[name]?.mostReplicas ?? 0),
      deployedAgain: async () =>
        (await this.#ask(ControlService.removeService, { reference: name })) && this.#deploy(name, 1),
      moveStarted: async () => (await this.#startMove()) !== undefined,
      moveCancelled: () =>
        this.#duringMove(({ id }) => this.#ask(ControlService.moveVolume, { reference: id, node: '', cancel: true })),
      ownerRebooted: () => this.#duringMove(({ nodeId }) => this.#reboot(nodeId)),
      targetRebooted: () => this.#duringMove(({ operation }) => this.#reboot(operation?.nodeId)),
      leaderRebooted: () =>
        this.#duringMove(() => {
          scene.leader()?.crash(true)
          return this.#restartAll()
        }),
      diskSetBack: () => this.#setBack(),
      drained: () => scene.respecify(worker?.nodeId ?? '', { availability: NodeAvailability.DRAIN }),
      activated: () => this.#activateWorkers(),
      restarted: () => this.#restartAll(),
    }
    const chosen = scene.pick(Object.keys(actions)) ?? ''
    return (await actions[chosen]?.()) === true ? chosen : undefined
  }

  /** Returns the id of the volume that now moves. */
  async #startMove(): Promise<string | undefined> {
    const volume = this.scene.pick(this.#read((view) => [...view.list('volume')]) ?? [])
    const target = this.scene.pick(this.scene.workers.filter(({ nodeId }) => nodeId !== volume?.nodeId))
    const request = { reference: volume?.id ?? '', node: target?.nodeId ?? '', cancel: false }
    return (await this.#ask(ControlService.moveVolume, request)) ? volume?.id : undefined
  }

  /** Starts a move, and applies the fault in a random phase. */
  async #duringMove(fault: (volume: Volume) => Promise<boolean>): Promise<boolean> {
    const { clock, random } = this.scene
    const id = await this.#startMove()
    if (id === undefined) return false
    const current = (): Volume | undefined => this.#read((view) => view.get('volume', id))
    const phase = random.below(OperationPhase.FINISHING + 1)
    await clock.runUntil(() => (current()?.operation?.phase ?? phase) >= phase, 20_000)
    await clock.run(random.below(1_000))
    const volume = current()
    return volume !== undefined && (await fault(volume))
  }

  #read<T>(read: (view: ReadView) => T): T | undefined {
    return this.scene.leader()?.manager?.store.view(read)
  }

  async #ask(method: Method, request: unknown): Promise<boolean> {
    const leader = this.scene.leader()
    return leader !== undefined && (await this.scene.drive(leader.ask(method, request)))
  }

  /** Creates or updates a service. Some updates keep its tasks off one node. */
  #deploy(name: string, replicas: number, mayConstrain = true): Promise<boolean> {
    const { random, workers } = this.scene
    const { sources = [], servers, isRemote = false, isFromCompose = false } = SERVICES[name] ?? {}
    const mounts = sources.map((source) => ({
      type: MountType.VOLUME,
      source,
      target: servers === undefined ? `/${source}` : '/var/lib/postgresql/data',
      volume: isRemote ? { driverOptions: { type: 'nfs', device: `:/${source}` } } : undefined,
    }))
    const image = servers === undefined ? 'app' : SERVER_IMAGES[isRemote ? 0 : random.below(2)]
    const order = servers !== undefined && random.below(2) === 0 ? UpdateOrder.START_FIRST : UpdateOrder.STOP_FIRST
    const constraints =
      mayConstrain && random.below(4) === 0 ? [`node.id!=${this.scene.pick(workers)?.nodeId ?? ''}`] : []
    const spec = ServiceSpec.fromPartial({
      annotations: { name, labels: isFromCompose ? { [HOSTNAMES_LABEL]: '' } : {} },
      task: {
        runtime: { $case: 'container', value: { image: `${image ?? ''}:${random.below(2)}`, mounts } },
        networks: [{ target: 'back' }],
        restart: { delayNs: 5e8 },
        placement: { constraints },
      },
      mode: { mode: { $case: 'replicated', value: { replicas } } },
      update: { parallelism: 2, monitorNs: 5e8, failureAction: FailureAction.CONTINUE, order },
    })
    const version = this.#read((view) => view.byName('service', name)[0]?.meta?.version)
    return version === undefined
      ? this.#ask(ControlService.createService, { spec })
      : this.#ask(ControlService.updateService, {
          reference: name,
          version,
          spec,
          rollback: false,
          registryAuthFrom: '',
        })
  }

  async #reboot(nodeId = ''): Promise<boolean> {
    const worker = this.workerOf(nodeId)
    if (worker?.place.isUp !== true) return false
    worker.crash(this.scene.random.below(2) === 0)
    await this.scene.clock.run(this.scene.random.below(4_000))
    return await this.scene.drive(worker.start())
  }

  /**
   * Runs a machine for a while on a snapshot of its disk, if the store knows a later one. Then it gets the right disk.
   */
  async #setBack(): Promise<boolean> {
    const { scene } = this
    const stored = scene.pick(this.#read((view) => [...view.list('volume')]) ?? [])
    const worker = this.workerOf(stored?.nodeId ?? '')
    const volume = worker?.disk.live.get(stored?.name ?? '')
    if (worker?.place.isUp !== true || volume?.earlier === undefined || volume.dataId !== stored?.dataId) return false
    if (volume.earlier.generation >= stored.generation) return false
    const { marks, generation, fingerprint, earlier } = volume
    worker.crash(true)
    Object.assign(volume, earlier, { marks: new Map(earlier.marks) })
    await scene.drive(worker.start())
    await scene.clock.run(scene.random.below(20_000))
    worker.crash(true)
    Object.assign(volume, { marks, generation, fingerprint })
    return await scene.drive(worker.start())
  }

  async #activateWorkers(): Promise<boolean> {
    let areActive = true
    for (const { nodeId } of this.scene.workers)
      areActive = (await this.scene.respecify(nodeId, { availability: NodeAvailability.ACTIVE })) && areActive
    return areActive
  }

  async #restartAll(): Promise<boolean> {
    const { scene } = this
    await scene.healNetwork()
    for (const manager of scene.managers.values()) await scene.restartManager(manager)
    for (const worker of scene.workers) if (!worker.place.isUp) await scene.drive(worker.start())
    return true
  }

  /**
   * Ends all faults, and sometimes recovers the cluster from one manager. Every slot must then run again, on its data.
   */
  async #heal(): Promise<void> {
    const { scene } = this
    await this.#restartAll()
    await scene.clock.run(30_000)
    const survivor = scene.random.below(4) === 0 ? scene.leader() : undefined
    if (survivor !== undefined) {
      for (const manager of scene.managers.values()) manager.crash(true)
      this.checkers.resetHistory()
      scene.recoveredAtMs = scene.clock.wallMs()
      await scene.drive(recoverFrom(survivor, scene.recoveredAtMs))
      await scene.clock.run(30_000)
    }
    await this.#activateWorkers()
    for (const [name, { mostReplicas, servers: replicas = mostReplicas }] of Object.entries(SERVICES))
      if (!(await this.#deploy(name, replicas, false))) await this.#deploy(name, replicas, false)
    const why = (): string | undefined =>
      scene.leader() ? this.#read((view) => this.#whyUnsettled(view)) : 'no leader'
    const limitMs = scene.clock.monotonicMs() + SETTLING_LIMIT_MS
    while (why() !== undefined && scene.clock.monotonicMs() < limitMs) await scene.clock.run(1_000)
    if (why() !== undefined) this.checkers.found(`not settled after all faults were healed: ${String(why())}`)
    this.checkers.sameState(scene.up())
  }

  /** The disks must have exactly the volumes of the store, with no locks and no staged copies. */
  #whyUnsettled(view: ReadView): string | undefined {
    const volumes = [...view.list('volume')]
    const busy = volumes.find(
      ({ operation, former, missing }) => operation !== undefined || former.length > 0 || missing,
    )
    if (busy) return `volume ${JSON.stringify(busy)} is not at rest`
    for (const { nodeId, disk } of this.scene.workers) {
      if (disk.staged.size > 0) return `${nodeId} keeps a staged volume`
      for (const { name, dataId, lock } of disk.live.values())
        if (lock !== undefined || !volumes.some((volume) => volume.dataId === dataId && volume.nodeId === nodeId))
          return `${nodeId} keeps ${name}, which is locked or unknown`
    }
    return this.checkers.whyUnsettled(view, this.scene.workers)
  }
}
