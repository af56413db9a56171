/** A leader with its real store, control API and loops on a manual clock. The test plays agents and registry. */
import {
  Cluster,
  Network,
  Node,
  NodeState,
  ServiceSpec,
  TaskState,
  TaskStatus,
  type Service,
  type Task,
} from '../../../../proto/gen/objects.ts'
import { UsageReport } from '../../../../proto/gen/usage.ts'
import { FEATURE_LEVEL } from '../../../../src/shared/base/feature-level.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { seededRandom } from '../../../../src/shared/base/random.ts'
import { createAllocator } from '../../../../src/manager/allocator/index.ts'
import { Autoscaler, ImageUpdater, ScheduleLoop } from '../../../../src/manager/automation/index.ts'
import { serviceHandlers } from '../../../../src/manager/control/services.ts'
import { createWebhookHandlers, webhookHandlers } from '../../../../src/manager/control/webhooks.ts'
import { UsageTable } from '../../../../src/manager/dispatcher/usage.ts'
import { createOrchestration } from '../../../../src/manager/orchestrator/index.ts'
import { createScheduler } from '../../../../src/manager/scheduler/index.ts'
import { containerOf } from '../../../../src/manager/facts/service-state.ts'
import type { LeaderLoop } from '../../../../src/manager/store/index.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'
import { memoryStore } from '../control/cluster.ts'

export type SpecChanges = Parameters<typeof ServiceSpec.fromPartial>[0]

export const image = (digit: string): string => `app:stable@sha256:${digit.repeat(64)}`
/** Tasks with this image fail when they start. */
export const BROKEN = 'b'
export const ROUTE = {
  'traefik.enable': 'true',
  'traefik.http.routers.app.rule': 'Host(`app`)',
  'traefik.http.services.app.loadbalancer.server.port': '80',
}
export const JOB: SpecChanges = {
  mode: { mode: { $case: 'replicatedJob', value: { maxConcurrent: 1, totalCompletions: 1 } } },
}
export const replicated = (replicas: number): SpecChanges => ({
  mode: { mode: { $case: 'replicated', value: { replicas } } },
})
export const withImage = (name: string): SpecChanges => ({
  task: { runtime: { $case: 'container', value: { image: name } } },
})

export function specOf(labels: Record<string, string>, changes: SpecChanges = {}): ServiceSpec {
  const task = { ...withImage(image('1')).task, ...changes.task }
  return ServiceSpec.fromPartial({ annotations: { name: 'app', labels }, ...replicated(1), ...changes, task })
}

export class Leader {
  readonly clock = new ManualClock(Date.parse('2026-03-01T02:59:50Z'))
  readonly store = memoryStore(this.clock)
  readonly usage = new UsageTable(this.clock)
  readonly #parts = {
    store: this.store,
    clock: this.store.clock,
    random: seededRandom(1),
    logger: silentLogger,
    logBroker: { logs: () => Promise.resolve() },
  }
  readonly control = {
    ...serviceHandlers(this.#parts),
    ...webhookHandlers(this.#parts),
    ...createWebhookHandlers(this.#parts),
  }
  /** Returns the digit of the digest that the tag has. */
  registry = (): Promise<string> => Promise.resolve('1')
  report = (): Parameters<typeof UsageReport.fromPartial>[0] => ({})
  #loops: readonly LeaderLoop[] = []

  static async with(labels: Record<string, string>, changes: SpecChanges = {}): Promise<Leader> {
    const leader = new Leader()
    await leader.store.update((view) =>
      view.create(
        'cluster',
        Cluster.fromPartial({
          id: 'c',
          featureLevel: FEATURE_LEVEL,
          http: { enabled: true, httpPort: 80, httpsPort: 443 },
        }),
      ),
    )
    const ingress = Network.fromPartial({ id: 'ingress', spec: { annotations: { name: 'ingress' }, ingress: true } })
    await leader.store.update((view) => view.create('network', ingress))
    await leader.addNode('n1')
    await leader.elect()
    await leader.control.createService({ spec: specOf(labels, changes) })
    await leader.pass(1)
    return leader
  }

  get service(): Service {
    return this.store.view((view) => view.byName('service', 'app')[0]!)
  }

  get tasks(): readonly Task[] {
    return this.store.view((view) => [...view.list('task')])
  }

  get running(): readonly Task[] {
    return this.tasks.filter(({ status }) => status?.state === TaskState.RUNNING)
  }

  async addNode(id: string): Promise<void> {
    const node = Node.fromPartial({ id, spec: {}, description: { hostname: id }, status: { state: NodeState.READY } })
    await this.store.update((view) => view.create('node', node))
  }

  /** Replaces all loops by new ones, which know only the store. */
  async elect(outageMs = 0): Promise<void> {
    for (const loop of this.#loops) await loop.stop()
    this.clock.stall(outageMs)
    const own = { ...this.#parts, clock: this.clock }
    const programmed = { allProgrammedSince: () => true, onChange: () => () => undefined }
    const digestOf = async (): Promise<string> => `sha256:${(await this.registry()).repeat(64)}`
    this.#loops = [
      ...createOrchestration({ ...this.#parts, programmed }),
      createAllocator(this.#parts),
      createScheduler(this.#parts),
      new Autoscaler({ ...own, usage: this.usage }),
      new ScheduleLoop(own),
      new ImageUpdater({ ...own, registry: { digestOf } }),
    ]
    for (const loop of this.#loops) await loop.start()
  }

  /** Updates the service, or rolls it back without a spec. Returns the warnings. */
  async update(spec?: ServiceSpec, version = this.service.meta!.version): Promise<readonly string[]> {
    const request = { reference: 'app', version, spec, rollback: spec === undefined, registryAuthFrom: '' }
    return (await this.control.updateService(request)).warnings
  }

  async pass(seconds: number): Promise<void> {
    for (let step = 0; step < seconds * 2; step += 1) {
      this.usage.put('n1', UsageReport.fromPartial(this.report()))
      await this.clock.advance(500)
      await this.#setStates(obedientState)
    }
  }

  /** Lets the running tasks end. */
  async finish(state: TaskState = TaskState.COMPLETE): Promise<void> {
    await this.#setStates(({ status }) => (status?.state === TaskState.RUNNING ? state : TaskState.NEW))
  }

  async #setStates(next: (task: Task) => TaskState): Promise<void> {
    await this.store.update((view) => {
      for (const task of [...view.list('task')]) {
        const { state } = task.status!
        if (state >= TaskState.ASSIGNED && state <= TaskState.RUNNING && next(task) > state)
          view.update('task', { ...task, status: TaskStatus.fromPartial({ state: next(task) }) })
      }
    })
  }
}

export function imageOf({ spec }: Task): string | undefined {
  return containerOf(ServiceSpec.fromPartial({ task: spec }))?.image
}

function obedientState(task: Task): TaskState {
  if (task.desiredState === TaskState.READY) return TaskState.READY
  if (task.desiredState > TaskState.COMPLETE) return TaskState.SHUTDOWN
  return imageOf(task) === image(BROKEN) ? TaskState.FAILED : TaskState.RUNNING
}
