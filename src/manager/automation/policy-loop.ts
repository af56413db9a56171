/** A loop that looks at every service with one kind of policy, once per second and after each change of a spec. */
import { UpdateState, type Service } from '../../../proto/gen/objects.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { readDate } from '../../shared/base/dates.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { RoundLoop, type Cleanup } from '../loop/round-loop.ts'
import { writeService } from '../task-rules/service-versions.ts'
import type { Change, ReadView, Store } from '../store/index.ts'
import { withStatuses } from './status.ts'

export interface PolicyLoopComponents {
  readonly store: Store
  /** The machine's clock. The store's clock can be far ahead of the time of day. */
  readonly clock: Clock
  readonly logger: Logger
}

/** Returns the changed service, or the same object. It is called twice: see `#change`. */
export type Decide = (service: Service, view: ReadView) => Service

const PERIOD_MS = 1_000

export abstract class PolicyLoop extends RoundLoop {
  protected readonly store: Store
  protected readonly clock: Clock
  readonly #ids = new Set<string>()

  constructor(components: PolicyLoopComponents, name: string) {
    super(components, { name })
    this.store = components.store
    this.clock = components.clock
  }

  /** Returns true if the service has the policy, or still has its status after an automatic rollback. */
  protected abstract concerns(service: Service): boolean

  /** Prepares a round. `ids` are all services that `concerns` accepts. Delete any state about other services. */
  protected abstract prepare(ids: ReadonlySet<string>, signal: AbortSignal): Decide

  protected follow(): readonly Cleanup[] {
    this.onChange((change) => {
      if (change.kind === 'service') this.#onService(change as Change<'service'>)
    }).replay('service')
    return [() => this.#ids.clear()]
  }

  #onService({ type, object, previous }: Change<'service'>): void {
    if (type === 'remove' || !this.concerns(object)) {
      this.#ids.delete(object.id)
      return
    }
    this.#ids.add(object.id)
    const isRequested = object.imageUpdate?.requests !== previous?.imageUpdate?.requests
    if (object.specVersion !== previous?.specVersion || isRequested) this.wake()
  }

  protected async round(signal: AbortSignal): Promise<void> {
    if (this.#ids.size > 0) this.wakeWithin(PERIOD_MS)
    const decide = this.prepare(this.#ids, signal)
    await Promise.all([...this.#ids].map((id) => this.#change(id, decide, signal)))
  }

  /** Decides without a transaction first, because usually nothing changes. Then decides again inside one. */
  async #change(id: string, decide: Decide, signal: AbortSignal): Promise<void> {
    const changed = (view: ReadView): Service | undefined => {
      const service = view.get('service', id)
      const next = service && decide(withStatuses(service, readDate(this.clock).latestMs), view)
      return next === service ? undefined : next
    }
    if (signal.aborted || this.store.view(changed) === undefined) return
    await this.store.update((view) => {
      const next = changed(view)
      if (next !== undefined)
        writeService(view, next, { cause: 'updated automatically', atMs: readDate(this.clock).latestMs })
    }, signal)
  }
}

export function isUpdating({ updateStatus }: Service): boolean {
  return updateStatus?.state === UpdateState.UPDATING || updateStatus?.state === UpdateState.ROLLBACK_STARTED
}
