/** Reads what runs in Docker: the services of its swarm, and the Compose projects of the first host. Changes nothing. */
import type { ContainerInspect, ContainerSummary } from '../../../shared/api-types/containers.ts'
import type { ImageInspect } from '../../../shared/api-types/images.ts'
import type { NetworkResource } from '../../../shared/api-types/networks.ts'
import type { Secret, Service, ServiceSpec, Task } from '../../../shared/api-types/swarm.ts'
import type { Volume } from '../../../shared/api-types/volumes.ts'
import { STACK_LABEL } from '../../../shared/base/stack-labels.ts'
import { toNetworkRequest } from '../../../shared/compose/export.ts'
import type { Tree } from '../../../shared/compose/values.ts'
import type { EngineClient } from '../../client.ts'
import { isLive, isUp, unlessMissing } from '../calls.ts'
import { listUnsupported, toServiceSpec } from './container-spec.ts'
import { COMPOSE_PROJECT, COMPOSE_SERVICE, HELPER_LABEL } from '../model.ts'
import type { NamedMachine, OldFile, OldNode, OldService, OldTask, DockerSurvey } from '../model.ts'
import type { DockerSource } from './source.ts'

export async function takeSurvey(source: DockerSource): Promise<DockerSurvey> {
  const networks = await listNetworks(source)
  const [nodes, ofSwarm, ofCompose, files] = await Promise.all([
    Promise.all(source.nodes.map((node) => readNode(node, source.find(node.id)))),
    source.isSwarm ? readServices(source, networks) : [],
    readProjects(source),
    source.isSwarm ? readFiles(source.first) : [],
  ])
  return {
    nodes,
    services: [...ofSwarm, ...ofCompose].sort((a, b) => (a.name < b.name ? -1 : 1)),
    networks: new Map(networks.map((network) => [network.Name, toRequest(network)])),
    files,
  }
}

/** A swarm has objects of its own for `host` and `bridge`, which only a lookup by scope finds. */
async function listNetworks({ first, isSwarm }: DockerSource): Promise<readonly NetworkResource[]> {
  const find = (name: string): Promise<NetworkResource | undefined> =>
    first.json<NetworkResource>('GET', `/networks/${name}`, { query: { scope: 'swarm' } }).catch(unlessMissing)
  const predefined = await Promise.all(isSwarm ? ['host', 'bridge'].map(find) : [])
  return [...(await first.json<NetworkResource[]>('GET', '/networks')), ...predefined.flatMap((each) => each ?? [])]
}

async function readNode(node: NamedMachine, client: EngineClient | undefined): Promise<OldNode> {
  if (client === undefined) return node
  const { Volumes } = await client.json<{ Volumes: Volume[] | null }>('GET', '/volumes')
  return { ...node, found: { volumes: Volumes ?? [], running: await listRunning(client) } }
}

export async function listRunning(client: EngineClient): Promise<readonly ContainerSummary[]> {
  const all = await client.json<ContainerSummary[]>('GET', '/containers/json')
  return all.filter(({ Labels }) => !(HELPER_LABEL in Labels))
}

/** A bridge connects all containers of a project, which takes an overlay in a cluster. */
function toRequest(network: NetworkResource): Tree {
  const { Name, Driver, Scope, Internal, Labels } = network
  if (Driver !== 'bridge' || Scope === 'swarm') return toNetworkRequest(network)
  const project = Labels[COMPOSE_PROJECT]
  return { Name, Driver: 'overlay', Internal, Labels: project === undefined ? {} : { [STACK_LABEL]: project } }
}

async function readFiles(client: EngineClient): Promise<readonly OldFile[]> {
  const read = async (kind: OldFile['kind']): Promise<readonly OldFile[]> =>
    (await client.json<Secret[]>('GET', `/${kind}s`)).map(({ ID, Spec }) => ({
      kind,
      id: ID,
      spec: { Name: '', ...Spec },
    }))
  return [...(await read('secret')), ...(await read('config'))]
}

async function readServices(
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
  const { ID: id, UpdateStatus } = service
  const spec = withAssignedPorts(service)
  const name = spec.Name ?? ''
  const wanted = all.filter(isWanted)
  const newest = spec.Mode?.Replicated?.Replicas === 0 ? [] : listNewest(all)
  const tasks = await Promise.all(newest.map((task) => readTask(source, task)))
  tasks.sort((a, b) => a.slot - b.slot || (a.node < b.node ? -1 : 1))
  const hasEnded = newest.length > 0 && newest.every(({ Status }) => Status.State === 'complete')
  const isOneOff = hasEnded && spec.Mode?.Replicated && (spec.TaskTemplate?.RestartPolicy?.Condition ?? 'any') !== 'any'
  const running = tasks.filter(({ isRunning }) => isRunning).length
  const isUpdating = /^(updating|rollback_started)$/.test(UpdateStatus?.State ?? '') && wanted.length > running
  return {
    name,
    stack: spec.Labels?.[STACK_LABEL] ?? name,
    spec: { ...withNetworkNames(spec, networks), ...(isOneOff && { Mode: { Replicated: { Replicas: 0 } } }) },
    tasks,
    original: { kind: 'swarm', name, id, spec, running, nodes: [...new Set(tasks.map(({ node }) => node))] },
    problems: [
      ...(isUpdating ? ['Docker is updating it; wait for the end of that'] : []),
      ...listStranded(source, all),
    ],
  }
}

/** Such a task never reports its end, so the switch would wait in vain while the other old tasks are stopped. */
const listStranded = (source: DockerSource, all: readonly Task[]): readonly string[] =>
  source.nodes
    .filter(
      ({ id, isActive }) => !isActive && all.some((task) => task.NodeID === id && isLive(task) && !isWanted(task)),
    )
    .map(
      ({ hostname }) => `an old task may still run on ${hostname}; start that node, or remove it with "docker node rm"`,
    )

const isWanted = ({ DesiredState }: Task): boolean => DesiredState === 'running' || DesiredState === 'ready'

/** Returns the task that has last had the data of each slot. That need not run just now. */
function listNewest(all: readonly Task[]): readonly Task[] {
  const slotOf = ({ Slot, NodeID }: Task): unknown => Slot ?? NodeID
  const started = all
    .filter(({ Status }) => Status.ContainerStatus?.ContainerID)
    .sort((a, b) => (a.CreatedAt < b.CreatedAt ? -1 : 1))
  const newest = new Map([...started, ...started.filter(isUp)].map((task) => [slotOf(task), task]))
  // The history also has slots that the service has given up.
  const current = all.filter(isWanted).map(slotOf)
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

async function readProjects({ first, firstId }: DockerSource): Promise<readonly OldService[]> {
  const query = { all: true, filters: { label: [COMPOSE_PROJECT] } }
  const all = await first.json<ContainerSummary[]>('GET', '/containers/json', { query })
  // An image that Compose has built gives its labels to every container, also to those of `docker run`.
  const ofServices = all.filter(({ Labels }) => Labels['com.docker.compose.oneoff'] === 'False')
  const byService = Map.groupBy(ofServices, ({ Labels }) => `${Labels[COMPOSE_PROJECT]}_${Labels[COMPOSE_SERVICE]}`)
  const found: OldService[] = []
  for (const [name, summaries] of byService) {
    const containers = await Promise.all(
      summaries.map(({ Id }) => first.json<ContainerInspect>('GET', `/containers/${Id}/json`)),
    )
    const up = containers.filter(({ State }) => State.Running)
    const model = up[0] ?? containers[0]
    if (model === undefined) continue
    const image = await first.json<ImageInspect>('GET', `/images/${model.Image}/json`)
    const { [COMPOSE_PROJECT]: project = '', [COMPOSE_SERVICE]: service = '' } = model.Config.Labels
    const tasks = (up.length > 0 ? up : [model]).map((container, at) => {
      const { Running, Restarting } = container.State
      return { node: firstId, slot: at + 1, isRunning: Running && !Restarting, container }
    })
    const stored = containers.map(({ Id, HostConfig, State }) => ({
      id: Id,
      policy: HostConfig.RestartPolicy,
      ran: State.Running,
    }))
    const running = tasks.filter(({ isRunning }) => isRunning).length
    found.push({
      name,
      stack: project,
      spec: toServiceSpec({ name, project, service, replicas: up.length }, model, image),
      tasks,
      original: { kind: 'compose', name, project, service, containers: stored, running, nodes: [firstId] },
      problems: listUnsupported(model),
    })
  }
  return found
}
