/**
 * A user who creates, scales, updates, removes and reads services through any manager, and checks the acknowledged
 * results.
 */
import { ControlService, type ServiceReply } from '../../proto/gen/control.ts'
import { ServiceSpec, FailureAction, MountType, type Service } from '../../proto/gen/objects.ts'
import { HOSTNAMES_LABEL } from '../../src/shared/api-types/migration-labels.ts'
import { hasCode } from '../../src/shared/base/errors.ts'
import { sleep, type Clock } from '../../src/shared/base/clock.ts'
import type { Random } from '../../src/shared/base/random.ts'
import type { ReadView } from '../../src/manager/store/index.ts'
import type { Method, SimManager } from './cluster-manager.ts'

const VERB_LIMIT_MS = 20_000
/** After this time, no manager still works on a call. A call waits for a leader, and is forwarded at most once. */
const SETTLED_MS = 60_000
const MOST_REPLICAS = 6

type Outcome =
  | { readonly kind: 'ok'; readonly value: unknown }
  | { readonly kind: 'error'; readonly error: unknown }
  | { readonly kind: 'late' }

/** A service name that only this user uses, with one call at a time. */
interface Owned {
  readonly name: string
  id: string
  /** `doubtful` means that a call's outcome is unknown until the next read. */
  state: 'absent' | 'present' | 'doubtful'
  /** Until this time, a call with an unknown outcome may still take effect. */
  settledMs: number
  /** At least this version was acknowledged or seen. */
  floor: number
  /** As last acknowledged; undefined after a doubtful update. */
  replicas: number | undefined
}

export class ClusterUser {
  over = false
  calls = 0
  refused = 0
  reads = 0
  readonly #clock: Clock
  readonly #random: Random
  readonly #managers: () => readonly SimManager[]
  readonly #found: (text: string) => void
  readonly #owned: Owned[]

  constructor(
    clock: Clock,
    random: Random,
    prefix: string,
    managers: () => readonly SimManager[],
    found: (text: string) => void,
  ) {
    this.#clock = clock
    this.#random = random
    this.#managers = managers
    this.#found = found
    this.#owned = [1, 2].map((at) => ({
      name: `${prefix}${at}`,
      id: '',
      state: 'absent',
      settledMs: 0,
      floor: 0,
      replicas: undefined,
    }))
  }

  async live(): Promise<void> {
    while (!this.over) {
      await sleep(this.#clock, 200 + this.#random.below(4000))
      const owned = this.#owned[this.#random.below(this.#owned.length)]
      if (owned !== undefined) await this.#act(owned)
    }
  }

  #act(owned: Owned): Promise<void> {
    if (this.#clock.monotonicMs() < owned.settledMs) return Promise.resolve()
    if (owned.state === 'absent') return this.#create(owned)
    const choice = this.#random.below(12)
    if (owned.state === 'doubtful' || choice < 6) return this.#read(owned)
    return choice < 11 ? this.#update(owned) : this.#remove(owned)
  }

  async #create(owned: Owned): Promise<void> {
    const replicas = this.#random.below(MOST_REPLICAS)
    const outcome = await this.#ask(ControlService.createService, { spec: this.#spec(owned.name, replicas) })
    if (outcome.kind === 'ok') {
      const { service } = outcome.value as ServiceReply
      Object.assign(owned, { id: service?.id ?? '', state: 'present', floor: service?.meta?.version ?? 0, replicas })
    } else this.#doubt(owned)
  }

  #doubt(owned: Owned): void {
    owned.state = 'doubtful'
    owned.settledMs = this.#clock.monotonicMs() + SETTLED_MS
  }

  #spec(name: string, replicas: number): ServiceSpec {
    const publishes = this.#random.below(2) === 0
    // One service of each user comes from Compose. Its replicas keep their addresses, and can run on any node.
    const hasData = name.endsWith('2')
    const mounts = hasData ? [{ type: MountType.BIND, source: '/mnt/share', target: '/data' }] : []
    return ServiceSpec.fromPartial({
      annotations: { name, labels: hasData ? { [HOSTNAMES_LABEL]: '' } : {} },
      task: {
        runtime: {
          $case: 'container',
          value: { image: `app:${this.#random.below(4)}`, stopGracePeriodNs: 1e9, mounts },
        },
        networks: this.#random.below(2) === 0 ? [{ target: 'back' }] : [],
        restart: { delayNs: 5e8 },
      },
      mode: { mode: { $case: 'replicated', value: { replicas } } },
      update: { parallelism: 2, monitorNs: 5e8, failureAction: FailureAction.CONTINUE },
      endpoint: { ports: publishes ? [{ targetPort: 80 }] : [] },
    })
  }

  async #update(owned: Owned): Promise<void> {
    const current = await this.#get(owned)
    if (current?.spec === undefined) return
    const replicas = this.#random.below(MOST_REPLICAS)
    const spec = this.#random.below(3) === 0 ? this.#spec(owned.name, replicas) : scaled(current.spec, replicas)
    const request = {
      reference: owned.id,
      version: current.meta?.version ?? 0,
      spec,
      rollback: false,
      registryAuthFrom: '',
    }
    const outcome = await this.#ask(ControlService.updateService, request)
    if (outcome.kind === 'ok') {
      owned.floor = Math.max(owned.floor, (outcome.value as ServiceReply).service?.meta?.version ?? 0)
      owned.replicas = replicas
    } else if (!isRefusal(outcome)) owned.replicas = undefined
  }

  async #remove(owned: Owned): Promise<void> {
    this.#doubt(owned)
    const outcome = await this.#ask(ControlService.removeService, { reference: owned.id, force: false })
    if (outcome.kind === 'ok') Object.assign(owned, { state: 'absent', settledMs: 0 })
  }

  async #read(owned: Owned): Promise<void> {
    await this.#get(owned)
  }

  /** Makes a linearizable read, and checks it against the writes that were acknowledged before it. */
  async #get(owned: Owned): Promise<Service | undefined> {
    const outcome = await this.#ask(ControlService.getService, { reference: owned.name })
    this.reads += 1
    if (outcome.kind === 'ok') {
      const service = outcome.value as Service
      const version = service.meta?.version ?? 0
      const sameOne = service.id === owned.id
      if (sameOne && version < owned.floor)
        this.#found(`a read of ${owned.name} gave version ${version} after ${owned.floor} was acknowledged`)
      if (!sameOne && owned.state === 'present')
        this.#found(`a read of ${owned.name} gave another service than was created`)
      if (owned.state === 'doubtful')
        Object.assign(owned, { id: service.id, state: 'present', replicas: sameOne ? owned.replicas : undefined })
      owned.floor = Math.max(sameOne ? owned.floor : 0, version)
      return service
    }
    if (outcome.kind === 'error' && hasCode(outcome.error, 'service-not-found')) {
      if (owned.state === 'present') this.#found(`a read did not find ${owned.name}, whose creation was acknowledged`)
      // A creation with an unknown outcome may still take effect, so the name stays doubtful until the next attempt.
      else owned.state = 'absent'
    }
    return undefined
  }

  /** Calls a running manager. A manager that dies never responds. */
  #ask(method: Method, request: unknown): Promise<Outcome> {
    const managers = this.#managers()
    const manager = managers[this.#random.below(Math.max(1, managers.length))]
    this.calls += 1
    return new Promise((resolve) => {
      const timer = this.#clock.after(VERB_LIMIT_MS, () => resolve({ kind: 'late' }))
      const settle = (outcome: Outcome): void => {
        timer.clear()
        if (outcome.kind === 'error') this.refused += 1
        resolve(outcome)
      }
      if (manager === undefined) return
      const { place } = manager
      const { life } = place
      const respond = (outcome: Outcome): void => {
        if (place.lives(life)) settle(outcome)
      }
      place.machine.run(() => {
        manager.ask(method, request).then(
          (value) => respond({ kind: 'ok', value }),
          (error: unknown) => respond({ kind: 'error', error }),
        )
      })
    })
  }

  /** Checks that all acknowledged writes are in the store. */
  checkKept(view: ReadView): void {
    for (const { name, id, state, floor, replicas } of this.#owned) {
      const service = view.get('service', id)
      if (state === 'present' && service === undefined) this.#found(`service ${name} was acknowledged and is lost`)
      if (state !== 'present' || service === undefined) continue
      if ((service.meta?.version ?? 0) < floor)
        this.#found(`service ${name} has version ${service.meta?.version ?? 0}, and ${floor} was acknowledged`)
      const mode = service.spec?.mode?.mode
      const has = mode?.$case === 'replicated' ? mode.value.replicas : 0
      if (replicas !== undefined && has !== replicas)
        this.#found(`service ${name} was last acknowledged with ${replicas} replicas and has ${has}`)
    }
  }
}

function scaled(spec: ServiceSpec, replicas: number): ServiceSpec {
  return { ...spec, mode: { mode: { $case: 'replicated', value: { replicas } } } }
}

/** Returns true for errors that guarantee that nothing was written. */
function isRefusal(outcome: Outcome): boolean {
  return (
    outcome.kind === 'error' &&
    ['out-of-sequence', 'no-leader', 'not-leader', 'service-not-found'].some((code) => hasCode(outcome.error, code))
  )
}
