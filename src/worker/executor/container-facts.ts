/** Reads the state of a task's container for the node's reports. See `TaskController`. */
import type { PortConfig, Task } from '../../../proto/gen/objects.ts'
import type { ContainerInspect } from '../../shared/api-types/containers.ts'
import { identify } from '../../shared/base/process-identity.ts'
import { withoutCache } from '../../shared/base/resource-counters.ts'
import { containerName } from '../../shared/service-spec/templates.ts'
import { containerSpec, hostPorts, portKey } from './container-request.ts'
import type { TaskCounters, TaskFacts } from './contract.ts'
import { countReachableSockets } from './reachable-sockets.ts'
import type { TaskContainer } from './task-container.ts'

export async function readFacts(container: TaskContainer): Promise<TaskFacts> {
  const found = await container.find()
  if (found === undefined) return { container: undefined, ports: [] }
  const { Pid: pid, ExitCode: exitCode } = found.State
  const imageVolumes = Object.keys(found.Config.Volumes ?? {}).join() || undefined
  // Managers that do not know the one field would drop the other.
  const database = container.task.sharesDatabase === undefined ? undefined : found.database
  return {
    container: { containerId: found.Id, pid, exitCode, imageVolumes, ...(database && { database }) },
    ports: await listPorts(container, found.Id),
  }
}

export async function isAlive(container: TaskContainer): Promise<boolean> {
  const state = (await container.find())?.State
  return state?.Running === true && state.Health?.Status !== 'unhealthy' && identify(state.Pid) !== undefined
}

export async function readCounters(container: TaskContainer): Promise<TaskCounters> {
  const stats = await container.components.engine.stats(container.id ?? containerName(container.task))
  return {
    cpuNs: stats.cpu_stats.cpu_usage.total_usage,
    memoryBytes: withoutCache(stats.memory_stats.usage ?? 0, stats.memory_stats.stats ?? {}),
  }
}

async function listPorts(container: TaskContainer, id: string): Promise<readonly PortConfig[]> {
  if (hostPorts(container.task).length === 0) return []
  return boundPorts(container.task, await container.components.engine.inspect(id))
}

/** Returns the host-mode ports, with the port numbers that the node chose. */
function boundPorts(task: Task, container: ContainerInspect): readonly PortConfig[] {
  const taken = new Map<string, number>()
  return hostPorts(task).map((port) => {
    const at = taken.get(portKey(port)) ?? 0
    taken.set(portKey(port), at + 1)
    // Each port is listed a second time for IPv6.
    const bindings = container.NetworkSettings.Ports[portKey(port)]?.filter(({ HostIp }) => HostIp !== '::')
    const bound = Number(bindings?.[at]?.HostPort ?? 0)
    return bound === 0 ? port : { ...port, publishedPort: bound }
  })
}

export async function countSockets(container: TaskContainer): Promise<number | undefined> {
  const { State: state } = await container.existing()
  return state.Running ? countReachableSockets(state.Pid, containerSpec(container.task).mounts) : undefined
}

/** Compares names, because a service that was removed and created again has another id. */
export async function hasRival({ components, task }: TaskContainer): Promise<boolean> {
  const name = containerName(task)
  const slot = name.slice(0, -task.id.length)
  const filters = new Map([['label', [`com.docker.swarm.service.name=${task.serviceAnnotations?.name ?? ''}`]]])
  const running = await components.engine.list({ all: false, size: false, filters })
  return running
    .map(({ Labels }) => Labels['com.docker.swarm.task.name'] ?? '')
    .some((other) => other !== name && other.startsWith(slot))
}
