/**
 * Mixes releases and stops with the scaling, updates, rollbacks and removals of Docker's client. The services have
 * health checks and volumes, and many versions crash or never become healthy. Every third run also has the faults of
 * the cluster simulation.
 *
 * Each start of a container must obey stop-checker.ts and data-checker.ts. In the end all programs work, and the stack
 * must then converge twice: after a start, and after another release.
 */
import { NodeAvailability, TaskState, type Service, type Task } from '../../proto/gen/objects.ts'
import { belongsOn } from '../../src/manager/placement/index.ts'
import { effectiveMode } from '../../src/manager/facts/service-state.ts'
import { isPaused, isUpdating } from '../../src/manager/task-rules/update-status.ts'
import { nameOf } from '../../src/shared/service-spec/lookups.ts'
import { isInProgress } from '../../src/shared/api-types/releases.ts'
import { invalidArgument } from '../../src/shared/base/errors.ts'
import { ClusterFaults } from './cluster-faults.ts'
import type { SimWorker } from './cluster-worker.ts'
import { DataChecker } from './data-checker.ts'
import { MixedUser } from './mixed-user.ts'
import type { RunResult } from './raft-run.ts'
import { ReleaseScene } from './release-scene.ts'
import { StopChecker, versionOf } from './stop-checker.ts'
import { VolumeWorker, type DataObserver, type Writer } from './volume-worker.ts'

/** The commands of a burst overlap. Afterwards, their updates and releases have the time to fail. */
const SHORT_PAUSES_MS = [0, 300, 3_000, 15_000]
const LONG_PAUSES_MS = [30_000, 90_000]
/** A release may take half an hour, and its rollback ten minutes. */
const SETTLING_LIMIT_MS = 45 * 60_000

export async function runMixedSeed(seed: number, minutes: number): Promise<RunResult> {
  const run = new MixedRun(seed)
  const { checkers, cluster } = run.scene
  try {
    await run.go(minutes * 60_000, seed % 3 === 0)
  } catch (error) {
    checkers.found(`the run broke off: ${String((error as Error).stack)}`)
  }
  const { violations } = checkers
  if (violations.length > 0) violations.push(`after these commands:\n  ${run.user.log.join('\n  ')}`)
  return { seed, violations, covered: run.covered, simulatedMs: cluster.clock.monotonicMs() }
}

class MixedRun implements DataObserver {
  readonly scene: ReleaseScene
  readonly user: MixedUser
  readonly covered: Record<string, number> = {}
  readonly #workers: VolumeWorker[] = []
  readonly #stops: StopChecker
  readonly #data: DataChecker
  /** The number of starts of each container, by task id. */
  readonly #runs = new Map<string, number>()

  constructor(seed: number) {
    this.scene = new ReleaseScene(seed, (around, nodeId) => {
      const onStart = (worker: SimWorker, taskId: string): void => {
        around.onStart(worker, taskId)
        const task = worker.startedTasks.get(taskId)
        if (task === undefined || worker.containers.isRunning(taskId)) return
        this.#stops.checkMayRun(task)
        this.#runProgram(worker, task)
      }
      // The usual check forbids stopping the process of a task that stays.
      const worker = new VolumeWorker({ ...around, onStart, onStop: () => undefined }, nodeId, this)
      this.#workers.push(worker)
      return worker
    })
    this.#stops = new StopChecker(this.scene)
    this.#data = new DataChecker(this.scene.cluster, this.#workers)
    this.user = new MixedUser(this.scene, this.#stops)
  }

  workerOf(nodeId: string): VolumeWorker | undefined {
    return this.#workers.find((worker) => worker.nodeId === nodeId)
  }

  opened(worker: VolumeWorker, taskId: string, writer: Writer): void {
    if (writer.volumes.length === 0) return
    for (const { name } of writer.volumes) this.scene.withFiles.add(name)
    this.#data.opened(worker, taskId, writer)
  }

  #count(name: string | undefined): void {
    if (name !== undefined) this.covered[name] = (this.covered[name] ?? 0) + 1
  }

  /** Lets the container that is starting behave as its image says, for as long as this run of it lasts. */
  #runProgram({ containers }: SimWorker, { id, spec, serviceAnnotations }: Task): void {
    const { clock, random } = this.scene.cluster
    const run = (this.#runs.get(id) ?? 0) + 1
    this.#runs.set(id, run)
    const behaviour = () => this.user.behaviours.get(`${serviceAnnotations?.name ?? ''}:${versionOf(spec)}`)
    if (behaviour() === 'cannot start') throw invalidArgument('no-such-program', 'executable file not found')
    const later = (delayMs: number, action: () => void): void => {
      clock.after(delayMs, () => {
        if (this.#runs.get(id) === run && containers.isRunning(id)) action()
      })
    }
    const check = (): void => {
      if (behaviour() === 'is never healthy') later(5_000, check)
      else containers.setHealth(id, 'healthy')
    }
    const crash = (): void => containers.exit(id, { exitCode: 1, error: '' })
    if (behaviour() === 'crashes immediately') later(100, crash)
    if (behaviour() === 'crashes later' || behaviour() === 'crashes before it is healthy') later(20_000, crash)
    const hasCheck = spec?.runtime?.$case === 'container' && spec.runtime.value.healthCheck !== undefined
    const isSlow = behaviour() === 'starts slowly' || behaviour() === 'crashes before it is healthy'
    if (hasCheck) later(isSlow ? 25_000 : 500 + random.below(2_000), check)
  }

  async go(durationMs: number, hasFaults: boolean): Promise<void> {
    const { cluster, checkers } = this.scene
    cluster.skipsIdleTicks = true
    await (hasFaults ? cluster.form() : this.scene.formWithOneManager())
    this.#data.startWriting()
    for (const worker of this.#workers) worker.prepareMs = cluster.pick([20, 20, 4_000]) ?? 0
    await this.scene.end(await this.user.deploy())
    const faults = new ClusterFaults(cluster)
    const endMs = cluster.clock.monotonicMs() + durationMs
    while (cluster.clock.monotonicMs() < endMs && checkers.violations.length === 0) {
      for (const command of this.user.chooseBurst()) {
        if (await this.user.act(command)) this.#count(command)
        if (hasFaults && cluster.random.below(3) === 0) this.#noteFault(await faults.next())
        else if (cluster.random.below(10) === 0) this.#noteFault(this.#killLeader())
        await this.#pause(SHORT_PAUSES_MS)
        if (cluster.leader() === undefined) await this.#endFaults()
      }
      await this.#pause(LONG_PAUSES_MS)
      if (cluster.random.below(2) === 0) await this.#endFaults()
    }
    if (checkers.violations.length === 0) await this.#checkConvergence()
  }

  #noteFault(name: string | undefined): void {
    if (name !== undefined) this.user.note(`  fault: ${name}`)
    this.#count(name)
  }

  /** Its successor has to find out from the store how far each update has got. */
  #killLeader(): string | undefined {
    const leader = this.scene.cluster.leader()
    leader?.crash(false)
    return leader && 'leaderKilled'
  }

  #pause(limitsMs: readonly number[]): Promise<void> {
    const { cluster } = this.scene
    return this.scene.run(cluster.random.below(1 + (cluster.pick(limitsMs) ?? 0)))
  }

  async #endFaults(): Promise<void> {
    const { cluster } = this.scene
    await cluster.healNetwork()
    for (const manager of cluster.managers.values()) await cluster.restartManager(manager)
    for (const worker of cluster.workers) if (!worker.place.isUp) await cluster.drive(worker.start())
  }

  async #checkConvergence(): Promise<void> {
    const { scene, user } = this
    const { cluster, checkers } = scene
    user.note('all faults end, and all programs work')
    user.behaviours.clear()
    await this.#endFaults()
    await scene.run(30_000)
    for (const { nodeId } of cluster.workers) await cluster.respecify(nodeId, { availability: NodeAvailability.ACTIVE })
    const [last] = await scene.history()
    if (last !== undefined && isInProgress(last)) await scene.end(last)

    // A start is refused if it would run old code.
    if (await user.attempt(() => user.start('start', []))) await this.#awaitConvergence('a start')
    if (checkers.violations.length > 0) return
    const release = await scene.end(await user.deploy())
    if (release.State === 'complete') await this.#awaitConvergence('a release')
    else checkers.found(`a release of working programs has not completed: ${JSON.stringify(release)}`)
    checkers.sameState(cluster.up())
  }

  async #awaitConvergence(after: string): Promise<void> {
    const { scene } = this
    const why = (): string | undefined =>
      [...scene.view.list('service')].map((service) => this.#whyUnsettled(service)).find(Boolean)
    for (let ms = 0; ms < SETTLING_LIMIT_MS && why() !== undefined; ms += 2_000) await scene.run(2_000)
    if (why() !== undefined) scene.checkers.found(`not settled after ${after}: ${String(why())}`)
  }

  /** A service must have exactly its replicas, all ready. Only a paused update may leave some on another version. */
  #whyUnsettled(service: Service): string | undefined {
    if (service.jobStatus !== undefined) return undefined
    const mode = effectiveMode(service)
    const nodes = this.#workers.flatMap(({ nodeId }) => this.scene.view.get('node', nodeId) ?? [])
    const suitable = nodes.filter((node) => belongsOn(service.spec?.task, node))
    const desired = mode?.$case === 'replicated' ? mode.value.replicas : suitable.length
    const tasks = this.scene.tasks(nameOf(service))
    const containers = this.#workers
      .flatMap((worker) => worker.running().flatMap((id) => worker.startedTasks.get(id) ?? []))
      .filter(({ serviceAnnotations }) => serviceAnnotations?.name === nameOf(service))
    const works = ({ id, spec, status }: Task): boolean =>
      status?.state === TaskState.RUNNING &&
      containers.some((each) => each.id === id) &&
      (isPaused(service) || versionOf(spec) === versionOf(service.spec?.task))
    const isComplete = tasks.length === desired && containers.length === desired && tasks.every(works)
    if (isComplete && !isUpdating(service) && service.stop === undefined) return undefined
    const states = tasks.map(({ annotations, nodeId, spec, status, desiredState }) => {
      const state = `${status?.state ?? 0}/${desiredState} ${status?.error ?? ''}`
      return `${annotations?.name ?? ''} on ${nodeId}, version ${versionOf(spec)}, ${state}`
    })
    const { updateStatus, stop } = service
    const facts = { desired, version: versionOf(service.spec?.task), containers: containers.length, updateStatus, stop }
    return `${nameOf(service)} ${JSON.stringify(facts)} has ${states.join('; ')}`
  }
}
