/** Finds the parts of a stack, and the connections between them. */
import type { Problem } from '../../../../src/shared/api-types/status.ts'
import type { Service } from '../../../../src/shared/api-types/swarm.ts'
import type { SwarmVolume } from '../../../../src/shared/api-types/volumes.ts'
import { BUILT_PREFIX, formatBuiltImage } from '../../../../src/shared/releases/built-images.ts'
import { formatBytes } from '../../../../src/shared/base/units.ts'
import { href } from '../../app/router.ts'
import {
  compareNames,
  describeService,
  formatImage,
  formatList,
  serviceNameOf,
  type Description,
} from '../../ui/index.ts'

export interface Part {
  /** Unique in its column. */
  readonly key: string
  readonly title: string
  readonly detail: string
  readonly url?: string
  readonly state?: Description
  /** The keys of the parts in the next column that it leads to. */
  readonly next: readonly string[]
}

/** Columns from left to right. Empty ones are left out. */
export type Graph = readonly { readonly title: string; readonly parts: readonly Part[] }[]

export function createGraph(
  unsorted: readonly Service[],
  volumes: readonly SwarmVolume[],
  problems: readonly Problem[],
): Graph {
  const isReached = (service: Service): number => Number(listRouters(service).length + listPorts(service).length > 0)
  const services = unsorted.toSorted(
    (a, b) => isReached(b) - isReached(a) || compareNames(serviceNameOf(a), serviceNameOf(b)),
  )
  const columns = {
    Domains: services.flatMap(listDomains),
    'Routes and ports': services.flatMap((service) => [...listRoutes(service), ...listPorts(service)]),
    Services: services.map((service) => toPart(service, listData(service, volumes), problems)),
    'Volumes, secrets and configs': services.flatMap((service) => listData(service, volumes)),
  }
  return Object.entries(columns).flatMap(([title, parts]) => (parts.length === 0 ? [] : { title, parts: merge(parts) }))
}

/** Several services may use one domain or secret. */
function merge(parts: readonly Part[]): readonly Part[] {
  const merged = new Map<string, Part>()
  for (const part of parts)
    merged.set(part.key, { ...part, next: [...(merged.get(part.key)?.next ?? []), ...part.next] })
  return [...merged.values()]
}

/** Reads the rules from Traefik's labels, which a viewer does not get. */
function listRouters(
  service: Service,
): readonly { readonly key: string; readonly name: string; readonly rule: string }[] {
  return Object.entries(service.Spec.Labels ?? {}).flatMap(([label, rule]) => {
    const name = /^traefik\.http\.routers\.([^.]+)\.rule$/i.exec(label)?.[1]
    return name === undefined ? [] : { key: `${service.ID}/${name}`, name, rule }
  })
}

/** Returns the arguments of a rule's matchers with this name, except negated ones. */
const listArguments = (rule: string, matcher: string): readonly string[] =>
  [...rule.matchAll(new RegExp(`(?<![!\\w])${matcher}\\(([^)]*)\\)`, 'g'))].flatMap(([, list = '']) =>
    list.split(',').map((each) => each.trim().slice(1, -1)),
  )

const listDomains = (service: Service): readonly Part[] =>
  listRouters(service).flatMap(({ key, rule }) =>
    listArguments(rule, 'Host').map((host) => ({
      key: host,
      title: host,
      detail: '',
      url: href('routes'),
      next: [key],
    })),
  )

const listRoutes = (service: Service): readonly Part[] =>
  listRouters(service).map(({ key, name, rule }) => ({
    key,
    title: name,
    detail: listArguments(rule, 'Path(?:Prefix)?').join(', ') || 'All paths',
    url: href('routes'),
    next: [service.ID],
  }))

const listPorts = ({ ID, Endpoint }: Service): readonly Part[] =>
  (Endpoint.Ports ?? []).map(({ PublishedPort, TargetPort, Protocol = 'tcp' }) => ({
    key: `${ID}:${PublishedPort ?? 0}:${TargetPort ?? 0}/${Protocol}`,
    title: PublishedPort ? `Port ${PublishedPort}` : 'A free port',
    detail: `to ${TargetPort ?? 0}/${Protocol}`,
    next: [ID],
  }))

function toPart(service: Service, data: readonly Part[], problems: readonly Problem[]): Part {
  const { RunningTasks = 0, DesiredTasks = 0 } = service.ServiceStatus ?? {}
  const { tone, text } = describeService(service, problems)
  return {
    key: service.ID,
    title: serviceNameOf(service),
    detail: formatImage(formatBuiltImage(service.Spec.TaskTemplate?.ContainerSpec?.Image ?? '')),
    url: href('services', serviceNameOf(service)),
    state: { tone, text: tone === 'idle' ? text : `${text} · ${RunningTasks} of ${DesiredTasks}` },
    next: data.map(({ key }) => key),
  }
}

function listData(service: Service, volumes: readonly SwarmVolume[]): readonly Part[] {
  const { Mounts, Secrets, Configs } = service.Spec.TaskTemplate?.ContainerSpec ?? {}
  const toLeaf = (detail: string, title = ''): Part => ({ key: `${detail} ${title}`, title, detail, next: [] })
  const used = volumes.filter(({ Users }) =>
    Users.some((user) => user.replace(/\.\d+$/, '') === serviceNameOf(service)),
  )
  const byName = Map.groupBy(used, ({ Name }) => Name)
  // The cluster does not keep track of host directories, nor of volumes on network storage.
  const others = (Mounts ?? []).filter(({ Source }) => Source && !byName.has(Source) && !Source.includes('{{'))
  return [
    ...[...byName].map(([name, same]) => ({ ...toLeaf('Volume', name), ...describeVolumes(same) })),
    ...others.map(({ Type, Source, Target }) =>
      Source?.startsWith(BUILT_PREFIX)
        ? toLeaf('Files of the project', Target)
        : toLeaf(Type === 'bind' ? 'On the host' : Type === 'image' ? 'Image' : 'Volume', Source),
    ),
    ...(Secrets ?? []).map(({ SecretName }) => toLeaf('Secret', SecretName)),
    ...(Configs ?? []).map(({ ConfigName }) => toLeaf('Config', ConfigName)),
  ]
}

/** Replicas on different nodes each have a volume of the same name. */
function describeVolumes(same: readonly SwarmVolume[]): Pick<Part, 'detail' | 'url'> {
  const bytes = same.reduce((sum, { Size }) => sum + Math.max(0, Size), 0)
  const detail = `Volume on ${formatList(
    same.map(({ Node }) => Node),
    2,
  )}${bytes > 0 ? ` · ${formatBytes(bytes)}` : ''}`
  return { detail, url: href('volumes', same.length === 1 ? same[0]?.ID : '') }
}
