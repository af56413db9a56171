/** A user who changes one stack with `essaim compose` and with Docker's client, and waits for nothing but stops. */
import { ControlService } from '../../proto/gen/control.ts'
import { FailureAction, NodeAvailability, Placement, ServiceSpec } from '../../proto/gen/objects.ts'
import { UpdateConfig, UpdateOrder, type Service } from '../../proto/gen/objects.ts'
import type { ReleaseReply, ReleaseRequest } from '../../proto/gen/releases.ts'
import { StackActionRequest } from '../../proto/gen/stops.ts'
import { containerOf } from '../../src/manager/facts/service-state.ts'
import { nameOf } from '../../src/shared/service-spec/lookups.ts'
import { isInProgress, type Release } from '../../src/shared/api-types/releases.ts'
import type { StackState } from '../../src/shared/api-types/stops.ts'
import { EssaimError } from '../../src/shared/base/errors.ts'
import { START_STOPPED } from '../../src/shared/releases/choices.ts'
import { toRequest, toRollback, type ReleaseScene, type ServiceSketch, type StackSketch } from './release-scene.ts'
import { versionOf, type StopChecker } from './stop-checker.ts'

const FLAWS = [
  'starts slowly',
  'cannot start',
  'crashes immediately',
  'crashes before it is healthy',
  'crashes later',
  'is never healthy',
] as const
/** What the program of an image does. */
type Behaviour = 'works' | (typeof FLAWS)[number]

const COMMANDS = [
  'deployed',
  'stopped',
  'started',
  'cancelled',
  'stackRolledBack',
  'availabilityChanged',
  'scaled',
  'updated',
  'rolledBack',
  'removed',
] as const
type Command = (typeof COMMANDS)[number]
const OPENINGS: readonly (readonly Command[])[] = [
  [],
  ['deployed'],
  ['updated'],
  ['stopped', 'deployed'],
  ['stopped', 'deployed'],
  ['stopped', 'updated', 'started'],
]

/** Without an option, `service update` sends the same spec again. */
const UPDATE_OPTIONS = ['--image', '--image', '--args', '--force', '--update-order', '--constraint', ''] as const

/** The most replicas to which the user scales each service. */
const MOST_REPLICAS: Readonly<Record<string, number>> = { shop_db: 1, shop_files: 3, shop_web: 4, shop_worker: 3 }
/** After this time, no manager still works on a call whose outcome is unknown. */
const SETTLED_MS = 60_000

export class MixedUser {
  /** The commands so far, for the report of a failure. */
  readonly log: string[] = []
  /** By `service:version`. Any other image works. */
  readonly behaviours = new Map<string, Behaviour>()
  readonly #scene: ReleaseScene
  readonly #stops: StopChecker
  /** The parts of the Compose file that are the same in each version. */
  readonly #services: StackSketch['services']
  /** Their full names. */
  readonly #names: readonly string[]
  readonly #hasMigration: boolean
  /** Each user prefers other commands, so that rare series of them occur too. */
  readonly #habits: readonly Command[]
  readonly #usualBehaviours: readonly Behaviour[]
  #version = 0
  /** Until this time, a command that has failed may still take effect. */
  #doubtfulUntilMs = 0

  constructor(scene: ReleaseScene, stops: StopChecker) {
    this.#scene = scene
    this.#stops = stops
    const overlapping = (): ServiceSketch => this.#chooseUpdates([UpdateOrder.STOP_FIRST, UpdateOrder.START_FIRST])
    const exclusive = (): ServiceSketch => this.#chooseUpdates([UpdateOrder.STOP_FIRST])
    this.#hasMigration = this.#oneIn(3)
    const all: StackSketch['services'] = {
      db: { ...exclusive(), hasCheck: true, volume: 'shop_rows' },
      files: { ...exclusive(), replicas: 2, hasCheck: this.#oneIn(2), uploads: ['shop_files-{{.Task.Slot}}'] },
      web: { ...overlapping(), replicas: 2, hasCheck: true, port: 80 },
      worker: { ...overlapping(), replicas: 2, hasCheck: this.#oneIn(2), lacksPolicy: this.#oneIn(2) },
      agent: { ...overlapping(), replicas: 'global', hasCheck: this.#oneIn(2) },
    }
    // In a small stack, successive commands often hit the same service.
    const chosen = Array.from({ length: this.#pick([1, 1, 2, 4]) }, () => this.#pick(Object.keys(all)))
    const needsOf = (name: string): NonNullable<ServiceSketch['needs']> => ({
      ...(name !== 'db' && chosen.includes('db') && { db: 'HEALTHY' }),
      ...(name !== 'db' && this.#hasMigration && { migrate: 'COMPLETED' }),
    })
    this.#services = Object.fromEntries(chosen.map((name) => [name, { ...all[name], needs: needsOf(name) }]))
    this.#names = Object.keys(this.#services).map((name) => `shop_${name}`)
    this.#habits = ['scaled', 'updated', ...COMMANDS.filter(() => this.#oneIn(2))]
    this.#usualBehaviours = ['works', this.#pick(FLAWS), this.#pick(FLAWS)]
    this.log.push(JSON.stringify(this.#services))
  }

  #oneIn(count: number): boolean {
    return this.#scene.cluster.random.below(count) === 0
  }

  #pick<T>(items: readonly T[]): T {
    return this.#scene.cluster.pick(items)!
  }

  #chooseUpdates(orders: readonly UpdateOrder[]): ServiceSketch {
    if (this.#oneIn(2)) return {}
    const failureAction = this.#pick([FailureAction.PAUSE, FailureAction.ROLLBACK, FailureAction.CONTINUE])
    const monitorNs = this.#pick([undefined, 30e9])
    return { update: { failureAction, monitorNs, order: this.#pick(orders), parallelism: this.#pick([1, 1, 2]) } }
  }

  note(text: string): void {
    this.log.push(`${(this.#scene.cluster.clock.monotonicMs() / 1_000).toFixed(1)} s: ${text}`)
  }

  /** Returns a few commands that belong together: the usual way to deploy, and what interferes with it. */
  chooseBurst(): readonly Command[] {
    const others = Array.from({ length: this.#pick([1, 1, 1, 2, 4]) }, () => this.#pick(this.#habits))
    return [...this.#pick(OPENINGS), ...others]
  }

  /** Returns false if the command has failed, or its service does not exist. */
  async act(command: Command): Promise<boolean> {
    const service = this.#scene.service(this.#pick(this.#names))
    const ofService = (action: (service: Service) => Promise<void>) => service && (() => action(service))
    const actions: Readonly<Record<Command, (() => Promise<unknown>) | undefined>> = {
      deployed: () => this.deploy(() => this.#pick(this.#usualBehaviours)),
      stopped: () => this.#stop(),
      started: () => this.start(this.#pick(['start', 'restart']), this.#chooseServices()),
      cancelled: () => this.#cancel(),
      stackRolledBack: () => this.#rollBackStack(),
      availabilityChanged: () => this.#changeAvailability(),
      scaled: ofService((each) => this.#scale(each)),
      updated: ofService((each) => this.#update(each)),
      rolledBack: ofService((each) => this.#rollBack(each)),
      removed: ofService((each) => this.#remove(each)),
    }
    const action = actions[command]
    return action !== undefined && (await this.attempt(action))
  }

  /** Returns false if the command is refused, or gets no response. */
  async attempt(command: () => Promise<unknown>): Promise<boolean> {
    const { cluster, checkers } = this.#scene
    this.#stops.observe()
    try {
      await command()
      return true
    } catch (error) {
      this.note(`  failed: ${String(error)}`)
      const isUnanswered = error instanceof Error && /^no (leader|response)/.test(error.message)
      if (!(error instanceof EssaimError) && !isUnanswered) checkers.found(`a command threw ${(error as Error).stack}`)
      if (isUnanswered || (error as EssaimError).class === 'unavailable')
        this.#doubtfulUntilMs = cluster.clock.monotonicMs() + SETTLED_MS
      return false
    }
  }

  #listServices(names = this.#names): readonly Service[] {
    return names.flatMap((name) => this.#scene.service(name) ?? [])
  }

  #chooseServices(): readonly string[] {
    return this.#oneIn(4) ? [this.#pick(this.#names)] : []
  }

  /** Ends the release that is in the way, as the client does. */
  async #replacingRelease<T>(command: () => Promise<T>): Promise<T> {
    try {
      return await command()
    } catch (error) {
      if (!(error instanceof EssaimError) || error.code !== 'release-in-progress') throw error
    }
    const [release] = await this.#scene.history()
    if (release !== undefined) await this.#scene.replace(release)
    await this.#scene.run(1_000)
    return command()
  }

  /** Deploys a new version of all services. */
  async deploy(chooseBehaviour = (): Behaviour => 'works'): Promise<Release> {
    const version = (this.#version += 1)
    const image = `app:${version}`
    for (const name of this.#names) this.behaviours.set(`${name}:${version}`, chooseBehaviour())
    const described = this.#names.map((name) => `${name} ${this.behaviours.get(`${name}:${version}`) ?? ''}`)
    this.note(`up with version ${version}: ${described.join(', ')}`)
    const services = Object.fromEntries(
      Object.entries(this.#services).map(([name, each]) => [name, { ...each, image }]),
    )
    const migrate = { image, replicas: 'job', runsMs: 2_000 } as const
    const request = toRequest({ services: { ...services, ...(this.#hasMigration && { migrate }) } })
    const accepted = this.#listServices().map((service) => this.#stops.deploying(service, version))
    const release = await this.#begin(request)
    for (const onAccepted of accepted) onAccepted()
    return release
  }

  /** Agrees to every question. */
  #begin(request: ReleaseRequest): Promise<Release> {
    return this.#replacingRelease(async () => {
      const { Token, Questions } = await this.#scene.plan(request)
      if (Questions.length > 0) this.note(`  agrees to ${Questions.map(({ ID }) => ID).join(', ')}`)
      return this.#scene.begin({ ...request, confirmed: [START_STOPPED, ...(Token ? [Token] : [])] })
    })
  }

  async #rollBackStack(): Promise<void> {
    this.note('stack rollback')
    for (const { id } of this.#listServices()) {
      this.#stops.starting(id)
      this.#stops.rollingBack(id, 0)
    }
    await this.#begin(toRollback(0))
  }

  async #cancel(): Promise<void> {
    const [release] = await this.#scene.history()
    if (release === undefined || !isInProgress(release)) return
    this.note('stack cancel')
    await this.#scene.cancel(release)
  }

  async #stop(): Promise<void> {
    const scene = this.#scene
    const services = this.#chooseServices()
    const isDown = this.#oneIn(3)
    this.note(`${isDown ? 'down' : 'stop'} ${services.join(' ')}`)
    const request = StackActionRequest.create({ stack: 'shop', services, isDown })
    await this.#replacingRelease(() => scene.ask(ControlService.stopStack, request))
    await scene.run(this.#pick([100, 6_000, 6_000, 6_000]))
    const { json } = await scene.ask<ReleaseReply>(ControlService.getStackState, { reference: 'shop' })
    if (scene.cluster.clock.monotonicMs() < this.#doubtfulUntilMs) return
    for (const { Name, State, Warning } of (JSON.parse(json) as StackState).Services) {
      const isSelected = (services.length > 0 ? services : this.#names).includes(Name)
      const service = scene.service(Name)
      if (service && isSelected && State === 'stopped') this.#stops.stopped(service, Warning)
    }
  }

  async start(action: 'start' | 'restart', services: readonly string[]): Promise<void> {
    this.note(`${action} ${services.join(' ')}`)
    for (const { id } of this.#listServices(services.length > 0 ? services : this.#names)) this.#stops.starting(id)
    const request = StackActionRequest.create({ stack: 'shop', services, skipsDependencies: true })
    await this.#scene.ask(ControlService[`${action}Stack`], request)
  }

  async #changeAvailability(): Promise<void> {
    const { cluster } = this.#scene
    const name = this.#pick(['ACTIVE', 'ACTIVE', 'DRAIN', 'DRAIN', 'PAUSE'] as const)
    const { nodeId } = this.#pick(cluster.workers)
    this.note(`node update --availability ${name.toLowerCase()} ${nodeId}`)
    await cluster.respecify(nodeId, { availability: NodeAvailability[name] })
  }

  async #scale(service: Service): Promise<void> {
    const name = nameOf(service)
    const most = MOST_REPLICAS[name]
    if (most === undefined) return
    const replicas = this.#oneIn(6) ? 0 : 1 + this.#scene.cluster.random.below(most)
    this.note(`service scale ${name}=${replicas}`)
    await this.#scene.update(name, (spec) => ({
      ...spec,
      mode: { mode: { $case: 'replicated', value: { replicas } } },
    }))
  }

  async #update(service: Service): Promise<void> {
    const name = nameOf(service)
    const option = this.#pick(UPDATE_OPTIONS)
    const version = (this.#version += 1)
    const behaviour = this.#pick(this.#usualBehaviours)
    this.behaviours.set(`${name}:${version}`, behaviour)
    this.note(`service update ${option} ${name}${option === '--image' ? `; version ${version} ${behaviour}` : ''}`)
    if (option === '--force') this.#stops.starting(service.id)
    await this.#scene.update(name, (spec) => {
      const task = spec.task!
      const value = {
        ...containerOf(spec)!,
        ...(option === '--image' && { image: `app:${version}` }),
        ...(option === '--args' && { args: [String(version)] }),
      }
      const forceUpdate = task.forceUpdate + (option === '--force' ? 1 : 0)
      const constraints = [`node.id!=${this.#pick(this.#scene.cluster.workers).nodeId}`]
      const placement = option === '--constraint' ? Placement.create({ constraints }) : task.placement
      // The tasks of one slot may share its volume only if the user asks for that.
      const order = value.mounts.length > 0 || this.#oneIn(2) ? UpdateOrder.STOP_FIRST : UpdateOrder.START_FIRST
      const update = option === '--update-order' ? UpdateConfig.create({ parallelism: 1, order }) : spec.update
      return { ...spec, update, task: { ...task, forceUpdate, placement, runtime: { $case: 'container', value } } }
    })
  }

  async #rollBack({ id, meta, spec, previousSpec }: Service): Promise<void> {
    this.note(`service rollback ${spec?.annotations?.name ?? ''}`)
    this.#stops.rollingBack(id, versionOf(previousSpec?.task))
    const request = { reference: id, version: meta?.version ?? 0, spec, rollback: true, registryAuthFrom: '' }
    await this.#scene.ask(ControlService.updateService, request)
  }

  /** A service that Docker's client creates again has Swarm's meaning. */
  async #remove(service: Service): Promise<void> {
    this.note(`service rm ${nameOf(service)}`)
    await this.#scene.remove(service.id)
    if (this.#oneIn(2)) return
    this.note(`service create ${nameOf(service)}`)
    const spec = ServiceSpec.fromPartial({ ...service.spec, composeKeys: undefined })
    await this.#scene.ask(ControlService.createService, { spec })
  }
}
