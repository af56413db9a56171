/**
 * Authorises the requests that a service's routing labels match. `CONFINED_LABEL` separately limits the objects to
 * which those labels may refer.
 */
import type { Service, StoredUser } from '../../../proto/gen/objects.ts'
import { certificateRequests, CONFINED_LABEL, hostOf, importedService, parseRoutes } from '../http-routes/index.ts'
import {
  routeLabels,
  settingsOf,
  sourcesOfServices,
  storedName,
  wantsRoutes,
  type Declarations,
  type Labels,
  type Router,
} from '../http-routes/index.ts'
import { grantsOf, mayDeploy, nameOf, refusal, stackOwning, type Deployer } from './users.ts'

/** The limit per service. Each name needs its own order, and all stacks share the CA's rate limits. */
const MAX_CERTIFICATE_NAMES = 25

const labelsOf = (service: Service) => service.spec?.annotations?.labels ?? {}

/**
 * Returns exactly the labels that the nodes parse. An extra label could exceed the parser's label limit or switch
 * routing off. The check would then miss routes that the nodes serve.
 */
function parsedLabels(service: Service): Labels {
  const { [CONFINED_LABEL]: _, ...labels } = routeLabels(labelsOf(service))
  return labels
}

const declarationsOf = (service: Service) => parseRoutes(nameOf(service), parsedLabels(service), [1])

const listHosts = ({ routers }: Declarations): readonly string[] =>
  routers.flatMap(({ terms }) => terms.flatMap((term) => hostOf(term) ?? []))

const covers = (wildcard: string, host: string): boolean =>
  wildcard.startsWith('*.') && host.endsWith(wildcard.slice(1))

/**
 * Authorises the hosts, certificates and middlewares in a service's routing labels.
 * @throws permission-denied `not-granted`
 */
export function authorizeRoutes(
  deployer: Deployer,
  stack: string,
  before: Service | undefined,
  service: Service,
): void {
  const { user, facts } = deployer
  const labels = parsedLabels(service)
  const confined = labelsOf(service)[CONFINED_LABEL]
  const shared = confined?.split(',').filter((name) => name !== '')
  const foreign = shared?.find((name) => !grantsOf(user, 'Middlewares').includes(name))
  if (foreign !== undefined) throw refusal(user, 'Labels', `use the middleware ${foreign}`, ['Middlewares', foreign])
  if (!wantsRoutes(labels)) return
  if (shared === undefined)
    throw refusal(user, 'Labels', 'restore routes that an admin has written', { advice: `deploy ${stack} again` })
  const imported = importedService(facts.cluster()?.http?.imported ?? {})
  // Parse with and without the imported settings: they can hide routers, and may be removed later.
  const readings = [undefined, settingsOf([imported])].map((each) => parseRoutes(nameOf(service), labels, [1], each))
  let taken: readonly string[] | undefined
  // The service may keep its current hosts, even if another stack has claimed one since. The nodes resolve that
  // conflict, so it must not block the next deployment.
  const kept = new Set(before && CONFINED_LABEL in labelsOf(before) ? listHosts(declarationsOf(before)) : [])
  const isTaken = (host: string): boolean =>
    !kept.has(host) &&
    (taken ??= listHostsOfOthers(deployer, imported)).some(
      (other) => other === host || covers(host, other) || covers(other, host),
    )
  for (const router of readings.flatMap(({ routers, unreadable }) => [...routers, ...unreadable]))
    authorizeRouter(deployer, router, isTaken)
  if (new Set(readings.flatMap(certificateRequests).flat()).size > MAX_CERTIFICATE_NAMES) {
    const action = `ask for certificates for more than ${MAX_CERTIFICATE_NAMES} names in one service`
    throw refusal(user, 'Labels', action, { advice: 'use a wildcard' })
  }
  if (before !== undefined && !(CONFINED_LABEL in labelsOf(before))) authorizeAdoption(deployer, stack, service, shared)
}

/**
 * Checks the middlewares when a deployer takes over an admin's service. The nodes would disable a working route if it
 * uses a middleware that the deployer was not granted.
 */
function authorizeAdoption(
  { user, facts }: Deployer,
  stack: string,
  service: Service,
  shared: readonly string[],
): void {
  const siblings = [...facts.list('service')].filter((each) => stackOwning(each) === stack && each.id !== service.id)
  const own = [service, ...siblings].flatMap((each) => [...declarationsOf(each).middlewares.keys()])
  const used = declarationsOf(service).routers.flatMap(({ middlewares }) => middlewares.map(storedName))
  const missing = used.find((name) => !own.includes(name) && !shared.includes(name))
  if (missing !== undefined) throw refusal(user, 'Labels', `use the middleware ${missing}`, ['Middlewares', missing])
}

function authorizeRouter({ user, facts }: Deployer, router: Router, isTaken: (host: string) => boolean): void {
  const field = `Labels: router ${router.name}`
  if (router.terms.length === 0) throw refusal(user, field, 'use an invalid rule', { advice: router.problem })
  const domains = grantsOf(user, 'Domains')
  for (const host of [...router.terms.map(hostOf), ...router.certificates.flat()]) {
    if (host === undefined)
      throw refusal(user, field, 'take requests for any host', { advice: 'start each part of the rule with Host(…)' })
    const refused = (action: string): Error => refusal(user, field, action, ['Domains', host])
    if (host === facts.cluster()?.api?.dashboardDomain) throw refusal(user, field, `use the dashboard's domain ${host}`)
    if (!host.startsWith('*.') && domains.includes(host)) continue
    if (!domains.some((domain) => covers(domain, host))) throw refused(`use the domain ${host}`)
    if (isTaken(host)) throw refused(`use the domain ${host}, which another stack serves`)
  }
}

function listHostsOfOthers({ user, facts }: Deployer, imported: ReturnType<typeof importedService>): readonly string[] {
  const services = [...facts.list('service')].filter((service) => !mayDeploy(user, stackOwning(service)))
  const declared = [
    ...sourcesOfServices([imported]).map(({ declarations }) => declarations),
    ...services.map(declarationsOf),
  ]
  return [
    ...declared.flatMap(listHosts),
    ...[...facts.list('node')].flatMap(({ description }) => description?.httpDomains ?? []),
  ]
}

/**
 * Returns a lookup of each stack's domain grants. The nodes need them to authorise the stack's routes again whenever
 * another stack changes.
 *
 * - `hosts`: the hosts that are granted by exact name to any deployer of the stack.
 * - `stacks`: the stack itself, and the stacks common to all of its deployers that have a wildcard domain.
 */
export function listDomainGrants(users: Iterable<StoredUser>) {
  const pairs = [...users].flatMap((user) => grantsOf(user, 'Stacks').map((stack) => ({ stack, user })))
  const byStack = Map.groupBy(pairs, ({ stack }) => stack)
  const isWildcard = (domain: string): boolean => domain.startsWith('*.')
  return (stack: string): { readonly hosts: readonly string[]; readonly stacks: readonly string[] } => {
    const deployers = (byStack.get(stack) ?? []).map(({ user }) => user)
    const hosts = deployers.flatMap((user) => grantsOf(user, 'Domains')).filter((domain) => !isWildcard(domain))
    const [first, ...others] = deployers.filter((user) => grantsOf(user, 'Domains').some(isWildcard))
    const stacks = first
      ? grantsOf(first, 'Stacks').filter((each) => others.every((user) => mayDeploy(user, each)))
      : []
    return { hosts: [...new Set(hosts)].sort(), stacks: [...new Set([stack, ...stacks])].sort() }
  }
}
