/** Reads the services of Docker's swarm, and where their tasks have their data. */
import type { ContainerInspect } from '../../../shared/api-types/containers.ts'
import type { NetworkResource } from '../../../shared/api-types/networks.ts'
import type { Service, ServiceSpec, Task } from '../../../shared/api-types/swarm.ts'
import { STACK_LABEL } from '../../../shared/base/stack-labels.ts'
import { isLive, isUp, unlessMissing } from '../calls.ts'
import { HELPER_LABEL, type OldService, type OldTask } from '../model.ts'
import { DockerSource } from './source.ts'

export async function readSwarmServices(
  source: DockerSource,
  networks: readonly NetworkResource[],
): Promise<readonly OldService[]> {
  const [services, tasks] = await Promise.all([
    source.first.json<Service[]>('GET', '/services'),
    source.first.json<Task[]>('GET', '/tasks'),
  ])
  const found: OldService[] = []
  for (const service of services.filter(({ Spec }) => Spec.Labels?.[HELPER_LABEL] === undefined)) {
    const own = tasks.filter(({ ServiceID, NodeID }) => ServiceID === service.ID && NodeID)
    found.push(await readService(source, service, own, networks))
  }
  return found
}

async function readService(
  source: DockerSource,
  service: Service,
  all: readonly Task[],
  networks: readonly NetworkResource[],
): Promise<OldService> {
  const spec = withAssignedPorts(service)
  const name = spec.Name ?? ''
  const newest = spec.Mode?.Replicated?.Replicas === 0 ? [] : listNewest(all)
  const tasks = await Promise.all(newest.map((task) => readTask(source, task)))
  tasks.sort((a, b) => a.slot - b.slot || (a.node < b.node ? -1 : 1))
  const running = tasks.filter(({ isRunning }) => isRunning).length
  const nodes = [...new Set(tasks.map(({ node }) => node))]

  const problems = [...listStranded(source, all)]
  const isUpdating = ['updating', 'rollback_started'].includes(service.UpdateStatus?.State ?? '')
  if (isUpdating && all.filter(shouldRun).length > running)
    problems.push('Docker is updating it; wait for the end of that')

  const named = withNetworkNames(spec, networks)
  return {
    name,
    stack: spec.Labels?.[STACK_LABEL] ?? name,
    spec: hasRunOnce(spec, newest) ? { ...named, Mode: { Replicated: { Replicas: 0 } } } : named,
    tasks,
    original: { kind: 'swarm', name, id: service.ID, spec, running, nodes },
    differences: problems.map((text) => ({ kind: 'refusal', text })),
  }
}

/** Returns whether the service has done its work, like a job. It must not do that again in the new cluster. */
function hasRunOnce({ Mode, TaskTemplate }: ServiceSpec, tasks: readonly Task[]): boolean {
  const alwaysRestarts = (TaskTemplate?.RestartPolicy?.Condition ?? 'any') === 'any'
  if (!Mode?.Replicated || alwaysRestarts || tasks.length === 0) return false
  return tasks.every(({ Status }) => Status.State === 'complete')
}

/** Such a task never reports its end, so the switch would wait in vain while the other old tasks are stopped. */
const listStranded = (source: DockerSource, all: readonly Task[]): readonly string[] =>
  source.nodes
    .filter(
      ({ id, isActive }) => !isActive && all.some((task) => task.NodeID === id && isLive(task) && !shouldRun(task)),
    )
    .map(
      ({ hostname }) => `an old task may still run on ${hostname}; start that node, or remove it with "docker node rm"`,
    )

const shouldRun = ({ DesiredState }: Task): boolean => DesiredState === 'running' || DesiredState === 'ready'

/** Returns the task that has last had the data of each slot. That need not run just now. */
function listNewest(all: readonly Task[]): readonly Task[] {
  const slotOf = ({ Slot, NodeID }: Task): unknown => Slot ?? NodeID
  const started = all
    .filter(({ Status }) => Status.ContainerStatus?.ContainerID)
    .sort((a, b) => (a.CreatedAt < b.CreatedAt ? -1 : 1))
  const newest = new Map([...started, ...started.filter(isUp)].map((task) => [slotOf(task), task]))
  // The history also has slots that the service has given up.
  const current = all.filter(shouldRun).map(slotOf)
  return [...newest].flatMap(([slot, task]) => (current.length === 0 || current.includes(slot) ? task : []))
}

async function readTask(source: DockerSource, { NodeID: node = '', Slot: slot = 0, Status }: Task): Promise<OldTask> {
  const path = `/containers/${Status.ContainerStatus?.ContainerID ?? ''}/json`
  const container = await source.find(node)?.json<ContainerInspect>('GET', path).catch(unlessMissing)
  return { node, slot, isRunning: Status.State === 'running', container }
}

/** Clients know the ports that the swarm has chosen. */
function withAssignedPorts({ Spec, Endpoint }: Service): ServiceSpec {
  const Ports = Spec.EndpointSpec?.Ports?.map((port) => {
    const isSame = ({ TargetPort, Protocol, PublishMode }: typeof port): boolean =>
      TargetPort === port.TargetPort && Protocol === port.Protocol && PublishMode === port.PublishMode
    const isTaken = ({ PublishedPort }: typeof port): boolean =>
      Spec.EndpointSpec?.Ports?.some((each) => each.PublishedPort === PublishedPort) === true
    return port.PublishedPort ? port : (Endpoint.Ports?.find((each) => isSame(each) && !isTaken(each)) ?? port)
  })
  return Ports ? { ...Spec, EndpointSpec: { ...Spec.EndpointSpec, Ports } } : Spec
}

function withNetworkNames(
  { Networks: older, ...spec }: ServiceSpec,
  networks: readonly NetworkResource[],
): ServiceSpec {
  const Networks = (spec.TaskTemplate?.Networks ?? older ?? []).map((each) => ({
    ...each,
    Target: networks.find(({ Id, Name }) => Id === each.Target || Name === each.Target)?.Name ?? each.Target ?? '',
  }))
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, Networks } }
}
