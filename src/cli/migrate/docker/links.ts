/** Reads the `links` of Compose containers. In a cluster, a link becomes an alias that all on its network see. Pure. */
import type { ContainerInspect } from '../../../shared/api-types/containers.ts'
import type { MoveDifference } from '../model.ts'

export interface ServiceLink {
  /** Full names of services. `to` is undefined for a container outside Compose. */
  readonly from: string
  readonly to: string | undefined
  readonly network: string
  readonly alias: string
}

/** The containers of each service, by its full name. */
type Services = ReadonlyMap<string, readonly ContainerInspect[]>

function listEndpoints(services: Services) {
  return [...services].flatMap(([service, containers]) =>
    containers.flatMap(({ Name, NetworkSettings }) =>
      Object.entries(NetworkSettings.Networks).map(([network, { Aliases, Links }]) => ({
        service,
        network,
        names: [Name.slice(1), ...(Aliases ?? [])],
        links: Links ?? [],
      })),
    ),
  )
}

export function listServiceLinks(services: Services): readonly ServiceLink[] {
  const endpoints = listEndpoints(services)
  return endpoints.flatMap(({ service: from, network, links }) =>
    links.map((link) => {
      const [target = '', alias = target] = link.split(':')
      const named = endpoints.filter(({ names }) => names.includes(target))
      // Compose repeats a link on each network, also on those that its target has not joined.
      const to = named.find((each) => each.network === network) ?? named[0]
      return { from, to: to?.service, network, alias }
    }),
  )
}

/** Returns the links of a service that an alias cannot replace. */
export function checkServiceLinks(
  name: string,
  links: readonly ServiceLink[],
  services: Services,
): readonly MoveDifference[] {
  const endpoints = listEndpoints(services)
  const differences: MoveDifference[] = []
  for (const { to, network, alias } of links.filter(({ from }) => from === name)) {
    const rival =
      endpoints.find((each) => each.network === network && each.names.includes(alias) && each.service !== to)
        ?.service ?? links.find((each) => each.network === network && each.alias === alias && each.to !== to)?.to
    if (to === undefined)
      differences.push({
        kind: 'question',
        text: `its link ${alias} leads to a container that stays in Docker`,
      })
    else if (rival !== undefined)
      differences.push({
        kind: 'refusal',
        text: `its link ${alias} would lead to both ${to} and ${rival}; choose another name`,
      })
  }
  return differences
}
