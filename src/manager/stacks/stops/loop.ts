/** Lets each service stop after its dependents, and start after its dependencies. */
import { ServiceStop, type Service, type Task } from '../../../../proto/gen/objects.ts'
import type { Clock } from '../../../shared/base/clock.ts'
import type { Logger } from '../../../shared/base/logger.ts'
import { RoundLoop, type Cleanup } from '../../round-loop.ts'
import type { Change, Store, WriteView } from '../../store/index.ts'
import { stackOf } from '../../../shared/base/stack-labels.ts'
import { listEndedTasks, runAgain, withStart } from '../../task-rules/ended.ts'
import { pruneStop } from '../../task-rules/stops.ts'
import { stackOfSpec } from '../releases/model/records.ts'
import { isStopping, listAwaitedDependencies, listAwaitedDependents } from './state.ts'

/** Keeps a transaction below the store's limit. The other tasks follow in the next round. */
const TASKS_PER_ROUND = 50

export class StopLoop extends RoundLoop {
  readonly #store: Store
  /** The stack of each service whose stop may change without a further command, by the service's id. */
  readonly #followed = new Map<string, string>()

  constructor(components: { readonly store: Store; readonly clock: Clock; readonly logger: Logger }) {
    super(components, { name: 'stops' })
    this.#store = components.store
  }

  protected follow(): readonly Cleanup[] {
    this.#store.view((view) => {
      for (const service of view.list('service')) this.#track(service)
    })
    const unsubscribe = this.#store.onCommit(({ changes }) => {
      for (const { type, object } of changes.filter(({ kind }) => kind === 'service')) {
        if (type === 'remove') this.#followed.delete(object.id)
        else this.#track(object as Service)
      }
      if (this.#followed.size === 0) return
      const stacks = new Set(this.#followed.values())
      if (changes.some((change) => concerns(change, stacks))) this.wake()
    })
    return [unsubscribe, () => this.#followed.clear()]
  }

  #track({ id, spec, stop }: Service): void {
    const mayChange = stop && (stop.start !== undefined || stop.stopsAfter.length > 0 || stop.slots.length > 0)
    if (mayChange) this.#followed.set(id, stackOfSpec(spec))
    else this.#followed.delete(id)
  }

  protected async round(signal: AbortSignal): Promise<void> {
    const ids = [...this.#followed.keys()].sort()
    await Promise.all(ids.map((id) => this.#store.update((view) => advance(view, id), signal)))
  }
}

function concerns({ kind, object }: Change, stacks: ReadonlySet<string>): boolean {
  if (kind === 'task') return stacks.has(stackOf((object as Task).serviceAnnotations?.labels))
  return kind === 'service' || kind === 'node'
}

/** Takes the next step of a service's stop or start, if it is due. */
function advance(view: WriteView, id: string): void {
  const service = view.get('service', id)
  const stop = service?.stop
  if (service === undefined || stop === undefined) return
  if (stop.stopsAfter.length > 0) {
    const isDue = listAwaitedDependents(view, service).length === 0
    if (isDue) view.update('service', { ...service, stop: { ...stop, stopsAfter: [] } })
  } else if (stop.start !== undefined) {
    const isDue = !isStopping(view, service) && listAwaitedDependencies(view, service).length === 0
    if (isDue) start(view, service)
  } else {
    const pruned = pruneStop(view, id, stop)
    if (pruned !== stop) view.update('service', { ...service, stop: pruned })
  }
}

/** Ends the stop. A replica that had ended by itself runs again, whatever its restart policy says. */
function start(view: WriteView, service: Service): void {
  const started = withStart(view, service)
  const ended = listEndedTasks(view, service)
  for (const task of ended.slice(0, TASKS_PER_ROUND)) runAgain(view, task)
  if (ended.length > TASKS_PER_ROUND) {
    view.update('service', started)
    return
  }
  const slots = service.stop?.start?.exceptSlots ?? []
  const stop = slots.length > 0 ? ServiceStop.create({ order: {}, slots, specVersion: service.specVersion }) : undefined
  view.update('service', { ...started, stop })
}
