/** Runs the estimator on the leader, and stores its decisions. It has no timer: samples and commits drive it. */
import type { NodeSample } from '../../../proto/gen/usage.ts'
import type { Clock } from '../../shared/base/clock.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { RoundLoop, type Cleanup } from '../loop/round-loop.ts'
import { updateEach, type Change, type ReadView, type Store, type WriteView } from '../store/index.ts'
import type { SampleFeed } from '../loop/usage.ts'
import { Estimator } from './estimator.ts'

interface Components {
  readonly store: Store
  readonly clock: Clock
  readonly logger: Logger
  readonly usage: SampleFeed
}

export class EstimateLoop extends RoundLoop {
  readonly #components: Components
  #estimator = new Estimator()
  /** The ids of the services to decide on. */
  #due = new Set<string>()

  constructor(components: Components) {
    super(components, { name: 'estimates' })
    this.#components = components
  }

  protected follow(): readonly Cleanup[] {
    const { store, usage } = this.#components
    this.#estimator = new Estimator()
    // The previous leader may have missed a removal or a rollback.
    this.#due = new Set(store.view((view) => [...view.list('estimate')].map(({ id }) => id)))
    this.onChange((change, view) => this.#onChange(change, view))
    return [usage.onSample((nodeId, sample) => store.view((view) => this.#onSample(view, nodeId, sample)))]
  }

  #onChange({ kind, type, object }: Change, view: ReadView): void {
    if (kind !== 'service' && kind !== 'node') return
    if (type === 'remove') this.#estimator.forget(object.id)
    const estimate = view.get('estimate', object.id)
    if (estimate !== undefined && (type === 'remove' || estimate.beforeUpdate !== undefined)) this.#mark(object.id)
  }

  #onSample(view: ReadView, nodeId: string, sample: NodeSample): void {
    const node = view.get('node', nodeId)
    if (node === undefined) return
    const nowMs = this.#components.clock.monotonicMs()
    for (const serviceId of this.#estimator.observe(view, node, sample, nowMs)) this.#mark(serviceId)
  }

  #mark(serviceId: string): void {
    this.#due.add(serviceId)
    this.wake()
  }

  protected async round(signal: AbortSignal): Promise<void> {
    const serviceIds = [...this.#due].sort()
    this.#due.clear()
    try {
      await updateEach(this.#components.store, serviceIds, (view, id) => this.#write(view, id), signal)
    } catch (error) {
      for (const id of serviceIds) this.#due.add(id)
      throw error
    }
  }

  #write(view: WriteView, serviceId: string): void {
    const service = view.get('service', serviceId)
    const exists = view.get('estimate', serviceId) !== undefined
    if (service === undefined) {
      if (exists) view.remove('estimate', serviceId)
      return
    }
    const estimate = this.#estimator.decide(view, service, this.#components.clock.monotonicMs())
    if (estimate !== undefined) view[exists ? 'update' : 'create']('estimate', estimate)
  }
}
