/** Reads the routes as the ingress will, to find those that would not work there. Pure. */
import { posix } from 'node:path'
import type { HttpService } from '../../../../proto/gen/dispatcher.ts'
import type { ServiceSpec } from '../../../shared/api-types/swarm.ts'
import { hasCode } from '../../../shared/base/errors.ts'
import { STACK_LABEL } from '../../../shared/base/stack-labels.ts'
import {
  addImport,
  importedItems,
  importedService,
  linkRoutes,
  routeLabels,
  sourcesOfServices,
  warningsOf,
} from '../../../shared/http-routes/index.ts'
import { containerOf } from '../model.ts'
import type { Planning, RoutingFacts } from './input.ts'

export function checkRoutes(planning: Planning, specs: readonly ServiceSpec[]): void {
  const { destination, routing, note, ask } = planning
  if (routing === undefined) return
  const allSpecs = [...specs, ...destination.services.map(({ Spec }) => Spec)]
  const secrets = listSecretNames(planning, allSpecs)
  const services = [planImport(planning, routing), ...allSpecs.map(toHttpService)].map((each) =>
    withUserFiles(each, secrets),
  )
  for (const { name, warnings } of importedItems(services))
    for (const warning of warnings) note(`Traefik's ${name}: ${warning}`)

  const sources = sourcesOfServices(services)
  const routes = linkRoutes(sources)
  for (const source of sources) {
    const name = source.kind === 'file' ? routing.traefik?.name : specs.find(({ Name }) => Name === source.name)?.Name
    if (name === undefined) continue
    const hasBrokenRoute =
      source.declarations.unreadable.length > 0 ||
      routes.some((route) => route.source === source && route.problem !== '') ||
      source.declarations.routers.some(({ schemes }) => schemes.length === 0)
    for (const warning of warningsOf(source, routes)) {
      if (hasBrokenRoute) ask(`${name}: ${warning}`)
      else note(`${name}: ${warning}`)
    }
  }
}

function planImport({ note, refuse }: Planning, { traefik, importedMiddlewares }: RoutingFacts): HttpService {
  // The cluster shows only the names of its middlewares. Any valid one can stand for them here.
  const stored = Object.fromEntries(
    importedMiddlewares.map((name) => [`traefik.http.middlewares.${name}.compress`, 'true']),
  )
  try {
    const { labels, skipped } = addImport(stored, traefik?.values ?? {})
    for (const text of skipped) note(`Traefik's ${text}`)
    return importedService(labels)
  } catch (error) {
    if (!hasCode(error, 'http-label')) throw error
    refuse(`${traefik?.name}: ${error.message}`)
    return importedService(stored)
  }
}

function toHttpService({ Name = '', Labels, EndpointSpec }: ServiceSpec): HttpService {
  const tcpPorts = (EndpointSpec?.Ports ?? []).filter(({ Protocol = 'tcp' }) => Protocol === 'tcp')
  return {
    id: Name,
    name: Name,
    stack: Labels?.[STACK_LABEL] ?? '',
    labels: routeLabels(Labels ?? {}),
    ports: tcpPorts.map(({ TargetPort = 0 }) => TargetPort),
    userFiles: {},
    autoscaled: false,
    scalesToZero: false,
  }
}

/** Returns the names under which the ingress could find a secret after the move. */
function listSecretNames({ destination, survey, leaving }: Planning, specs: readonly ServiceSpec[]): readonly string[] {
  const existing = destination.files.flatMap((file) => /^secret (.*)/.exec(file)?.[1] ?? [])
  const ofStacks = survey.files.filter(
    ({ kind, spec }) => kind === 'secret' && leaving.some(({ stack }) => stack === spec.Labels?.[STACK_LABEL]),
  )
  const mounted = specs.flatMap((spec) => containerOf(spec).Secrets ?? [])
  return [
    ...existing,
    ...ofStacks.map(({ spec }) => spec.Name),
    ...mounted.flatMap(({ SecretName = '', File }) => [SecretName, posix.basename(File?.Name ?? '')]),
  ]
}

/** The ingress reads a `usersfile` from the secret with the file's name. Here it only matters that there is one. */
function withUserFiles(service: HttpService, secrets: readonly string[]): HttpService {
  const userFiles: Record<string, string> = {}
  for (const [key, path] of Object.entries(service.labels)) {
    if (!/\.usersfile$/i.test(key)) continue
    const name = posix.basename(path)
    if (secrets.includes(name) || secrets.includes(`${service.stack}_${name}`)) userFiles[path] = '# not read'
  }
  return { ...service, userFiles }
}
