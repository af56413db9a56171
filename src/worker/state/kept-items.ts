/** Carries items over into a complete set that lacks them, because the manager could not compute them. Pure. */
import type { KeptAssignments } from '../../../proto/gen/dispatcher.ts'
import type { Task } from '../../../proto/gen/objects.ts'
import type { AssignedItems, ItemKind, MutableItems } from './assignment-set.ts'

const HTTP_KINDS: readonly ItemKind[] = ['httpListeners', 'httpServices', 'httpCertificates', 'httpChallenges']
/** The kinds whose keys are the ids of objects in the store. */
const KINDS_BY_ID: readonly ItemKind[] = ['tasks', 'volumes', 'peers', 'httpServices']

/** Adds the kept items of `before` to `after`, with all that they need. An item that `after` has is never replaced. */
export function carryOver(before: AssignedItems, after: MutableItems, kept: KeptAssignments): void {
  const carry = (kind: ItemKind, keys: Iterable<string>): void => {
    for (const key of keys) {
      const item = before[kind].get(key)
      if (item !== undefined && !after[kind].has(key)) (after[kind] as Map<string, unknown>).set(key, item)
    }
  }
  const ids = new Set(kept.ids)
  const tasks = kept.ids.flatMap((id) => (after.tasks.has(id) ? [] : (before.tasks.get(id) ?? [])))
  const neededIds = [...ids, ...tasks.flatMap(listUsedIds)]
  const networkIds = new Set(neededIds.filter((id) => !after.networks.has(id)))

  for (const kind of KINDS_BY_ID) carry(kind, ids)
  for (const kind of ['networks', 'secrets', 'configs'] as const) carry(kind, neededIds)
  if (kept.http) for (const kind of HTTP_KINDS) carry(kind, before[kind].keys())
  if (kept.nodeAddresses) carry('nodeAddresses', before.nodeAddresses.keys())

  const isKept = (id: string, networkId: string): boolean =>
    after.networks.has(networkId) && (ids.has(id) || networkIds.has(networkId))
  for (const [key, { serviceId, networkId }] of before.services)
    if (isKept(serviceId, networkId)) carry('services', [key])
  for (const [key, { taskId, networkId, nodeId }] of before.endpoints) {
    if (!isKept(taskId, networkId)) continue
    carry('endpoints', [key])
    carry('peers', [nodeId])
  }
}

/** Returns the ids of the task's networks, secrets and configs. */
function listUsedIds({ networks, spec }: Task): readonly string[] {
  const { secrets = [], configs = [] } = spec?.runtime?.$case === 'container' ? spec.runtime.value : {}
  return [...networks.map(({ networkId }) => networkId), ...[...secrets, ...configs].map(({ objectId }) => objectId)]
}
