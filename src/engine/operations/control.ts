/** Starts, stops, pauses and removes containers. */
import { quarantined } from '../../shared/base/quarantine.ts'
import { changeDurably, syncRecord } from '../context.ts'
import type { ContainerControl } from '../contract.ts'
import { noticeMemoryKills } from '../lifecycle/out-of-memory.ts'
import { pause, unpause, whileFrozen } from '../lifecycle/pausing.ts'
import { findQuarantined, removeQuarantined } from '../lifecycle/quarantined.ts'
import { removeLinkLines } from '../network/host-files.ts'
import { removeLink } from '../network/links.ts'
import type { EngineParts } from '../parts.ts'
import { prune } from '../queries/listing.ts'

export function createContainerControl({ context, lifecycle, ending, memory, get }: EngineParts): ContainerControl {
  return {
    startContainer: (reference) => changeDurably(context, get(reference), (container) => lifecycle.start(container)),
    startTask: async (reference, start) =>
      changeDurably(context, get(reference), (container) => lifecycle.startTask(container, start)),
    expectRestart: async (reference, restartCount) => lifecycle.expectRestart(get(reference), restartCount),
    stopContainer: async (reference, options) =>
      changeDurably(context, get(reference), (container) => ending.stop(container, options)),
    restartContainer: async (reference, options) =>
      changeDurably(context, get(reference), (container) => ending.restart(container, options)),
    announceRestart: (reference) => context.events.container(get(reference), 'restart'),
    kill: async (reference, signal) =>
      changeDurably(context, get(reference), (container) => ending.kill(container, reference, signal)),
    pause: async (reference) => pause(context, get(reference)),
    unpause: async (reference) => unpause(context, get(reference)),
    wait: (reference, condition, signal) => get(reference).wait(condition, signal),
    allowMemoryKills: (isAllowed) => memory.allowKills(isAllowed),
    noticeMemoryKills: () => noticeMemoryKills(context),

    async whileFrozen(ids, limitMs, work) {
      const containers = ids.flatMap((id) => context.containerIndex.find(id) ?? [])
      return whileFrozen(context, containers, limitMs, work)
    },

    async remove(reference, options) {
      const quarantinedId = findQuarantined(context, reference)
      if (quarantinedId !== undefined) {
        if (!options.force) throw quarantined(`container ${reference}`)
        return removeQuarantined(context, quarantinedId)
      }
      if (!options.link) return ending.remove(get(reference), reference, options)
      const link = await removeLink(context, reference)
      removeLinkLines(context, link)
      await syncRecord(context, link.owner)
    },

    async prune(filters) {
      return prune(context, filters, (container) =>
        ending.remove(container, container.id, { force: false, volumes: false }),
      )
    },
  }
}
