/** Starts, stops, pauses and removes containers. */
import type { ContainerControl } from '../contract.ts'
import { noticeMemoryKills } from '../lifecycle/out-of-memory.ts'
import { pause, unpause, whileFrozen } from '../lifecycle/pausing.ts'
import { removeLinkLines } from '../network/host-files.ts'
import { removeLink } from '../network/links.ts'
import type { EngineParts } from '../parts.ts'
import { prune } from '../queries/listing.ts'

export function createContainerControl({ context, lifecycle, ending, get }: EngineParts): ContainerControl {
  return {
    startContainer: (reference) => lifecycle.start(get(reference)),
    stopContainer: async (reference, options) => ending.stop(get(reference), options),
    restartContainer: async (reference, options) => ending.restart(get(reference), options),
    kill: async (reference, signal) => ending.kill(get(reference), reference, signal),
    pause: async (reference) => pause(context, get(reference)),
    unpause: async (reference) => unpause(context, get(reference)),
    wait: (reference, condition, signal) => get(reference).wait(condition, signal),
    noticeMemoryKills: () => noticeMemoryKills(context),

    async whileFrozen(ids, limitMs, work) {
      const containers = ids.flatMap((id) => context.directory.find(id) ?? [])
      return whileFrozen(context, containers, limitMs, work)
    },

    async remove(reference, options) {
      if (options.link) removeLinkLines(context, await removeLink(context, reference))
      else await ending.remove(get(reference), reference, options)
    },

    async prune(filters) {
      return prune(context, filters, (container) =>
        ending.remove(container, container.id, { force: false, volumes: false }),
      )
    },
  }
}
