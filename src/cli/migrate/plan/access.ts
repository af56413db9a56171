/** Finds what more clients could reach after the move. The ingress listens on all addresses of all nodes. Pure. */
import { addImport, importedService, settingsOf, type Scheme } from '../../../shared/http-routes/index.ts'
import type { Values } from '../../traefik-files.ts'
import { hasRoutes, isTraefik, networksOf, type OldService } from '../model.ts'
import type { Planning, RoutingFacts } from './input.ts'

interface EntryAddress {
  /** '' for all addresses. */
  readonly host: string
  readonly port: number
}

const USUAL_PORTS = { http: 80, https: 443 }

export function checkAccess(planning: Planning, moving: readonly OldService[]): void {
  const { survey, routing, kept, note, ask } = planning
  if (moving.some((service) => hasRoutes(service) || service.spec.EndpointSpec?.Ports?.length))
    note("ports and routes respond on every new node, and the rules of Docker's firewalls do not move")
  if (routing === undefined) return
  const { traefik, isIngressEnabled } = routing
  const proxies = survey.services.filter(
    (each) => isTraefik(each) && (each.name === traefik?.name || kept.includes(each.name)),
  )
  for (const proxy of proxies) {
    const limits = listLimits(proxy, routing)
    if (limits.length > 0)
      ask(
        `${proxy.name} takes ${limits.join(', and ')}, but Essaim's ingress would open its sites to the whole network`,
      )
  }
  // The user vouches for the settings of a Traefik that is not read.
  if (proxies.some(({ name }) => kept.includes(name))) return
  for (const service of moving.filter(hasRoutes)) {
    const { name } = service
    if (traefik !== undefined && readsLabelsOf(service, traefik.values)) continue
    if (traefik === undefined && !isIngressEnabled) note(`the routes of ${name} work only after "essaim http enable"`)
    else ask(`no running Traefik serves the routes of ${name}, but Essaim's ingress would`)
  }
}

/** Returns a phrase for each entry point that fewer clients reach than the port of the ingress that replaces it. */
function listLimits(proxy: OldService, { traefik, ingressPorts }: RoutingFacts): readonly string[] {
  const entryPoints = traefik?.name === proxy.name ? listEntryPoints(traefik.values) : guessEntryPoints(proxy)
  return entryPoints.flatMap(([scheme, address]) => {
    const outside = listOutsideAddresses(proxy, address)
    if (outside.some(({ host, port }) => host === '' && port === ingressPorts[scheme])) return []
    const places = outside.map(({ host, port }) => (host === '' ? `on port ${port}` : `at ${host}:${port}`))
    return `${scheme.toUpperCase()} only ${places.join(' and ') || 'from other containers'}`
  })
}

type EntryPoints = readonly (readonly [Scheme, EntryAddress])[]

/** Returns the entry points whose routers the ingress would serve. */
function listEntryPoints(values: Values): EntryPoints {
  const addresses = Object.entries(values).filter(([key]) => /^entrypoints\.[^.]+\.address$/.test(key))
  if (addresses.length === 0) return [['http', { host: '', port: USUAL_PORTS.http }]]
  const { schemes } = settingsOf([importedService(addImport({}, Object.fromEntries(addresses)).labels)])
  const declared = addresses.map(([key, text]) => ({
    scheme: schemes.get(key.split('.')[1] ?? ''),
    address: parseAddress(text),
  }))
  const replaced = declared.filter(({ scheme }) => scheme !== undefined)
  // A router that names no entry point is on all of them, and the ingress serves it even if it replaces none.
  return (replaced.length > 0 ? replaced : declared).map(({ scheme = 'http', address }) => [scheme, address])
}

/** Without Traefik's settings, only its published ports show where it listens. */
function guessEntryPoints({ spec }: OldService): EntryPoints {
  const hasHttps = spec.EndpointSpec?.Ports?.some(({ TargetPort }) => TargetPort === USUAL_PORTS.https)
  const schemes: readonly Scheme[] = hasHttps ? ['http', 'https'] : ['http']
  return schemes.map((scheme) => [scheme, { host: '', port: USUAL_PORTS[scheme] }])
}

function parseAddress(text: string): EntryAddress {
  const [, host = '', port] = /^(.*):(\d+)/.exec(text) ?? []
  return { host: host === '0.0.0.0' || host === '[::]' ? '' : host, port: Number(port) }
}

/** Returns the addresses of Docker's machines that lead to an address in Traefik's container. */
function listOutsideAddresses({ spec }: OldService, inside: EntryAddress): readonly EntryAddress[] {
  if (networksOf(spec).includes('host')) return [inside]
  if (inside.host !== '') return []
  return (spec.EndpointSpec?.Ports ?? [])
    .filter(({ TargetPort, Protocol = 'tcp' }) => TargetPort === inside.port && Protocol === 'tcp')
    .map(({ HostIP = '', PublishedPort = 0 }) => ({ host: HostIP, port: PublishedPort }))
}

/** Traefik has one provider for containers, and one for a swarm. Before version 3, an option chose between them. */
function readsLabelsOf({ original }: OldService, values: Values): boolean {
  const isOn = (option: string): boolean =>
    values[option] !== 'false' && Object.keys(values).some((key) => `${key}.`.startsWith(`${option}.`))
  const hasSwarmMode = isOn('providers.docker.swarmmode')
  return original.kind === 'swarm' ? hasSwarmMode || isOn('providers.swarm') : isOn('providers.docker') && !hasSwarmMode
}
