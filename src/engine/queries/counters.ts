/** Reads the counters of all tasks, for the metrics. */
import { setImmediate } from 'node:timers/promises'
import type { ResourceCounters } from '../../base/resource-counters.ts'
import { readCounters } from '../../runtime/container/index.ts'
import { cgroupOf, type EngineContext } from '../context.ts'
import { networkKind } from '../network/networks.ts'

/** Reads block, so other work gets a turn after this many containers. */
const CONTAINERS_PER_TURN = 20

export async function readTaskCounters(context: EngineContext): Promise<ReadonlyMap<string, ResourceCounters>> {
  const found = new Map<string, ResourceCounters>()
  for (const container of context.directory.all()) {
    const taskId = container.facts.task?.taskId
    if (taskId === undefined || !container.running) continue
    const pid = networkKind(container) === 'host' ? undefined : container.progress.process?.pid
    const counters = readCounters(context.cgroups, cgroupOf(context, container), pid)
    if (counters !== undefined) found.set(taskId, counters)
    if (found.size % CONTAINERS_PER_TURN === 0) await setImmediate()
  }
  return found
}
