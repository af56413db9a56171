/** Reads the resource use of containers: the counters of all tasks for the metrics, and a sample for `docker stats`. */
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
import type { MemoryWatch } from '../memory/watch.ts'
import { networkKind } from '../network/networks.ts'

/** Reads block, so other work gets a turn after this many containers. */
const CONTAINERS_PER_TURN = 20

/** Measures the running containers. The memory watch gets the same readings. */
export async function readUsage(context: EngineContext, memory: MemoryWatch): Promise<ContainerUsage> {
  const { cgroups, containerIndex, options } = context
  const containers = new Map<string, ResourceCounters>()
  let hostBytes = machineMemory(cgroups) - freeMemory(cgroups)
  let plainBytes = 0
  const running = containerIndex.all().filter((container) => container.running)
  for (const [index, container] of running.entries()) {
    if (index % CONTAINERS_PER_TURN === CONTAINERS_PER_TURN - 1) await setImmediate()
    const { task, temporary } = container.facts
    const cgroup = cgroupOf(context, container)
    const counters = task && readCounters(cgroups, cgroup, networkPidOf(container))
    const held = counters ?? readHeldMemory(cgroups, cgroup)
    memory.add(container, held)
    hostBytes -= held.residentBytes
    if (counters) containers.set(task.taskId, counters)
    if (task === undefined && temporary !== true) plainBytes += held.residentBytes
  }
  const otherMemoryBytes = plainBytes + Math.max(0, hostBytes - (options.reservedMemoryBytes ?? 0))
  return { containers, taskMemory: memory.takeTaskMemory(), otherMemoryBytes }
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
