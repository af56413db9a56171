/** Reads what containers use: the counters of all tasks for the metrics, and a sample for `docker stats`. */
import { setImmediate } from 'node:timers/promises'
import type { ContainerStats } from '../../shared/api-types/containers.ts'
import type { ResourceCounters } from '../../shared/base/resource-counters.ts'
import { idleSample, readCounters, sample } from '../../runtime/container/index.ts'
import { formatTimestampNs } from '../../runtime/log/index.ts'
import type { Container } from '../container.ts'
import { cgroupOf, nowNs, type EngineContext } from '../context.ts'
import { networkKind } from '../network/networks.ts'

/** Reads block, so other work gets a turn after this many containers. */
const CONTAINERS_PER_TURN = 20

export async function readTaskCounters(context: EngineContext): Promise<ReadonlyMap<string, ResourceCounters>> {
  const found = new Map<string, ResourceCounters>()
  for (const container of context.directory.all()) {
    const taskId = container.facts.task?.taskId
    if (taskId === undefined || !container.running) continue
    const counters = readCounters(context.cgroups, cgroupOf(context, container), networkPidOf(container))
    if (counters !== undefined) found.set(taskId, counters)
    if (found.size % CONTAINERS_PER_TURN === 0) await setImmediate()
  }
  return found
}

export async function readStats(context: EngineContext, container: Container): Promise<ContainerStats> {
  const { id } = container
  const name = `/${container.facts.name}`
  if (!container.running) return idleSample(id, name)
  const subject = { id, name, pid: networkPidOf(container) }
  return sample(context.cgroups, cgroupOf(context, container), subject, formatTimestampNs(nowNs(context)))
}

/** The traffic of the host's network is not the container's. */
const networkPidOf = (container: Container): number | undefined =>
  networkKind(container) === 'host' ? undefined : container.progress.process?.pid
