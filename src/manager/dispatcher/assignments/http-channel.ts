/**
 * The items of the HTTP ingress, which are the same for all nodes, except for the dashboard's certificate. They are
 * read from the store again after each change that may concern them, and compared with the previous ones. A change of a
 * service or a release concerns only a few items.
 */
import { isDeepStrictEqual } from 'node:util'
import { HttpCertificate, type AssignmentChange, type HttpService } from '../../../../proto/gen/dispatcher.ts'
import type { Release, Service, Task } from '../../../../proto/gen/objects.ts'
import { pendingChallenges, servedCertificates } from '../../acme/served.ts'
import {
  findLoginServices,
  hasRoutes,
  httpListeners,
  importedServices,
  listHttpSources,
  toHttpServices,
} from '../../http-routes/http-services.ts'
import { findStage } from '../../facts/release-stages.ts'
import { listServices } from '../../facts/stack-index.ts'
import type { Change, ObjectKind, ReadView } from '../../store/contract.ts'
import { Handovers } from './handovers.ts'
import type { KeyedChange } from './items.ts'
import type { Attempt } from './omissions.ts'

type Item = NonNullable<AssignmentChange['item']>
type Entry = readonly [key: string, item: Item]
type Needs = ReturnType<Handovers['refresh']>

const LISTENERS_KEY = 'http'
/** A change of such an object can affect any item. */
const GLOBAL_KINDS: readonly ObjectKind[] = ['cluster', 'user', 'secret', 'acmeCertificate']

const toServiceKey = (serviceId: string): string => `http-service:${serviceId}`

const attemptUnguarded: Attempt = (_object, work) => {
  work()
  return true
}

export class HttpChannel {
  readonly #attempt: Attempt
  readonly #items = new Map<string, Item>()
  /** The services and stacks that have changed since the last refresh. Undefined if all items must be read again. */
  #changed: { readonly serviceIds: Set<string>; readonly stacks: Set<string> } | undefined
  /** The services whose items also depend on other services: login services, and routes that wait for a handover. */
  #dependentIds: readonly string[] = []
  #dashboardDomain = ''
  readonly #handovers = new Handovers()

  /** @param attempt runs the work for each service and task. A service for which it fails keeps its item */
  constructor(attempt = attemptUnguarded) {
    this.#attempt = attempt
  }

  /** Reads the store for the first time. */
  load(view: ReadView): void {
    for (const task of view.list('task')) this.#followTask(task)
    this.refresh(view)
  }

  /** Call this with each commit. Returns true if `refresh` is due. */
  follow(changes: readonly Change[]): boolean {
    const relevant = changes.filter(({ kind, object }) => {
      // A route's own tasks reach the proxies as endpoints of the ingress network, and not through this channel.
      if (kind === 'task') return this.#followTask(object as Task)
      if (kind === 'service') this.#changed?.serviceIds.add(object.id)
      else if (kind === 'release') this.#changed?.stacks.add((object as Release).stack)
      else if (GLOBAL_KINDS.includes(kind)) this.#changed = undefined
      else return false
      return true
    })
    return relevant.length > 0
  }

  #followTask(task: Task): boolean {
    let isRelevant = false
    this.#attempt({ type: 'task', id: task.id }, () => (isRelevant = this.#handovers.follow(task)))
    return isRelevant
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
    const changed = this.#changed
    this.#changed = { serviceIds: new Set(), stacks: new Set() }
    const needs = this.#handovers.refresh(view)
    const listeners = httpListeners(view)
    if (listeners === undefined) return this.#replace(view, [...this.#items.keys()], [])

    const listenersEntry: Entry = [LISTENERS_KEY, { $case: 'httpListeners', value: listeners }]
    const logins = findLoginServices(view)
    const earlierDependentIds = this.#dependentIds
    this.#dependentIds = [...logins, ...needs.keys()]
    if (changed === undefined) {
      const imported = toServiceEntries(view, importedServices(view), needs)
      const converted = listHttpSources(view).flatMap((service) => this.#convert(view, service, needs))
      const entries = [listenersEntry, ...imported, ...converted, ...listTlsEntries(view)]
      return this.#replace(view, [...this.#items.keys()], entries)
    }

    const ofStacks = [...changed.stacks].flatMap((stack) => listServices(view, stack)).map(({ id }) => id)
    const ids = [...new Set([...changed.serviceIds, ...ofStacks, ...earlierDependentIds, ...this.#dependentIds])]
    const services = ids
      .flatMap((id) => view.get('service', id) ?? [])
      .filter((service) => logins.has(service.id) || hasRoutes(service, view))
    const entries = [listenersEntry, ...services.flatMap((service) => this.#convert(view, service, needs))]
    return this.#replace(view, ids.map(toServiceKey), entries)
  }

  #convert(view: ReadView, service: Service, needs: Needs): readonly Entry[] {
    const key = toServiceKey(service.id)
    const known = this.#items.get(key)
    let entries: readonly Entry[] = known === undefined ? [] : [[key, known]]
    this.#attempt({ type: 'service', id: service.id }, () => {
      entries = toServiceEntries(view, toHttpServices(view, [service]), needs)
    })
    return entries
  }

  /** Stores the entries, and removes the other items of `keys`. Returns the differences. */
  #replace(view: ReadView, keys: readonly string[], entries: readonly Entry[]): readonly KeyedChange[] {
    const domainBefore = this.#dashboardDomain
    this.#dashboardDomain = view.cluster()?.api?.dashboardDomain ?? ''
    const next = new Map(entries)
    const changes: KeyedChange[] = []
    for (const key of keys.filter((each) => !next.has(each))) {
      const item = this.#items.get(key)
      if (this.#items.delete(key)) changes.push([key, { removed: true, item }])
    }
    for (const [key, item] of next) {
      if (domainBefore !== this.#dashboardDomain || !isDeepStrictEqual(item.value, this.#items.get(key)?.value))
        changes.push([key, { removed: false, item }])
      this.#items.set(key, item)
    }
    return changes
  }
}

function toServiceEntries(view: ReadView, all: readonly HttpService[], needs: Needs): readonly Entry[] {
  return all.map((service) => {
    const services = needs.get(service.id)
    const value = withStage(view, services ? { ...service, needs: { services } } : service)
    return [toServiceKey(service.id), { $case: 'httpService', value }]
  })
}

function* listTlsEntries(view: ReadView): Iterable<Entry> {
  for (const value of servedCertificates(view))
    yield [`http-certificate:${value.id}`, { $case: 'httpCertificate', value }]
  for (const value of pendingChallenges(view))
    yield [`http-challenge:${value.token}`, { $case: 'httpChallenge', value }]
}

function withStage(view: ReadView, service: HttpService): HttpService {
  if (!service.stack) return service
  const releases = view.byName('release', service.stack)
  return {
    ...service,
    stage: findStage(releases),
    ...(releases.some(({ endedAtMs }) => endedAtMs === 0) && { isWatched: true }),
  }
}
