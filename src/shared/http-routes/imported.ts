/**
 * The configuration that `essaim http import` has taken from Traefik's files and flags.
 *
 * It is stored as labels, such as `traefik.http.middlewares.auth.basicauth.users`, and reaches the nodes as one more
 * service. So it passes through the same checks as all labels. The keys of one middleware, router or entry point form
 * an item, which is replaced and removed as a whole.
 */
import type { HttpService } from '../../../proto/gen/dispatcher.ts'
import { badLabel, LabelTree, type Labels } from './label-tree.ts'
import { readImported } from './labels.ts'
import { linkRoutes } from './link.ts'
import { readSettings, type TraefikSettings } from './settings.ts'
import { IMPORTED_ID, sourcesOfServices } from './sources.ts'

/** The import is part of the cluster object, and every node reads all of it. */
const KEY_LIMIT = 4_000
const SIZE_LIMIT_BYTES = 256 * 1024

/** The start of the keys of each kind of item. The group is the item's name. */
const KINDS: readonly (readonly [kind: string, start: RegExp])[] = [
  ['middleware', /^traefik\.http\.middlewares\.([^.]+)/],
  ['router', /^traefik\.http\.routers\.([^.]+)/],
  ['service', /^traefik\.http\.services\.([^.]+)/],
  ['transport', /^traefik\.http\.serverstransports\.([^.]+)/],
  ['entrypoint', /^traefik\.entrypoints\.([^.]+)/],
  ['tls-options', /^traefik\.tls\.options\.([^.]+)/],
  ['setting', /^traefik\.(serverstransport)\./],
  ['setting', /^traefik\.core\.(defaultrulesyntax)$/],
  ['setting', /^traefik\.providers\.(?:docker|swarm)\.(exposedbydefault|constraints)$/],
]

/** Advice for the sections that are not imported. The first match counts. */
const ADVICE: readonly (readonly [section: RegExp, advice: string])[] = [
  [/^certificatesresolvers/, 'run "essaim http enable --email ADDRESS" to get certificates'],
  [/^tls\.\w+/, 'store your own certificates as secrets'],
  [/^(tcp|udp)/, 'publish the ports of these services instead'],
  [/^providers\.\w+\.defaultrule/, 'give each router a rule'],
  [/^(providers\.file|configfile)/, 'make sure that you import the files that it names'],
  [/^accesslog/, 'the label essaim.http.access-log=true turns the log on'],
  [/^api/, '"essaim http ls" shows the routes'],
  [/^experimental/, 'only Traefik can run plugins'],
  [/^providers\.(?!docker|swarm|providersthrottle)\w+/, 'Essaim reads only labels and imported files'],
]
/** These concern only the Traefik process. */
const UNNECESSARY = /^(global|log|ping|providers)(\.|$)/

export interface ItemReport {
  /** `<kind>/<name>`, such as `middleware/auth`. */
  readonly name: string
  /** Why the routes that depend on the item refuse their requests, or ''. */
  readonly problem: string
  /** Warnings about settings that have no effect. */
  readonly warnings: readonly string[]
}

/** Returns the name of the item to which a key belongs. */
export function itemOf(key: string): string | undefined {
  for (const [kind, start] of KINDS) {
    const name = start.exec(key)?.[1]
    if (name !== undefined) return `${kind}/${name.replaceAll('%2e', '.')}`
  }
  return undefined
}

export const importedService = (labels: Labels): HttpService => ({
  id: IMPORTED_ID,
  name: IMPORTED_ID,
  labels,
  ports: [],
  userFiles: {},
  autoscaled: false,
  scalesToZero: false,
})

/**
 * Adds a configuration to the stored one. Its items replace those with the same names.
 *
 * @param added keys without `traefik.`, such as `entryPoints.web.address`
 * @returns the labels to store, the names of the added items, and a sentence for each section that was left out
 * @throws invalid-argument `http-label` if the result is too large, or would leave a router out that guards requests
 */
export function addImport(stored: Labels, added: Labels): { labels: Labels; names: string[]; skipped: string[] } {
  const entries = Object.entries(added).map(([key, value]) => [`traefik.${key.toLowerCase()}`, value] as const)
  const taken = entries.filter(([key]) => itemOf(key) !== undefined)
  const names = new Set(taken.flatMap(([key]) => itemOf(key) ?? []))
  const all = [...Object.entries(stored).filter(([key]) => !names.has(itemOf(key) ?? '')), ...taken]
  if (all.length > KEY_LIMIT || all.flat().join('').length > SIZE_LIMIT_BYTES)
    throw badLabel(`the imported configuration may have ${KEY_LIMIT} values and ${SIZE_LIMIT_BYTES / 1024} KB in total`)
  const labels = Object.fromEntries(all)
  checkRouters(labels)
  const others = entries.flatMap(([key]) => (itemOf(key) === undefined ? explain(key.replace('traefik.', '')) : []))
  return { labels, names: [...names], skipped: [...new Set(others)] }
}

function explain(key: string): readonly string[] {
  const [section, advice] = ADVICE.find(([each]) => each.test(key)) ?? []
  if (section !== undefined) return [`${section.exec(key)?.[0] ?? key} is not imported: ${advice ?? ''}`]
  return UNNECESSARY.test(key) ? [] : [`${key.split('.', 2).join('.')} is not imported: it is not supported`]
}

/** A router without a usable rule cannot refuse its requests. They would go to another router, past its middlewares. */
function checkRouters(labels: Labels): void {
  const tree = LabelTree.of(labels, 'option')
  const { routers, warnings } = readImported(tree, readSettings(tree.below('traefik')))
  const section = tree.below('traefik.http.routers')
  const lost = section.names().find((name) => !routers.some((router) => router.name === name))
  if (lost === undefined) return
  // eslint-disable-next-line essaim/no-text-decisions -- finds the key of a label, whatever the words around it
  const why = warnings.find((warning) => warning.includes(`.routers.${lost}.`)) ?? warnings.join('; ')
  throw badLabel(`nothing was imported, because the requests of the router ${lost} would go to other routers: ${why}`)
}

/** Lists the items of an import. `services` are all sources of routes, including the import itself. */
export function importedItems(services: readonly HttpService[]): readonly ItemReport[] {
  const labels = services.find(({ id }) => id === IMPORTED_ID)?.labels ?? {}
  const tree = LabelTree.of(labels, 'option')
  const settings = readSettings(tree.below('traefik'))
  const { balancers, middlewares, warnings } = readImported(tree, settings)
  const routes = linkRoutes(sourcesOfServices(services)).filter(({ source }) => source.kind === 'file')
  const parts: Readonly<Record<string, (name: string) => object | undefined>> = {
    middleware: (name) => middlewares.get(name),
    router: (name) => routes.find(({ router, problem }) => router.name.split('.')[0] === name && problem !== ''),
    service: (name) => balancers.get(name),
    transport: (name) => settings.transports.get(name),
    entrypoint: (name) => entryPointOf(settings, name),
    setting: (name) => (name === 'constraints' ? problemAt(settings, '.constraints ') : undefined),
    'tls-options': (name) => settings.tlsOptions.get(name),
  }
  // eslint-disable-next-line essaim/no-text-decisions -- finds the key of a label, whatever the words around it
  const warningsByItem = Map.groupBy(warnings, (warning) => itemOf(/traefik\.\S+/.exec(warning)?.[0] ?? ''))
  return [...new Set(Object.keys(labels).flatMap((key) => itemOf(key) ?? []))].sort().map((name) => {
    const [kind = '', own = ''] = name.split(/\/(.*)/s)
    const part = parts[kind]?.(own.replaceAll('.', '%2e'))
    const problem = part !== undefined && 'problem' in part ? String(part.problem) : ''
    const isPrivate = kind === 'entrypoint' && !settings.schemes.has(own)
    const notes = isPrivate ? [PRIVATE] : (warningsByItem.get(name) ?? []).filter((warning) => warning !== problem)
    return { name, problem, warnings: notes }
  })
}

const PRIVATE = 'it is not the public entry point for HTTP or HTTPS, so its routers get no requests'

function entryPointOf(settings: TraefikSettings, name: string): object | undefined {
  const scheme = settings.schemes.get(name)
  return scheme === undefined ? problemAt(settings, `.entrypoints.${name}.`) : settings.entryPoints[scheme]
}

/** Returns the entry point that an option has closed. */
function problemAt({ entryPoints }: TraefikSettings, option: string): object | undefined {
  // eslint-disable-next-line essaim/no-text-decisions -- finds the key of a label, whatever the words around it
  return Object.values(entryPoints).find((each) => 'problem' in each && each.problem.includes(option))
}
