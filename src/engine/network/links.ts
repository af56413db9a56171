/**
 * Implements `--link`. On the default bridge, a link gives a line in /etc/hosts, variables that describe the other
 * container, and access to its exposed ports. On other networks, it is only a DNS name.
 *
 * Source: Docker's guide to legacy container links.
 */
import { conflict, invalidArgument, notFound } from '../../shared/base/errors.ts'
import type { EndpointState, NetworkPlane } from '../../overlay/contract.ts'
import type { Container } from '../container.ts'
import type { EngineContext } from '../context.ts'
import type { ContainerIndex } from '../container-index.ts'
import { exposedPorts } from './ports.ts'

/** Parses `name`, `name:alias`, or `/name:/owner/alias` as `inspect` shows it. */
export function parseLink(text: string): { readonly name: string; readonly alias: string } {
  const [name = '', alias = name] = text.replace(/^\//, '').split(':')
  return { name, alias: alias.slice(alias.lastIndexOf('/') + 1) }
}

export interface Link {
  readonly target: Container
  readonly alias: string
}

export interface OwnedLink extends Link {
  readonly owner: Container
}

const linkTexts = ({ facts }: Container): readonly string[] =>
  'bridge' in facts.endpoints ? (facts.hostConfig.Links ?? []) : []

/** Returns a container's links on the default bridge. Links to removed containers are left out. */
export function linksOf(container: Container, containerIndex: ContainerIndex): readonly Link[] {
  return linkTexts(container)
    .map(parseLink)
    .flatMap(({ name, alias }) => {
      const target = containerIndex.find(name)
      return target === undefined ? [] : { target, alias }
    })
}

/** @throws invalid-argument `no-such-link` */
export function checkLinks({ containerIndex }: EngineContext, container: Container): void {
  for (const { name } of linkTexts(container).map(parseLink))
    if (containerIndex.find(name) === undefined)
      throw invalidArgument('no-such-link', `could not get container for ${name}: No such container: ${name}`)
}

/**
 * Lets a container that has just joined the default bridge reach the exposed ports of the containers that it links to,
 * despite `--icc=false`.
 */
export async function openLinks(context: EngineContext, container: Container): Promise<void> {
  const links = linksOf(container, context.containerIndex)
  if (links.length > 0) await setPassages(context, container, links)
}

function setPassages({ options }: EngineContext, owner: Container, links: readonly Link[]): Promise<void> {
  return options.plane.setPassages(
    owner.id,
    links.map(({ target }) => ({ containerId: target.id, ports: exposedPorts(target.facts.config) })),
  )
}

/**
 * Returns links as Docker's `inspect` shows them: `/db:/web/cache` for `--link db:cache` of the container web. Programs
 * that recreate containers, such as Watchtower, read this form.
 */
export function inspectedLinks(container: Container, containerIndex: ContainerIndex): readonly string[] | null {
  const links = linksOf(container, containerIndex)
  return links.length === 0
    ? null
    : links.map(({ target, alias }) => `/${target.facts.name}:/${container.facts.name}/${alias}`)
}

/** Returns the names of all links, such as `/web/cache`, by the id of their target. */
export function linkNames(containerIndex: ContainerIndex): ReadonlyMap<string, readonly string[]> {
  const names = new Map<string, readonly string[]>()
  for (const owner of containerIndex.all())
    for (const { target, alias } of linksOf(owner, containerIndex))
      names.set(target.id, [...(names.get(target.id) ?? []), `/${owner.facts.name}/${alias}`])
  return names
}

/** Finds a link by its name, such as `/web/cache`. */
export function findLink(containerIndex: ContainerIndex, name: string): OwnedLink | undefined {
  const [, ownerName, alias] = /^\/?([^/]+)\/([^/]+)$/.exec(name) ?? []
  const owner = ownerName === undefined ? undefined : containerIndex.find(ownerName)
  const link = owner && linksOf(owner, containerIndex).find((each) => each.alias === alias)
  return owner && link && { ...link, owner }
}

/**
 * Implements `docker rm --link`, except for the line in /etc/hosts.
 * @throws not-found `no-such-link`; conflict `not-a-link`
 */
export async function removeLink(context: EngineContext, name: string): Promise<OwnedLink> {
  const { containerIndex } = context
  if (containerIndex.find(name) !== undefined)
    throw conflict('not-a-link', 'Conflict, cannot remove the default link name of the container')
  const link = findLink(containerIndex, name)
  if (link === undefined) throw notFound('no-such-link', `No such container: ${name}`)
  const { owner } = link
  const stays = ({ alias }: { readonly alias: string }): boolean => alias !== link.alias
  await owner.queue.run(async () => {
    // In this order, a crash cannot leave ports open for a link that is gone.
    await setPassages(context, owner, linksOf(owner, containerIndex).filter(stays))
    saveLinks(
      context,
      owner,
      linkTexts(owner).filter((text) => stays(parseLink(text))),
    )
  })
  return link
}

/** Updates the links to a renamed container. */
export function renameLinkTarget(context: EngineContext, before: string, after: string): void {
  for (const owner of context.containerIndex.all()) {
    const links = linkTexts(owner).map(parseLink)
    if (!links.some(({ name }) => name === before)) continue
    saveLinks(
      context,
      owner,
      links.map(({ name, alias }) => `${name === before ? after : name}:${alias}`),
    )
  }
}

function saveLinks({ records }: EngineContext, owner: Container, links: readonly string[]): void {
  if (owner.removing) return
  owner.facts.hostConfig = { ...owner.facts.hostConfig, Links: links }
  records.save(owner.record)
}

/** Returns a running container's endpoint on the default bridge. */
export function bridgeEndpoint(plane: NetworkPlane, container: Container): EndpointState | undefined {
  const bridge = plane.network('bridge')
  return plane.sandbox(container.id)?.endpoints.find(({ networkId }) => networkId === bridge?.id)
}

export interface Linked {
  readonly alias: string
  readonly address: string
  readonly ports: readonly { readonly containerPort: number; readonly protocol: string }[]
  readonly env: readonly string[]
}

/** Left out, because every image has these variables and they do not describe the service. */
const OMITTED_VARIABLES = ['HOME', 'PATH']

/** @param name name of the container that has the link */
export function linkVariables(name: string, { alias, address, ports, env }: Linked): readonly string[] {
  const prefix = alias.toUpperCase().replaceAll('-', '_')
  const sorted = [...ports].sort((a, b) => a.containerPort - b.containerPort || (a.protocol < b.protocol ? -1 : 1))
  const urlOf = ({ containerPort, protocol }: Linked['ports'][number]): string =>
    `${protocol}://${address}:${containerPort}`
  return [
    ...sorted.slice(0, 1).map((first) => `${prefix}_PORT=${urlOf(first)}`),
    ...sorted.flatMap((each) => {
      const one = `${prefix}_PORT_${each.containerPort}_${each.protocol.toUpperCase()}`
      return [
        `${one}=${urlOf(each)}`,
        `${one}_ADDR=${address}`,
        `${one}_PORT=${each.containerPort}`,
        `${one}_PROTO=${each.protocol}`,
      ]
    }),
    `${prefix}_NAME=/${name}/${alias}`,
    ...env
      .filter((entry) => entry.includes('=') && !OMITTED_VARIABLES.includes(entry.split('=', 1)[0] ?? ''))
      .map((entry) => `${prefix}_ENV_${entry}`),
  ]
}

/** Returns the variables for all links of a container. Empty on other networks, where DNS resolves names. */
export function linkEnvironment(
  container: Container,
  plane: NetworkPlane,
  containerIndex: ContainerIndex,
): readonly string[] {
  return linksOf(container, containerIndex).flatMap(({ target: other, alias }) => {
    const address = bridgeEndpoint(plane, other)?.address
    return address === undefined
      ? []
      : linkVariables(container.facts.name, {
          alias,
          address,
          ports: exposedPorts(other.facts.config),
          env: other.facts.config.Env,
        })
  })
}
