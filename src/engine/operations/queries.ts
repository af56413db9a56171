/** Reads the state of containers. */
import { conflict } from '../../shared/base/errors.ts'
import { cgroupOf } from '../context.ts'
import type { ContainerQueries } from '../contract.ts'
import type { EngineParts } from '../parts.ts'
import { countByState, listEndedTasks, listImageUsers } from '../queries/by-state.ts'
import { readStats, readUsage } from '../queries/counters.ts'
import { briefInspect, inspectContainer } from '../queries/inspect.ts'
import { Listing } from '../queries/listing.ts'
import { listProcesses } from '../queries/top.ts'
import { listProcessStrains } from '../stack-cgroups.ts'
import { findRestriction, listBlockedTasks } from '../queries/restrictions.ts'

export function createContainerQueries({ context, execs, health, memory, get }: EngineParts): ContainerQueries {
  const listing = new Listing(context)
  return {
    list: async (options) => listing.list(options),
    inspectBriefly: (reference) => Promise.resolve().then(() => briefInspect(context, get(reference))),
    findRestriction: async (reference) => findRestriction(context, get(reference)),
    blockedTasks: () => listBlockedTasks(context),
    stats: async (reference) => readStats(context, get(reference)),
    measure: () => readUsage(context, memory),
    listStrains: () => [...listProcessStrains(context), ...memory.listStrains()],
    events: (listener) => context.events.subscribe(listener),
    imageUsers: (imageId) => listImageUsers(context, imageId),
    probeCounts: () => health.counts,
    endedTaskContainers: () => listEndedTasks(context),
    counts: () => countByState(context),

    async inspect(reference, options = {}) {
      // An inherited alias is also the short id of the slot's first container. A program that inspects itself means the
      // running one. Calls that change a container prefer the id, so that removing the old one never hits the new one.
      const container = context.containerIndex.findByAlias(reference) ?? get(reference)
      return inspectContainer(
        context,
        container,
        execs.running(container),
        options.size ? await listing.sizeOf(container) : undefined,
      )
    },

    async top(reference, psArguments) {
      const container = get(reference)
      if (!container.running) throw conflict('container-not-running', `container ${container.id} is not running`)
      const result = await listProcesses(context.cgroups.processes(cgroupOf(context, container)), psArguments)
      context.events.container(container, 'top')
      return result
    },
  }
}
