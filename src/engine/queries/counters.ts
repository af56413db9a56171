/** Reads what containers use: the counters of all tasks for the metrics, and a sample for `docker stats`. */
import { setImmediate } from 'node:timers/promises'
import type { ContainerStats } from '../../shared/api-types/containers.ts'
import type { ContainerUsage, ResourceCounters } from '../../shared/base/resource-counters.ts'
import {
  freeMemory,
  idleSample,
  machineMemory,
  readCounters,
  readHeldMemory,
  sample,
} from '../../runtime/container/index.ts'
import { formatTimestampNs } from '../../runtime/log/index.ts'
import type { Container } from '../container.ts'
import { cgroupOf, nowNs, type EngineContext } from '../context.ts'
import { networkKind } from '../network/networks.ts'

/** Reads block, so other work gets a turn after this many containers. */
const CONTAINERS_PER_TURN = 20

export async function readUsage(context: EngineContext): Promise<ContainerUsage> {
  const { cgroups, directory, options } = context
  const containers = new Map<string, ResourceCounters>()
  const taskMemory = new Map<string, { memoryBytes: number; peakMemoryBytes: number }>()
  let hostBytes = machineMemory(cgroups) - freeMemory(cgroups)
  let plainBytes = 0
  for (const [index, container] of directory
    .all()
    .filter(({ running }) => running)
    .entries()) {
    if (index % CONTAINERS_PER_TURN === CONTAINERS_PER_TURN - 1) await setImmediate()
    const { task, temporary } = container.facts
    const cgroup = cgroupOf(context, container)
    const counters = task && readCounters(cgroups, cgroup, networkPidOf(container))
    const { residentBytes, swappedBytes } = counters ?? readHeldMemory(cgroups, cgroup)
    const memoryBytes = residentBytes + swappedBytes
    hostBytes -= residentBytes
    if (task === undefined && temporary !== true) plainBytes += memoryBytes
    if (task === undefined || counters === undefined) continue
    containers.set(task.taskId, counters)
    taskMemory.set(task.taskId, { memoryBytes, peakMemoryBytes: memoryBytes })
  }
  return {
    containers,
    taskMemory,
    otherMemoryBytes: plainBytes + Math.max(0, hostBytes - (options.reservedMemoryBytes ?? 0)),
  }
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
