/** Lets each service stop after its dependents, and start after its dependencies. */
import { ServiceStop, type Service, type Task } from '../../../../proto/gen/objects.ts'
import type { Clock } from '../../../shared/base/clock.ts'
import type { Logger } from '../../../shared/base/logger.ts'
import { RoundLoop, whenAllEnded, type Cleanup } from '../../loop/round-loop.ts'
import type { Change, Store, WriteView } from '../../store/index.ts'
import { stackOf } from '../../../shared/base/stack-labels.ts'
import { listEndedTasks, runAgain, withStart } from '../../task-rules/ended.ts'
import { pruneStop } from '../../task-rules/stops.ts'
import { stackOfSpec } from '../releases/model/records.ts'
import { isStopping, listAwaitedDependencies, listAwaitedDependents } from './state.ts'

/** Keeps a transaction below the store's limit. The other tasks follow in the next round. */
const TASKS_PER_ROUND = 50

export class StopLoop extends RoundLoop {
  /** The stack of each service whose stop may change without a further command, by the service's id. */
  readonly #followed = new Map<string, string>()

  constructor(components: { readonly store: Store; readonly clock: Clock; readonly logger: Logger }) {
    super(components, { name: 'stops' })
  }

  protected follow(): readonly Cleanup[] {
    this.onChange((change) => {
      if (change.kind === 'service' && change.type === 'remove') this.#followed.delete(change.object.id)
      else if (change.kind === 'service') this.#track(change.object as Service)
      if (this.#followed.size > 0 && concerns(change, this.#followed.values())) this.wake()
    }).replay('service')
    return [() => this.#followed.clear()]
  }

  #track({ id, spec, stop }: Service): void {
    const mayChange = stop && (stop.start !== undefined || stop.stopsAfter.length > 0 || stop.slots.length > 0)
    if (mayChange) this.#followed.set(id, stackOfSpec(spec))
    else this.#followed.delete(id)
  }

  protected async round(signal: AbortSignal): Promise<void> {
    const ids = new Set([...this.#followed.keys(), ...this.bulkhead.listFailed().map(({ id }) => id)])
    await whenAllEnded([...ids].sort().map((id) => this.#advance(id, signal)))
  }

  async #advance(id: string, signal: AbortSignal): Promise<void> {
    if (await this.updateObject({ type: 'service', id }, (view) => advance(view, id), signal)) this.bulkhead.forget(id)
  }
}

function concerns({ kind, object }: Change, stacks: MapIterator<string>): boolean {
  if (kind !== 'task') return kind === 'service' || kind === 'node'
  const ofTask = stackOf((object as Task).serviceAnnotations?.labels)
  return stacks.some((stack) => stack === ofTask)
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
