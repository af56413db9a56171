/** Reads which contained containers have tried to reach a destination that is closed to them. */
import type { RefusedConnection } from './contract.ts'
import type { Kernel } from './linux/kernel.ts'
import type { RecentSender } from './model/steps.ts'
import { listContainedInterfaces } from './plan/containment.ts'
import type { Model } from './plan/model.ts'
import { REFUSAL_KEPT_MS, REFUSAL_SETS } from './rules/containment.ts'

/** Many SDKs try the metadata service without needing it, so that refusal comes last. */
const DESTINATIONS = ['node-ports', 'metadata'] as const

const toKey = ({ bridge, macAddress }: Omit<RecentSender, 'expiresInMs'>): string => `${bridge} ${macAddress}`

export async function readRefusedConnections(kernel: Kernel, model: Model): Promise<readonly RefusedConnection[]> {
  const containerIds = new Map(
    model.sandboxes.flatMap((sandbox) =>
      listContainedInterfaces(model, sandbox).map((each) => [toKey(each), sandbox.containerId] as const),
    ),
  )
  if (containerIds.size === 0) return []
  const results = await kernel.run(DESTINATIONS.map((each) => ({ do: 'nft.senders', set: REFUSAL_SETS[each] })))
  return DESTINATIONS.flatMap((destination, index) =>
    (results[index] as readonly RecentSender[]).flatMap((sender) => {
      const containerId = containerIds.get(toKey(sender))
      return containerId === undefined ? [] : { containerId, destination, ageMs: REFUSAL_KEPT_MS - sender.expiresInMs }
    }),
  )
}
