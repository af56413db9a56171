/** Gives the networks of a single machine their nearest meaning in a cluster. */
import type { Conversion } from './conversion.ts'
import { nameOf, networksOf, NODE_NETWORKS } from './names.ts'
import type { Rewrite } from './rewrites.ts'
import type { RunningStack } from './running.ts'
import {
  listContainers,
  SHORT_DEPENDENCY,
  type ComposeNetwork,
  type ComposeProject,
  type ComposeService,
  type ServiceDependency,
} from './schema.ts'
import { mapValues } from './values.ts'
import { getOrCreate } from './maps.ts'

/** Returns the network that stands for a `network_mode`. With `none` and `bridge`, the service is alone in it. */
function networkOfMode(
  name: string,
  service: ComposeService,
): readonly [key: string, network: ComposeNetwork] | undefined {
  const mode = service.network_mode
  if (mode === 'host') return [`${name}-host`, { external: true, name: 'host' }]
  if (mode === 'none') return [`${name}-none`, { internal: true }]
  return mode === 'bridge' || mode === 'default' ? [`${name}-bridge`, {}] : undefined
}

const networkMode: Rewrite = (service, name, { refuse, warn, isNew }) => {
  const [key] = networkOfMode(name, service) ?? []
  if (key === undefined) return undefined
  const place = `services.${name}`
  const { network_mode: mode, networks, ports = [] } = service
  if (networks !== undefined && networks.size > 0)
    refuse(`${place}.network_mode`, 'cannot be combined with networks; remove one of them')
  const dropsPorts = (mode === 'host' || mode === 'none') && ports.length > 0
  if (dropsPorts && isNew(`${place}.ports`)) warn(`${place}.ports`, `has no effect with network_mode: ${mode}`)
  else if (dropsPorts) warn(`${place}.network_mode`, `with ${mode}, the service's ports have no effect`)
  return { networks: new Map([[key, {}]]), ...(dropsPorts && { ports: undefined }) }
}

type Links = NonNullable<ComposeService['links']>
const knownLinks = new WeakMap<Conversion['services'], ReadonlyMap<string, Links>>()

function listLinksTo(services: Conversion['services'], name: string): Links {
  const links = getOrCreate(knownLinks, services, () =>
    Map.groupBy(
      [...services.values()].flatMap(({ links = [] }) => links),
      ({ service }) => service,
    ),
  )
  return links.get(name) ?? []
}

/** Other services reach a container by its `container_name`, and by the names that their `links` give it. */
const otherNames: Rewrite = (service, name, { file, services, stack, running, report, isNew }) => {
  if (service.network_mode) return undefined
  const linkAliases = listLinksTo(services, name).map(({ alias }) => alias)
  const writtenNames = [service.container_name, ...linkAliases].filter((each) => each !== undefined)
  const aliases = writtenNames.filter((each) => each !== '' && each !== name && each !== `${stack}_${name}`)
  const aliasesOn = (key: string): readonly string[] => {
    const network = nameOf('networks', key, file.project.networks.get(key) ?? {}, stack)
    if (NODE_NETWORKS.includes(network.name)) return []
    // On an external network, a new alias may already be taken. But other services may rely on an existing alias, as
    // after a migration.
    const current = running.get(name)?.aliases.get(network.name) ?? []
    return network.external ? aliases.filter((alias) => current.includes(alias)) : aliases
  }
  const networks = mapValues(networksOf(service), (settings, key) => {
    const added = aliasesOn(key)
    const network = nameOf('networks', key, file.project.networks.get(key) ?? {}, stack).name
    const alias = aliases.find((each) => each === service.container_name)
    const resolving = [...added, ...(settings.aliases ?? []), service.hostname]
    const place = `services.${name}.container_name`
    if (
      alias !== undefined &&
      !resolving.includes(alias) &&
      !NODE_NETWORKS.includes(network) &&
      (isNew(place, true) || running.get(name)?.aliases.has(network) !== true)
    )
      report({ kind: 'unresolved-container-name', service: name, alias, network, key }, place)
    if (added.length === 0) return settings
    return { ...settings, aliases: [...new Set([...(settings.aliases ?? []), ...added])] }
  })
  return { networks }
}

/**
 * As in Compose, a link is also a dependency with `restart: true`, unless `depends_on` names the service. It counts as
 * written in the same form, short or long, as the service's `depends_on`.
 */
const links: Rewrite = (service) => {
  if (service.links === undefined) return undefined
  const written = [...(service.depends_on ?? [])]
  const isLongForm = written.some(([, { condition }]) => condition !== 'in-order')
  const condition = isLongForm ? 'service_started' : 'in-order'
  const settings: ServiceDependency = { ...SHORT_DEPENDENCY, condition, restart: true }
  const linked = service.links.map((link) => [link.service, settings] as const)
  return { depends_on: new Map([...linked, ...written]) }
}

export const NETWORK_REWRITES: readonly Rewrite[] = [networkMode, otherNames, links]

const BRIDGE_OPTION = 'com.docker.network.bridge.'
/** Options of a bridge that an overlay network has anyway, or that only name the device. */
const HARMLESS_OPTION = /^(name=|enable_(icc|ip_masquerade)=(true|1)$|host_binding_ipv4=0\.0\.0\.0$)/

/** Returns whether an option of a network has an effect that an overlay cannot have. */
export function needsBridge(option: string, value: string): boolean {
  return option.startsWith(BRIDGE_OPTION) && !HARMLESS_OPTION.test(`${option.slice(BRIDGE_OPTION.length)}=${value}`)
}

/**
 * Returns the project's networks. A bridge connects all containers of a project, which takes an overlay in a cluster.
 */
export function toClusterNetworks(
  conversion: Conversion,
  existing: RunningStack['networks'],
): ComposeProject['networks'] {
  const { file, services, stack, refuse, report, warn } = conversion
  const used = new Set(listContainers(services).flatMap((service) => [...networksOf(service).keys()]))
  const convert = (network: ComposeNetwork, key: string): ComposeNetwork => {
    const place = `networks.${key}`
    const { name, external } = nameOf('networks', key, network, stack)
    if (external || !used.has(key)) return network
    if (network.enable_ipv4 === false) refuse(`${place}.enable_ipv4`, 'every network has IPv4; remove this key')
    if (network.ipam?.options) warn(`${place}.ipam.options`, 'has no effect in a cluster')
    const current = existing.find(({ Name }) => Name === name)
    const changed = Object.entries(network.labels ?? {}).filter(
      ([label, value]) => current?.Labels && current.Labels[label] !== value,
    )
    if (changed.length > 0) warn(`${place}.labels`, 'has no effect, because an existing network keeps its labels')
    if (current?.Driver === 'bridge' && network.driver === 'bridge') {
      if (conversion.isNew(place)) report({ kind: 'kept-bridge' }, place)
      return network
    }
    if ((network.driver ?? 'bridge') !== 'bridge') return network
    const options = Object.entries(network.driver_opts ?? {})
    for (const [option, value] of options) {
      if (needsBridge(option, value))
        refuse(
          `${place}.driver_opts.${option}`,
          'an overlay network does not have this option; remove it, and restrict access with internal: true or the address of a port',
        )
    }
    return { ...network, driver: 'overlay' }
  }
  const declared = mapValues(file.project.networks, convert)
  const ofModes = [...services].map(([name, service]) => networkOfMode(name, service))
  return new Map([...declared, ...ofModes.filter((each) => each !== undefined)])
}
