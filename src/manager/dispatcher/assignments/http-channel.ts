/**
 * The items of the HTTP ingress, which are the same for all nodes, except for the dashboard's certificate. They are read
 * from the store again after each change that may concern them, and compared with the previous ones.
 */
import { isDeepStrictEqual } from 'node:util'
import { HttpCertificate, type AssignmentChange, type HttpService } from '../../../../proto/gen/dispatcher.ts'
import type { Task } from '../../../../proto/gen/objects.ts'
import { WHOLE_STACK_LEVEL } from '../../../shared/base/feature-level.ts'
import { pendingChallenges, servedCertificates } from '../../acme/served.ts'
import { httpListeners, httpServices } from '../../http-services.ts'
import { findStage } from '../../release-stages.ts'
import type { Change, ReadView } from '../../store/contract.ts'
import { Handovers } from './handovers.ts'

type Item = NonNullable<AssignmentChange['item']>
export type KeyedChange = readonly [key: string, change: AssignmentChange]

const LISTENERS_KEY = 'http'

export class HttpChannel {
  #items: ReadonlyMap<string, Item> = new Map()
  #dashboardDomain = ''
  readonly #handovers = new Handovers()

  /** Reads the store for the first time. */
  load(view: ReadView): void {
    for (const task of view.list('task')) this.#handovers.follow(task)
    this.refresh(view)
  }

  /** Call this with each commit. Returns true if `refresh` is due. */
  follow(changes: readonly Change[]): boolean {
    const relevant = changes.filter(({ kind, object }) => {
      // A route's own tasks reach the proxies as endpoints of the ingress network, and not through this channel.
      if (kind === 'task') return this.#handovers.follow(object as Task)
      return kind !== 'node' && kind !== 'network' && kind !== 'config'
    })
    return relevant.length > 0
  }

  get isEnabled(): boolean {
    return this.#items.has(LISTENERS_KEY)
  }

  /** Returns the complete state, for a node that connects. */
  items(): readonly KeyedChange[] {
    return [...this.#items].map(([key, item]) => [key, { removed: false, item }])
  }

  /** Returns the changes as a worker gets them. With the dashboard's key, it could pose as the dashboard. */
  forWorkers(changes: readonly KeyedChange[]): readonly KeyedChange[] {
    return changes.map(([key, change]) => {
      if (change.item?.$case !== 'httpCertificate') return [key, change]
      const { id, domains } = change.item.value
      const servesRoutes = domains.some((domain) => domain !== this.#dashboardDomain)
      if (servesRoutes && !change.removed) return [key, change]
      return [key, { removed: true, item: { $case: 'httpCertificate', value: HttpCertificate.create({ id }) } }]
    })
  }

  /** Reads the store, and returns what has changed. */
  refresh(view: ReadView): readonly KeyedChange[] {
    const before = this.#items
    const domainBefore = this.#dashboardDomain
    this.#items = new Map(itemsOf(view, this.#handovers.refresh(view)))
    this.#dashboardDomain = view.cluster()?.api?.dashboardDomain ?? ''
    const isChanged = ([key, { item }]: KeyedChange): boolean =>
      domainBefore !== this.#dashboardDomain || !isDeepStrictEqual(item?.value, before.get(key)?.value)
    const removed = [...before].filter(([key]) => !this.#items.has(key))
    return [
      ...removed.map(([key, item]): KeyedChange => [key, { removed: true, item }]),
      ...this.items().filter(isChanged),
    ]
  }
}

function* itemsOf(view: ReadView, needs: ReturnType<Handovers['refresh']>): Iterable<readonly [string, Item]> {
  const listeners = httpListeners(view)
  if (listeners === undefined) return
  yield [LISTENERS_KEY, { $case: 'httpListeners', value: listeners }]
  for (const service of httpServices(view)) {
    const services = needs.get(service.id)
    const value = withStage(view, services ? { ...service, needs: { services } } : service)
    yield [`http-service:${service.id}`, { $case: 'httpService', value }]
  }
  for (const value of servedCertificates(view))
    yield [`http-certificate:${value.id}`, { $case: 'httpCertificate', value }]
  for (const value of pendingChallenges(view))
    yield [`http-challenge:${value.token}`, { $case: 'httpChallenge', value }]
}

function withStage(view: ReadView, service: HttpService): HttpService {
  if (!service.stack) return service
  const releases = view.byName('release', service.stack)
  const hasStages = (view.cluster()?.featureLevel ?? 0) >= WHOLE_STACK_LEVEL
  return {
    ...service,
    ...(hasStages && { stage: findStage(releases) }),
    ...(releases.some(({ endedAtMs }) => endedAtMs === 0) && { isWatched: true }),
  }
}
