/**
 * Limits a release to some services of a project. The whole project is converted first, because a service's spec
 * depends on the others: they decide whether it is a migration, and which directories share a volume.
 */
import type { ReleaseFile, ReleaseRequest, ReleaseService } from '../api-types/releases.ts'
import type { ServiceSpec } from '../api-types/swarm.ts'
import { notFound } from '../base/errors.ts'
import { toClusterName } from './cluster-name.ts'
import type { ComposeFile } from './load.ts'
import { withoutDots } from './names.ts'
import { isEnabled, selectEnabled } from './profiles.ts'
import { withContexts, type ProjectRelease } from './release.ts'
import type { ComposeService } from './schema.ts'
import { containerOf } from './specs.ts'

export interface ServiceSelection {
  /** As the Compose file names them. Empty for all services whose profiles are enabled. */
  readonly services: readonly string[]
  readonly withDependencies: boolean
}

/** @throws not-found `service-not-found` */
export function requireService({ project }: ComposeFile, name: string): ComposeService {
  const service = project.services.get(withoutDots(name))
  if (service !== undefined) return service
  const known = [...project.services.keys()].sort().join(', ')
  throw notFound('service-not-found', `no such service: ${name}; the project has ${known}`)
}

/** Returns the keys of these services, and of all that they need directly or indirectly. */
export function listWithDependencies({ project }: ComposeFile, names: readonly string[]): ReadonlySet<string> {
  const keys = new Set(names.map(withoutDots))
  // The loop also visits the keys that it adds.
  for (const key of keys) {
    const { depends_on: dependsOn, links = [] } = project.services.get(key) ?? {}
    for (const other of dependsOn?.keys() ?? []) keys.add(other)
    for (const { service } of links) keys.add(service)
  }
  return keys
}

/**
 * Enables the named services, and those of their dependencies that share a profile with one of them.
 * @throws not-found `service-not-found`
 */
export function enableServices(file: ComposeFile, names: readonly string[]): ComposeFile {
  const profiles = new Set(names.flatMap((name) => requireService(file, name).profiles ?? []))
  const needed = listWithDependencies(file, names)
  const services = [...file.project.services].map(([key, service]) => {
    const isNeeded = needed.has(key) && service.profiles?.some((profile) => profiles.has(profile)) === true
    return [key, isNeeded && !isEnabled(service, file.environment) ? { ...service, profiles: [] } : service] as const
  })
  return { ...file, project: { ...file.project, services: new Map(services) } }
}

/** Returns the cluster's names of the selected services. @param file the named services must be enabled in it */
export function listSelected(
  file: ComposeFile,
  stack: string,
  { services, withDependencies }: ServiceSelection,
): ReadonlySet<string> {
  const wanted = withDependencies ? listWithDependencies(file, services) : new Set(services.map(withoutDots))
  const enabled = [...selectEnabled(file.project, file.environment).keys()]
  const keys = enabled.filter((key) => services.length === 0 || wanted.has(key))
  return new Set(keys.map((key) => toClusterName(file, stack, key)))
}

const nameOf = ({ Spec }: ReleaseService): string => String(Spec['Name'])

/**
 * Returns the release of the selected services. It names the file's other services, so that these are left alone.
 * @param release that of `file`, in which the selected services must be enabled
 */
export function selectServices(
  release: ProjectRelease,
  file: ComposeFile,
  stack: string,
  selection: ServiceSelection,
): ProjectRelease {
  const all = [...file.project.services.keys()].map((key) => toClusterName(file, stack, key))
  const enabled = new Set(release.request.Services.map(nameOf))
  const Inactive = all.filter((name) => !enabled.has(name))
  const whole = { ...release, request: { ...release.request, Inactive } }
  if (selection.services.length === 0) return whole
  const selected = listSelected(file, stack, selection)
  return narrowRelease(
    whole,
    release.request.Services.filter((service) => selected.has(nameOf(service))),
  )
}

/** Returns a partial release with these services, and with only the objects and uploads that they use. */
export function narrowRelease(release: ProjectRelease, Services: readonly ReleaseService[]): ProjectRelease {
  const { request: whole, uploads } = release
  const specs: readonly ServiceSpec[] = Services.flatMap(({ Spec, PreStart = [] }) => [Spec, ...PreStart])
  const containers = specs.map(containerOf)
  const networks = specs.flatMap(({ TaskTemplate }) => TaskTemplate?.Networks ?? []).map(({ Target }) => Target)
  const secrets = containers.flatMap(({ Secrets }) => Secrets ?? []).map(({ SecretName }) => SecretName)
  const configs = containers.flatMap(({ Configs }) => Configs ?? []).map(({ ConfigName }) => ConfigName)
  const dropped = new Set(whole.Services.map(nameOf)).difference(new Set(Services.map(nameOf)))
  const request = {
    ...whole,
    Services,
    Unselected: [...(whole.Unselected ?? []), ...dropped],
    Networks: selectNamed(whole.Networks, networks),
    Secrets: selectNamed(whole.Secrets, secrets),
    Configs: selectNamed(whole.Configs, configs),
  }
  const usedIds = listUploadIds(request)
  return { ...release, request, uploads: uploads.filter(({ id }) => usedIds.has(id)) }
}

function selectNamed<T extends Pick<ReleaseFile, 'Name'>>(objects: readonly T[], names: readonly unknown[]): T[] {
  return objects.filter(({ Name }) => names.includes(Name))
}

function listUploadIds(request: ReleaseRequest): ReadonlySet<string> {
  const ids = new Set<string>()
  withContexts(request, (id) => {
    ids.add(id)
    return id
  })
  return ids
}
