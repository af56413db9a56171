/**
 * The items of the HTTP ingress, which are the same for all nodes. They are read from the store again after each change
 * that may concern them, and compared with the previous ones.
 */
import { isDeepStrictEqual } from 'node:util'
import type { AssignmentChange } from '../../../../proto/gen/dispatcher.ts'
import { pendingChallenges, servedCertificates } from '../../acme/served.ts'
import { httpListeners, httpServices } from '../../http-services.ts'
import type { Change, ReadView } from '../../store/contract.ts'

type Item = NonNullable<AssignmentChange['item']>
type KeyedChange = readonly [key: string, change: AssignmentChange]

const LISTENERS_KEY = 'http'

export class HttpChannel {
  #items: ReadonlyMap<string, Item> = new Map()

  /** Tasks reach the proxies as endpoints of the ingress network, and not through this channel. */
  static dependsOn({ kind }: Change): boolean {
    return kind !== 'task' && kind !== 'node' && kind !== 'network' && kind !== 'config'
  }

  get isEnabled(): boolean {
    return this.#items.has(LISTENERS_KEY)
  }

  /** Returns the complete state, for a node that connects. */
  items(): readonly KeyedChange[] {
    return [...this.#items].map(([key, item]) => [key, { removed: false, item }])
  }

  /** Reads the store, and returns what has changed. */
  refresh(view: ReadView): readonly KeyedChange[] {
    const before = this.#items
    this.#items = new Map(itemsOf(view))
    const removed = [...before].filter(([key]) => !this.#items.has(key))
    return [
      ...removed.map(([key, item]): KeyedChange => [key, { removed: true, item }]),
      ...this.items().filter(([key, { item }]) => !isDeepStrictEqual(item?.value, before.get(key)?.value)),
    ]
  }
}

function* itemsOf(view: ReadView): Iterable<readonly [string, Item]> {
  const listeners = httpListeners(view)
  if (listeners === undefined) return
  yield [LISTENERS_KEY, { $case: 'httpListeners', value: listeners }]
  for (const value of httpServices(view)) yield [`http-service:${value.id}`, { $case: 'httpService', value }]
  for (const value of servedCertificates(view))
    yield [`http-certificate:${value.id}`, { $case: 'httpCertificate', value }]
  for (const value of pendingChallenges(view))
    yield [`http-challenge:${value.token}`, { $case: 'httpChallenge', value }]
}
