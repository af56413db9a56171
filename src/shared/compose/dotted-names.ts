/** Renames services such as `orders.api`, which Compose allows and a cluster does not. */
import { invalidArgument } from '../base/errors.ts'
import { listed, namesOf } from './merge.ts'
import { withoutDots } from './names.ts'
import { isRecord } from './shapes.ts'
import { filled, given, parseList, tree, type Tree } from './values.ts'

/**
 * Returns the project with dashes for the dots in the names of its services. The written name stays as a DNS alias.
 *
 * @throws invalid-argument `compose-file` if two services or two networks would get one name
 */
export function withoutDottedNames(project: Tree): Tree {
  checkUnique('services', project)
  checkUnique('networks', project)
  const services = Object.entries(tree(project['services']))
  if (services.every(([name]) => name === withoutDots(name))) return project
  const renamed = services.map(([name, service]) => [withoutDots(name), rename(name, tree(service))] as const)
  return { ...project, services: Object.fromEntries(renamed) }
}

function checkUnique(kind: string, project: Tree): void {
  for (const [name, keys] of Map.groupBy(Object.keys(tree(project[kind])), withoutDots)) {
    if (keys.length > 1)
      throw invalidArgument('compose-file', `the ${kind} ${keys.join(' and ')} would both be named ${name}; rename one`)
  }
}

function rename(name: string, service: Tree): Tree {
  const { depends_on: dependsOn, links, network_mode: mode } = service
  const needsAlias = name !== withoutDots(name) && !mode
  const toAliased = (settings: Tree): Tree => ({ ...settings, aliases: [...listed(settings['aliases']), name] })
  const joined = filled(namesOf('networks', service['networks'])) ?? { default: null }
  const networks = Object.entries(joined).map(([key, each]) => [key, toAliased(tree(each))] as const)
  const changed = given({
    depends_on: isRecord(dependsOn)
      ? Object.fromEntries(Object.entries(dependsOn).map(([other, settings]) => [withoutDots(other), settings]))
      : parseList(dependsOn)?.map(withoutDots),
    links: parseList(links)?.map((link) => link.replace(/^[^:]*/, withoutDots)),
    networks: needsAlias ? Object.fromEntries(networks) : undefined,
  })
  return { ...service, ...changed }
}
