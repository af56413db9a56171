/**
 * Finds the grants that need an admin's own decision. A grant is wide if it allows more than the stack does now, or if
 * it covers something that another stack owns or uses. Delegating a stack adds only the other grants.
 */
import { MountType, type Mount, type Service, type StoredUser } from '../../../proto/gen/objects.ts'
import type { GrantName } from '../api-types/users.ts'
import { ownerOf } from '../base/stack-labels.ts'
import { hostOf, type Router } from '../http-routes/index.ts'
import { isTimeZonePath } from '../volumes/harmless-mounts.ts'
import { amountsToRoot, pathsOverlap } from '../volumes/root-paths.ts'
import { namesHostGateway } from './containment.ts'
import { findPrefix, listKnownStacks } from './names.ts'
import { coversPort, onlyReads, parsePortGrant } from './narrow-grants.ts'
import { declarationsOf, listHostsOfOthers, overlaps } from './routes.ts'
import { mayDeploy, stackOwning, type Grant, type WholeStore } from './users.ts'
import { nameOf, containerIn } from '../service-spec/lookups.ts'

export interface WideGrant extends Grant {
  /** Completes the sentence "The grant lets the stack …". It may name other stacks, so it is only for admins. */
  readonly allows: string
}

interface Context {
  readonly facts: WholeStore
  readonly account: StoredUser
  /** The services of the stack. */
  readonly own: readonly Service[]
  /** All other services. */
  readonly others: readonly Service[]
}

/** Returns the text for `WideGrant.allows`, or undefined if the grant is not wide. */
type Rule = (context: Context, value: string) => string | undefined

const RULES: Readonly<Record<GrantName, Rule | undefined>> = {
  Domains: describeDomain,
  Ports: describePort,
  Volumes: describeVolume,
  HostFolders: describeDirectory,
  Middlewares: describeMiddleware,
  Reach: describeReach,
  Networks: (context, name) => describeObject(context, 'network', name),
  Secrets: (context, name) => describeObject(context, 'secret', name),
  Configs: (context, name) => describeObject(context, 'config', name),
  // A stack keeps its running images without a grant, so delegation does not ask for one.
  Images: (_, name) => `run every tag of ${name} that the managers have, without a registry's permission`,
  // Delegation never adds these.
  Registries: undefined,
  Stacks: undefined,
  ViewedStacks: undefined,
}

/** Returns those of the grants that are wide for the account's stack, without duplicates. */
export function listWideGrants(facts: WholeStore, account: StoredUser, grants: readonly Grant[]): readonly WideGrant[] {
  const { own = [], others = [] } = Object.groupBy(facts.list('service'), (service) =>
    mayDeploy(account, stackOwning(service)) ? 'own' : 'others',
  )
  const distinct = new Map(grants.map((each) => [toGrantKey(each), each]))
  return [...distinct.values()].flatMap(({ grant, value }) => {
    const allows = RULES[grant]?.({ facts, account, own, others }, value)
    return allows === undefined ? [] : { grant, value, allows }
  })
}

/** Returns the form in which the store and the API name one grant, such as `Volumes=media:ro`. */
export const toGrantKey = ({ grant, value }: Grant): string => `${grant}=${value}`

/** Returns a clause that names another stack among the owners of an object, if there is one. */
function describeOwner({ account }: Context, owners: readonly string[]): string | undefined {
  const other = owners.find((owner) => owner !== '' && !mayDeploy(account, owner))
  return other && `which belongs to the stack ${other}`
}

/** Returns a clause that names a service outside the stack that uses an object, if there is one. */
function describeUser({ others }: Context, uses: (service: Service) => boolean): string | undefined {
  const other = others.find(uses)
  return other && `which the service ${nameOf(other)} uses`
}

function describeDomain({ facts, account, own }: Context, domain: string): string | undefined {
  const routers = own.flatMap((service) => declarationsOf(service).routers)
  const terms = routers.flatMap((router) => router.terms).filter((term) => hostOf(term) === domain)
  const isUsed = terms.length > 0 || routers.some(({ certificates }) => certificates.flat().includes(domain))
  // A wildcard in a rule or a certificate stands for one label, and in a grant for any number of them.
  if (domain.startsWith('*.')) return isUsed ? `serve every unused name below ${domain.slice(2)}` : undefined

  const action = `serve every path of ${domain}`
  const isShared = listHostsOfOthers({ user: account, facts }).some((other) => overlaps(domain, other))
  if (isShared) return `${action}, including those that others serve now`
  return isUsed && !terms.some(matchesWholeHost) ? `${action}, and not only those of its present routes` : undefined
}

function matchesWholeHost(term: Router['terms'][number]): boolean {
  return term.every(({ subject, test, value, negated }) => {
    const isEveryPath = subject === 'path' && test === 'prefix' && value === '/'
    return !negated && (subject === 'host' || isEveryPath)
  })
}

function describePort(context: Context, value: string): string | undefined {
  const grant = parsePortGrant(value)
  const listCovered = ({ spec }: Service) => spec?.endpoint?.ports.filter((port) => coversPort(grant, port)) ?? []
  const sharing = describeUser(context, (service) => listCovered(service).length > 0)
  if (sharing !== undefined) return `publish the port ${value}, ${sharing}`
  const addresses = context.own.flatMap(listCovered).map(({ hostAddress = '' }) => hostAddress)
  const [address] = addresses
  if (address === undefined || addresses.includes(grant.address)) return undefined
  return `publish the port ${value} on every address, and not only on ${address}`
}

const listMounts = ({ spec }: Service, type: MountType): readonly Mount[] =>
  containerIn(spec?.task)?.mounts.filter((mount) => mount.type === type) ?? []

function parseMountGrant(value: string) {
  const isReadOnly = value.endsWith(':ro')
  return { source: value.replace(/:ro$/, ''), isReadOnly, verb: isReadOnly ? 'read' : 'read and change' }
}

function describeVolume(context: Context, value: string): string | undefined {
  const { source, isReadOnly, verb } = parseMountGrant(value)
  const action = `${verb} all files of the volume ${source}`
  const listUses = (service: Service) =>
    listMounts(service, MountType.VOLUME).filter((mount) => mount.source === source)
  const sharing =
    describeOwner(context, listVolumeOwners(context.facts, source)) ??
    describeUser(context, (service) => listUses(service).length > 0)
  if (sharing !== undefined) return `${action}, ${sharing}`

  const uses = context.own.flatMap(listUses)
  const wholeUses = uses.filter(({ volume }) => !volume?.subpath)
  if (uses.length === 0) return undefined
  if (wholeUses.length === 0) return `${action}, of which it mounts only a part`
  return !isReadOnly && wholeUses.every(onlyReads) ? `${action}, which it mounts read-only` : undefined
}

/** The name counts too, because the managers do not know a volume that no node has created or reported yet. */
function listVolumeOwners(facts: WholeStore, name: string): readonly string[] {
  const stored = [...facts.list('volume')].filter((volume) => volume.name === name)
  return [...stored.map(({ labels }) => ownerOf(labels)), findPrefix(listKnownStacks(facts), name) ?? '']
}

function describeDirectory(context: Context, value: string): string | undefined {
  const { source: directory, verb } = parseMountGrant(value)
  if (isTimeZonePath(directory)) return undefined
  // A monitoring agent that mounts `/` does not make every directory its own.
  const isShared = ({ source }: Mount): boolean => pathsOverlap(source, directory) && !amountsToRoot(source, false)
  const sharing = describeUser(context, (service) => listMounts(service, MountType.BIND).some(isShared))
  return sharing && `${verb} all files in ${directory}, ${sharing}`
}

function describeMiddleware({ others }: Context, name: string): string | undefined {
  const owner = others.find((service) => declarationsOf(service).middlewares.has(name))
  return (
    owner && `put the middleware ${name} of ${nameOf(owner)} on any of its routes, and read the headers that it adds`
  )
}

function describeReach({ own }: Context, value: string): string | undefined {
  const service = value === 'node-ports' ? own.find(({ spec }) => namesHostGateway(spec?.task)) : undefined
  return (
    service && `reach every port of the nodes from all its services and builds, and not only from ${nameOf(service)}`
  )
}

function describeObject(context: Context, kind: 'network' | 'secret' | 'config', name: string): string | undefined {
  const object = [...context.facts.list(kind)].find((each) => nameOf(each) === name)
  if (object === undefined) return undefined
  const uses = ({ spec }: Service): boolean =>
    kind === 'network'
      ? spec?.task?.networks.some(({ target }) => target === object.id) === true
      : containerIn(spec?.task)?.[`${kind}s`].some(({ objectId }) => objectId === object.id) === true
  const sharing = describeOwner(context, [stackOwning(object)]) ?? describeUser(context, uses)
  const action = kind === 'network' ? `reach everything on the network ${name}` : `read the ${kind} ${name}`
  return sharing && `${action}, ${sharing}`
}
