/**
 * Takes over overlays from versions before feature level 7, which had their subnets in the host's main routing table.
 *
 * The new table and rules are first added beside the old routes. The old routes go when nothing depends on them: the
 * open connections have their marks, and the HTTP proxy calls tasks from `OVERLAY_SOURCE`.
 */
import type { Kernel } from './linux/kernel.ts'
import { isOverlayBridge } from './model/names.ts'
import { linksInMainTable } from './model/routing.ts'
import { desiredLinks } from './plan/desired.ts'
import type { PlaneState } from './plane-state.ts'

export async function findOldBridges(kernel: Kernel): Promise<readonly string[]> {
  return linksInMainTable(await kernel.observe('', 'routing')).filter(isOverlayBridge)
}

/** Marks the open connections. The next programming removes the old routes. */
export async function releaseOldBridges(kernel: Kernel, state: PlaneState): Promise<void> {
  const neighbours = [...desiredLinks(state.model()).neighbours].filter(({ link }) => state.oldBridges.includes(link))
  await kernel.run([{ do: 'flows.mark', addresses: neighbours.map(({ address }) => address) }])
  state.oldBridges = []
}
