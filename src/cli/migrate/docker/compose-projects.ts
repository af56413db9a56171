/** Reads the Compose projects of Docker's first host from their containers. */
import type { ContainerInspect, ContainerSummary } from '../../../shared/api-types/containers.ts'
import { HOSTNAMES_LABEL } from '../../../shared/api-types/migration-labels.ts'
import type { EngineClient } from '../../client.ts'
import { findContainer } from '../calls.ts'
import {
  COMPOSE_PROJECT,
  COMPOSE_SERVICE,
  type MoveDifference,
  type OldContainer,
  type OldDependency,
  type OldService,
  type OldTask,
} from '../model.ts'
import { checkContainerFields } from './container-fields.ts'
import { findContainerImage } from './container-image.ts'
import { toServiceSpec } from './container-spec.ts'
import { checkServiceLinks, listServiceLinks, type ServiceLink } from './links.ts'
import { checkPortAddresses } from './ports.ts'
import { DockerSource } from './source.ts'

export async function readComposeServices({ first, firstId }: DockerSource): Promise<readonly OldService[]> {
  const byService = Map.groupBy(
    await readContainers(first),
    ({ Config: { Labels } }) => `${Labels[COMPOSE_PROJECT]}_${Labels[COMPOSE_SERVICE]}`,
  )
  const links = listServiceLinks(byService)
  const services: OldService[] = []
  for (const [name, containers] of byService) {
    const started = containers.filter(({ State }) => State.Running)
    // All containers of a service have the same settings.
    const sample = started[0] ?? containers[0]
    if (sample === undefined) continue
    const image = await findContainerImage(first, sample)
    const { [COMPOSE_PROJECT]: project = '', [COMPOSE_SERVICE]: service = '' } = sample.Config.Labels
    const identity = { name, project, service, replicas: started.length, links: links.filter(({ to }) => to === name) }
    const sources = started.length > 0 ? started : [sample]
    const tasks = toTasks(sources, firstId)
    const spec = toServiceSpec(identity, sample, image?.Config ?? {})
    const hostnames = sources.map(({ Config }) => Config.Hostname)
    services.push({
      name,
      stack: project,
      spec: { ...spec, Labels: { ...spec.Labels, [HOSTNAMES_LABEL]: hostnames.join() } },
      tasks,
      original: {
        kind: 'compose',
        name,
        project,
        service,
        containers: containers.map(toOldContainer),
        dependencies: listDependencies(name, sample, links),
        running: tasks.filter(({ isRunning }) => isRunning).length,
        nodes: [firstId],
      },
      differences: [
        ...(image === undefined ? [describeLostImage(service)] : []),
        ...checkContainerFields(sample),
        ...checkPortAddresses(sample),
        ...checkServiceLinks(name, links, byService),
      ],
    })
  }
  return services
}

/** The tag's image may be another version. Only the lost one could tell which settings are the container's own. */
const describeLostImage = (service: string): MoveDifference => ({
  kind: 'refusal',
  text: `Docker no longer has the image of its container; run "docker compose up -d --force-recreate ${service}"`,
})

async function readContainers(client: EngineClient): Promise<readonly ContainerInspect[]> {
  // An image that Compose has built gives the project's label to every container, even to containers from `docker run`.
  const query = { all: true, filters: { label: [COMPOSE_PROJECT, 'com.docker.compose.oneoff=False'] } }
  const containers: ContainerInspect[] = []
  // One at a time, because each request at the same time needs a login over ssh.
  for (const { Id } of await client.json<ContainerSummary[]>('GET', '/containers/json', { query })) {
    const container = await findContainer(client, Id)
    if (container !== undefined) containers.push(container)
  }
  return containers
}

function toTasks(containers: readonly ContainerInspect[], node: string): readonly OldTask[] {
  return containers.map((container, index) => {
    const { Running, Restarting } = container.State
    return { node, slot: index + 1, isRunning: Running && !Restarting, container }
  })
}

function toOldContainer({ Id, HostConfig, State }: ContainerInspect): OldContainer {
  return { id: Id, policy: HostConfig.RestartPolicy, ran: State.Running }
}

/** Compose 2 writes `depends_on` into a label, as `db:service_healthy:false,cache:service_started:false`. */
function listDependencies(
  name: string,
  { Config: { Labels } }: ContainerInspect,
  links: readonly ServiceLink[],
): readonly OldDependency[] {
  const entries = Labels['com.docker.compose.depends_on']?.split(',').filter(Boolean) ?? []
  const declared = entries.map((entry) => {
    const [service, condition] = entry.split(':')
    return { name: `${Labels[COMPOSE_PROJECT]}_${service}`, mustBeHealthy: condition === 'service_healthy' }
  })
  const linked = new Set(links.filter(({ from }) => from === name).flatMap(({ to }) => to ?? []))
  return [...declared, ...linked.values().map((target) => ({ name: target, mustBeHealthy: false }))]
}
