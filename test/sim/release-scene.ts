/** A simulated cluster to which stacks are deployed. A task does what its variables say: see `ServiceSketch`. */
import assert from 'node:assert/strict'
import { ControlService } from '../../proto/gen/control.ts'
import {
  BuildSpec,
  ConfigSpec,
  DependencyCondition,
  MountType,
  NetworkSpec,
  NodeRole,
  type RestartPolicy,
} from '../../proto/gen/objects.ts'
import {
  HttpSettings,
  ReleaseService,
  RestartCondition,
  SecretSpec,
  ServiceSpec,
  TaskState,
} from '../../proto/gen/objects.ts'
import type { DeepPartial, Service, Task } from '../../proto/gen/objects.ts'
import { ReleaseRequest, DesiredStack, type ReleaseReply } from '../../proto/gen/releases.ts'
import { isInProgress, type Release, type ReleasePlan } from '../../src/shared/api-types/releases.ts'
import { STACK_LABEL } from '../../src/shared/base/stack-labels.ts'
import type { RpcCaller } from '../../src/manager/rpc/index.ts'
import { containerOf } from '../../src/manager/facts/service-state.ts'
import type { ReadView, WriteView } from '../../src/manager/store/index.ts'
import { ClusterCheckers } from './cluster-checkers.ts'
import type { Method } from './cluster-manager.ts'
import { ClusterScene } from './cluster-scene.ts'
import { SimWorker, type WorkerContext } from './cluster-worker.ts'

export interface ServiceSketch {
  /** Default: `app:1`. */
  readonly image?: string
  readonly replicas?: number | 'global' | 'job'
  /** Each task exits with this code after `runsMs`. A job exits with 0 by default. */
  readonly exits?: number
  readonly runsMs?: number
  /** A job is restarted after a failure. */
  readonly retries?: boolean
  /** It has no restart policy, as most services of Compose files. */
  readonly lacksPolicy?: boolean
  readonly keys?: Partial<NonNullable<ServiceSpec['composeKeys']>>
  readonly restart?: Partial<RestartPolicy>
  /** It has a health check, whose results the test sets. */
  readonly hasCheck?: boolean
  readonly args?: readonly string[]
  readonly login?: string
  readonly port?: number
  /** The address on which `port` is published. */
  readonly address?: string
  readonly host?: string
  /** A host directory that it writes to. */
  readonly directory?: string
  /** It mounts that directory read-only. */
  readonly onlyReads?: boolean
  /** A named volume that it writes to, with its full name. The scene needs workers that have volumes. */
  readonly volume?: string
  /** Further volumes, which hold no database. */
  readonly uploads?: readonly string[]
  /** The paths of its anonymous volumes. */
  readonly anonymous?: readonly string[]
  /** What essaimd has read in its image. */
  readonly imageVolumes?: readonly string[]
  readonly secret?: string
  readonly config?: string
  /** Default: `default`. */
  readonly network?: string
  /** The full name of a network of another stack, which it also joins. */
  readonly guestOf?: string
  /** Further names on its networks. */
  readonly aliases?: readonly string[]
  readonly labels?: Readonly<Record<string, string>>
  readonly needs?: Readonly<Record<string, keyof typeof DependencyCondition>>
  /** Its `needs` have `restart: true`. */
  readonly followsRestarts?: boolean
  readonly preStart?: readonly ServiceSketch[]
  readonly constraint?: string
  readonly maxPerNode?: number
  readonly update?: DeepPartial<NonNullable<ServiceSpec['update']>>
  readonly rollback?: DeepPartial<NonNullable<ServiceSpec['rollback']>>
}

export interface StackSketch {
  /** Default: `shop`. */
  readonly name?: string
  readonly services: Readonly<Record<string, ServiceSketch>>
  /** The data of each. */
  readonly secrets?: Readonly<Record<string, string>>
  readonly configs?: Readonly<Record<string, string>>
  readonly prune?: boolean
  readonly dataFrom?: string
  /** The release builds an image from `context` for the services that name the placeholder `name`. */
  readonly build?: { readonly name: string; readonly context: string }
}

export interface TaskStart {
  readonly service: string
  readonly image: string
  readonly taskId: string
  readonly worker: SimWorker
  /** The tasks of the same service that were running at that moment. */
  readonly beside: readonly string[]
}

function toSpec(stack: string, name: string, sketch: ServiceSketch): ServiceSpec {
  const { image = 'app:1', replicas = 1, port, host, directory, network = 'default', runsMs = 1_000 } = sketch
  const exits = sketch.exits ?? (replicas === 'job' ? 0 : undefined)
  const files = (key: string | undefined) =>
    key ? [{ objectName: `${stack}_${key}`, file: { name: key, uid: '0', gid: '0' } }] : []
  const route = host && {
    'traefik.http.routers.r.rule': `Host(\`${host}\`)`,
    'traefik.http.services.s.loadbalancer.server.port': '80',
  }
  const container = {
    image,
    args: sketch.args ?? [],
    healthCheck: sketch.hasCheck ? { test: ['CMD', 'check'] } : undefined,
    registryAuth: sketch.login ?? '',
    env: exits === undefined ? [] : [`EXITS=${exits}`, `RUNS_MS=${runsMs}`],
    mounts: [
      ...(sketch.uploads ?? []).map((source) => ({ type: MountType.VOLUME, source, target: `/${source}` })),
      ...(sketch.anonymous ?? []).map((target) => ({ type: MountType.VOLUME, target })),
      ...(directory
        ? [{ type: MountType.BIND, source: directory, target: '/data', readOnly: sketch.onlyReads === true }]
        : []),
      ...(sketch.volume ? [{ type: MountType.VOLUME, source: sketch.volume, target: '/var/lib/postgresql/data' }] : []),
    ],
    secrets: files(sketch.secret),
    configs: files(sketch.config),
  }
  const condition = replicas === 'job' && sketch.retries !== true ? RestartCondition.NONE : RestartCondition.ANY
  const modes = {
    job: { $case: 'replicatedJob', value: { maxConcurrent: 1, totalCompletions: 1 } },
    global: { $case: 'global', value: {} },
  } as const
  return ServiceSpec.fromPartial({
    annotations: { name: `${stack}_${name}`, labels: { [STACK_LABEL]: stack, ...route, ...sketch.labels } },
    task: {
      runtime: { $case: 'container', value: container },
      networks: [`${stack}_${network}`, sketch.guestOf ?? []]
        .flat()
        .map((target) => ({ target, aliases: [name, ...(sketch.aliases ?? [])] })),
      restart: sketch.lacksPolicy === true ? undefined : { condition, ...sketch.restart },
      placement: {
        constraints: sketch.constraint ? [sketch.constraint] : [],
        maxReplicasPerNode: sketch.maxPerNode ?? 0,
      },
    },
    mode: { mode: typeof replicas === 'number' ? { $case: 'replicated', value: { replicas } } : modes[replicas] },
    endpoint: { ports: port ? [{ targetPort: 80, publishedPort: port, hostAddress: sketch.address }] : [] },
    composeKeys: sketch.keys,
    update: sketch.update && { parallelism: 1, ...sketch.update },
    rollback: sketch.rollback && { parallelism: 1, ...sketch.rollback },
  })
}

/** Returns a service as `docker service create` makes it, on an existing network. */
export function toPlainSpec(name: string, sketch: ServiceSketch, network: string): ServiceSpec {
  const spec = toSpec('', name, sketch)
  return ServiceSpec.fromPartial({
    ...spec,
    annotations: { name },
    task: { ...spec.task, networks: [{ target: network }] },
  })
}

function toEntries(stack: string, name: string, sketch: ServiceSketch): readonly ReleaseService[] {
  const needs = Object.entries(sketch.needs ?? {})
  const service = ReleaseService.fromPartial({
    name: `${stack}_${name}`,
    spec: toSpec(stack, name, sketch),
    dependsOn: needs.map(([other, condition]) => ({
      service: `${stack}_${other}`,
      condition: DependencyCondition[condition],
      restart: sketch.followsRestarts,
    })),
    imageVolumes: sketch.imageVolumes && { image: sketch.image ?? 'app:1', paths: sketch.imageVolumes },
    hasOrder: sketch.update?.order !== undefined,
    hasRollbackOrder: sketch.rollback?.order !== undefined,
    hasFailureAction: sketch.update?.failureAction !== undefined,
  })
  const steps = (sketch.preStart ?? []).flatMap((step, at) =>
    toEntries(stack, `${name}-pre-start-${at + 1}`, { ...step, replicas: 'job' }),
  )
  return [service, ...steps.map((step) => ({ ...step, preStartOf: service.name }))]
}

export function toRequest({
  name: stack = 'shop',
  services,
  secrets = {},
  configs = {},
  prune = false,
  dataFrom = '',
  build,
}: StackSketch): ReleaseRequest {
  const annotations = (key: string) => ({ name: `${stack}_${key}`, labels: { [STACK_LABEL]: stack } })
  const toFile = ([key, text]: [string, string]) => ({ annotations: annotations(key), data: Buffer.from(text) })
  const all = Object.values(services).flatMap((service) => [service, ...(service.preStart ?? [])])
  const value = {
    ...DesiredStack.create({ prune, dataFrom }),
    builds: build ? [BuildSpec.fromPartial({ ...build, service: `${stack}_web`, dockerfile: 'FROM scratch' })] : [],
    services: Object.entries(services).flatMap(([name, sketch]) => toEntries(stack, name, sketch)),
    networks: [...new Set(all.map(({ network = 'default' }) => network))].map((key) =>
      NetworkSpec.fromPartial({ annotations: annotations(key) }),
    ),
    secrets: Object.entries(secrets).map((file) => SecretSpec.fromPartial(toFile(file))),
    configs: Object.entries(configs).map((file) => ConfigSpec.fromPartial(toFile(file))),
  }
  return { ...ReleaseRequest.create({ stack }), target: { $case: 'desired', value } }
}

export const toRollback = (number: number, olderDatabases = false): ReleaseRequest =>
  ReleaseRequest.create({ stack: 'shop', target: { $case: 'rollback', value: { number, olderDatabases } } })

export type CreateWorker = (around: WorkerContext, nodeId: string) => SimWorker

export class ReleaseScene {
  readonly checkers = new ClusterCheckers()
  readonly cluster: ClusterScene
  readonly starts: TaskStart[] = []
  /** The host directories and volumes that are not empty. */
  readonly withFiles = new Set<string>()
  /** Who makes the calls. */
  caller: RpcCaller = { kind: 'local' }

  constructor(seed: number, createWorker: CreateWorker = (around, nodeId) => new SimWorker(around, nodeId)) {
    this.cluster = new ClusterScene(seed, this.checkers, undefined, (around, nodeId) => {
      const onStart = (worker: SimWorker, taskId: string): void => {
        around.onStart(worker, taskId)
        this.#runProgram(worker, taskId)
      }
      return createWorker({ ...around, onStart }, nodeId)
    })
  }

  /** Starts one manager and the workers. */
  static async start(seed = 1, createWorker?: CreateWorker): Promise<ReleaseScene> {
    const scene = new ReleaseScene(seed, createWorker)
    await scene.formWithOneManager()
    return scene
  }

  async formWithOneManager(): Promise<void> {
    const { cluster } = this
    await cluster.found()
    for (const worker of cluster.workers) {
      await cluster.createNode(worker.nodeId, NodeRole.WORKER)
      await cluster.drive(worker.start())
    }
    await this.run(2_000)
  }

  #runProgram(worker: SimWorker, taskId: string): void {
    const stores = [...this.cluster.managers.values()].flatMap(({ manager }) => manager?.store ?? [])
    const task = stores.map((store) => store.view((view) => view.get('task', taskId))).find(Boolean)
    if (task?.spec?.runtime?.$case !== 'container') return
    const hasStarted = this.starts.some((each) => each.taskId === taskId)
    if (hasStarted && (task.supervision === undefined || worker.containers.isRunning(taskId))) return
    const { image, env } = task.spec.runtime.value
    const service = task.serviceAnnotations?.name ?? ''
    this.starts.push({ service, image, taskId, worker, beside: this.running(service).map((each) => each.taskId) })
    const [exitCode, runsMs = 0] = env.map((line) => Number(line.split('=')[1]))
    if (exitCode === undefined) return
    this.cluster.clock.after(runsMs, () => {
      worker.containers.log(taskId, `exits with ${exitCode}\n`, 1n)
      worker.containers.exit(taskId, { exitCode, error: '' })
    })
  }

  /** The store of the leader, or else of the manager that knows most. */
  get view(): ReadView {
    const views = this.cluster.up().map((manager) => this.cluster.viewOf(manager))
    return views.reduce((a, b) => (a.index >= b.index ? a : b))
  }

  run(ms: number): Promise<void> {
    return this.cluster.clock.run(ms)
  }

  /** Returns the containers that run, of one service or of all. */
  running(service?: string): readonly TaskStart[] {
    const lastStarts = new Map(this.starts.map((each) => [each.taskId, each]))
    return [...lastStarts.values()].filter(
      (each) => (service ?? each.service) === each.service && each.worker.containers.isRunning(each.taskId),
    )
  }

  /** Returns lines such as `shop_web app:1`, one for each running container, sorted. */
  listRunning(): readonly string[] {
    return this.running()
      .map(({ service, image }) => `${service} ${image}`)
      .sort()
  }

  service(name: string): Service | undefined {
    return this.view.byName('service', name)[0]
  }

  imageOf(name: string): string | undefined {
    return containerOf(this.service(name)?.spec)?.image
  }

  /** Returns the tasks of a service that are meant to run. */
  tasks(name: string): readonly Task[] {
    return [...this.view.tasks({ serviceId: this.service(name)?.id ?? name })].filter(
      ({ desiredState }) => desiredState <= TaskState.RUNNING,
    )
  }

  names(kind: 'service' | 'network' | 'secret' | 'config'): readonly string[] {
    const names = [...this.view.list(kind)].map(({ spec }) => spec?.annotations?.name ?? '')
    return names.filter((name) => name.includes('_')).sort()
  }

  /** Calls the leader, and lets the time pass until it responds. */
  async ask<T>(method: Method, request: unknown): Promise<T> {
    await this.cluster.clock.runUntil(() => this.cluster.leader() !== undefined, 60_000)
    const sent = method.requestDeserialize(method.requestSerialize(request as never))
    const response = this.cluster.leader()?.askAs(this.caller, method, sent) ?? Promise.reject(new Error('no leader'))
    let isSettled = false
    await this.cluster.drive(response.finally(() => (isSettled = true)))
    if (!(isSettled as boolean)) throw new Error(`no response to ${method.path}`)
    return (await response) as T
  }

  async #json<T>(method: Method, request: unknown): Promise<T> {
    return JSON.parse((await this.ask<ReleaseReply>(method, request)).json) as T
  }

  /** Adds what essaimd would learn from the nodes. */
  #withEmptyData(stack: StackSketch | ReleaseRequest): ReleaseRequest {
    const mounts = [...this.view.list('service')].flatMap(({ spec }) => containerOf(spec)?.mounts ?? [])
    const names = [...mounts.map(({ source }) => source), ...[...this.view.list('volume')].map(({ name }) => name)]
    const sources = names.filter((source) => !this.withFiles.has(source))
    const emptyData = this.cluster.workers.map(({ nodeId }) => ({ nodeId, sources }))
    return { ...('services' in stack ? toRequest(stack) : stack), emptyData }
  }

  plan(stack: StackSketch | ReleaseRequest): Promise<ReleasePlan> {
    return this.#json(ControlService.planRelease, this.#withEmptyData(stack))
  }

  /** Returns the request with the token of its plan. Fails unless the plan has exactly the risks with these ids. */
  async accept(stack: StackSketch | ReleaseRequest, ...ids: readonly string[]): Promise<ReleaseRequest> {
    const request = 'services' in stack ? toRequest(stack) : stack
    const { Questions, Token } = await this.plan(request)
    assert.deepEqual(
      Questions.map(({ ID }) => ID),
      ids,
    )
    return { ...request, confirmed: Token ? [...request.confirmed, Token] : request.confirmed }
  }

  begin(stack: StackSketch | ReleaseRequest): Promise<Release> {
    return this.#json(ControlService.createRelease, this.#withEmptyData(stack))
  }

  get({ Stack: stack, Number: number }: Pick<Release, 'Stack' | 'Number'>, watches = false): Promise<Release> {
    return this.#json(ControlService.getRelease, { stack, number, user: '', watches })
  }

  cancel({ Stack: stack, Number: number }: Release): Promise<Release> {
    return this.#json(ControlService.cancelRelease, { stack, number, user: 'anna' })
  }

  replace({ Stack: stack, Number: number }: Release, user = ''): Promise<Release> {
    return this.#json(ControlService.replaceRelease, { stack, number, user })
  }

  history(stack = 'shop'): Promise<readonly Release[]> {
    return this.#json(ControlService.listReleases, { stack, number: 0, user: '' })
  }

  /** Waits for the end of a release, and for its old tasks to stop. */
  async end(release: Release): Promise<Release> {
    const hasEnded = (): boolean => (this.view.get('release', `${release.Stack}/${release.Number}`)?.endedAtMs ?? 0) > 0
    for (let seconds = 0; seconds < 3_600 && !hasEnded(); seconds += 1) await this.run(1_000)
    await this.run(3_000)
    const ended = await this.get(release)
    if (isInProgress(ended)) throw new Error(`the release does not end: ${JSON.stringify(ended)}`)
    return ended
  }

  async deploy(stack: StackSketch | ReleaseRequest): Promise<Release> {
    return this.end(await this.begin(stack))
  }

  /** Changes the leader's store directly. */
  async write(change: (view: WriteView) => void): Promise<void> {
    const written = this.cluster.leader()?.manager?.store.update(change)
    if (written === undefined || !(await this.cluster.drive(written))) throw new Error('the change was not stored')
  }

  enableHttp(): Promise<void> {
    const http = HttpSettings.create({ enabled: true, httpPort: 80, httpsPort: 443 })
    return this.write((view) => view.update('cluster', { ...(view.cluster() ?? assert.fail()), http }))
  }

  async remove(...services: readonly string[]): Promise<void> {
    for (const reference of services) await this.ask(ControlService.removeService, { reference, force: false })
  }

  /** Changes a service as `service update` does. */
  async update(name: string, change: (spec: ServiceSpec) => ServiceSpec, user?: string): Promise<void> {
    const { spec = ServiceSpec.create(), meta } = this.service(name) ?? {}
    const request = {
      reference: name,
      version: meta?.version ?? 0,
      spec: change(spec),
      rollback: false,
      registryAuthFrom: '',
      user,
    }
    await this.ask(ControlService.updateService, request)
  }
}
