/** The entries that Ctrl+K can find. */
import type { Node } from '../../../src/shared/api-types/cluster.ts'
import type { Service, Task } from '../../../src/shared/api-types/swarm.ts'
import type { UserRole } from '../../../src/shared/api-types/users.ts'
import type { SwarmVolume } from '../../../src/shared/api-types/volumes.ts'
import { ownerOf } from '../../../src/shared/base/stack-labels.ts'
import { compareNames, hasEnded, nodeNameOf, serviceNameOf, serviceStackOf, type IconName } from '../ui/index.ts'
import {
  GENERAL_ACTIONS,
  LISTED_KINDS,
  NODE_ACTIONS,
  SERVICE_ACTIONS,
  STACK_ACTIONS,
  VOLUME_ACTIONS,
} from './actions.ts'
import type { Action } from './actions.ts'
import { PAGES } from './pages.ts'
import { href } from './router.ts'

const MAX_RESULTS = 30
/** A shorter word would match ids by chance. */
const MIN_ID_LENGTH = 6

export interface Entry {
  readonly title: string
  /** The type of the entry, such as `Service`. It is searched too. */
  readonly kind: string
  readonly icon: IconName
  readonly url: string
  readonly role?: UserRole
  /** The stack in which the user needs the role. */
  readonly stack?: string | undefined
  /** The name of its object. */
  readonly name?: string
  /** Further words that find it. */
  readonly keywords?: string
  /** A word that begins an id finds its object, too. */
  readonly id?: string
}

export interface Searched {
  readonly services: readonly Service[]
  readonly tasks: readonly Task[]
  readonly nodes: readonly Node[]
  readonly volumes: readonly SwarmVolume[]
  /** The names of the objects that have no page of their own. */
  readonly listed: Readonly<Record<keyof typeof LISTED_KINDS, readonly string[]>>
}

const GENERAL = Object.entries(GENERAL_ACTIONS).flatMap(([page, actions]) =>
  actions.map(({ params, ...action }): Entry => ({
    ...action,
    kind: 'Action',
    icon: page as IconName,
    url: href(page, '', params),
  })),
)

const listDomains = ({ Spec }: Service): readonly string[] =>
  Object.values(Spec.Labels ?? {}).flatMap((rule) =>
    [...rule.matchAll(/Host\(`([^`]+)`/g)].map(([, domain = '']) => domain),
  )

/** Returns the entry of an object, followed by those of its actions. */
function withActions<Subject>(
  entry: Entry,
  subject: Subject,
  actions: readonly Action<Subject>[],
  toUrl: (params: Action<Subject>['params']) => string,
): readonly Entry[] {
  const { title: name, stack } = entry
  const offered = actions
    .filter(({ appliesTo }) => appliesTo?.(subject) ?? true)
    .map(({ title, params, role, keywords = '' }): Entry => {
      const url = toUrl(params)
      return {
        title: `${title} ${name}`,
        kind: 'Action',
        icon: 'arrow',
        url,
        role,
        keywords: `${keywords} ${entry.kind}`,
        name,
        stack,
      }
    })
  return [{ ...entry, name }, ...offered]
}

function listService(service: Service): readonly Entry[] {
  const title = serviceNameOf(service)
  const stack = ownerOf(service.Spec.Labels ?? undefined)
  const entry: Entry = { title, kind: 'Service', icon: 'services', url: href('services', title), id: service.ID, stack }
  return withActions(entry, service, SERVICE_ACTIONS, (params) => href('services', title, params))
}

function listStack(stack: string): readonly Entry[] {
  const entry: Entry = { title: stack, kind: 'Stack', icon: 'stacks', url: href('stacks', stack), stack }
  const logs: Entry = {
    title: `Logs of ${stack}`,
    kind: 'Action',
    icon: 'arrow',
    url: href('logs', '', { stack }),
    name: stack,
  }
  return [...withActions(entry, stack, STACK_ACTIONS, (params) => href('stacks', stack, params)), logs]
}

function listNode(node: Node): readonly Entry[] {
  const { ID: id } = node
  const entry: Entry = { title: nodeNameOf(node), kind: 'Node', icon: 'nodes', url: href('nodes', id), id }
  return withActions(entry, node, NODE_ACTIONS, (params) => href('nodes', id, params))
}

function listVolume(volume: SwarmVolume): readonly Entry[] {
  const { ID: id, Name: title, Node: node, Labels } = volume
  const entry: Entry = {
    title,
    kind: `Volume on ${node}`,
    icon: 'volumes',
    url: href('volumes', id),
    id,
    stack: ownerOf(Labels),
  }
  return withActions(entry, volume, VOLUME_ACTIONS, (params) => href('volumes', id, params))
}

function listSettings(kind: keyof typeof LISTED_KINDS, title: string): readonly Entry[] {
  const { tab, actions } = LISTED_KINDS[kind]
  const entry: Entry = { title, kind, icon: 'settings', url: href('settings', '', { tab }) }
  return withActions(entry, title, actions, (params) => href('settings', '', { tab, ...params, target: title }))
}

/** A task has no page, so its entry links to its service's page. */
function listTasks({ services, tasks, nodes }: Searched): readonly Entry[] {
  const hostnames = new Map(nodes.map((node) => [node.ID, nodeNameOf(node)]))
  const byService = Map.groupBy(tasks, ({ ServiceID }) => ServiceID)
  return services.flatMap((service) => {
    const name = serviceNameOf(service)
    const url = href('services', name)
    return (byService.get(service.ID) ?? [])
      .filter((task) => !hasEnded(task))
      .map(({ ID: id, Slot, NodeID = '' }): Entry => {
        const node = hostnames.get(NodeID) ?? 'no node'
        return { title: `${name}.${Slot || node}`, kind: `Task on ${node}`, icon: 'overview', url, id }
      })
  })
}

export function listEntries(searched: Searched): readonly Entry[] {
  const { services, nodes, volumes, listed } = searched
  const stacks = new Set(services.map(serviceStackOf).filter(Boolean))
  return [
    ...PAGES.map(({ page, title, icon }) => ({ title, kind: 'Page', icon, url: href(page) })),
    ...GENERAL,
    ...services.flatMap(listService),
    ...listTasks(searched),
    ...[...stacks].flatMap(listStack),
    ...nodes.flatMap(listNode),
    ...volumes.flatMap(listVolume),
    ...[...new Set(services.flatMap(listDomains))].map((title): Entry => ({
      title,
      kind: 'Domain',
      icon: 'routes',
      url: href('routes', '', { url: title }),
    })),
    ...Object.entries(listed).flatMap(([kind, names]) =>
      names.flatMap((name) => listSettings(kind as keyof typeof LISTED_KINDS, name)),
    ),
  ]
}

/**
 * Returns the entries that contain all words of the query. Objects come before actions, and tasks last. Among each of
 * these, an object whose whole name was typed comes first: "stop shop" means the stack, and not `shop_web`.
 */
export function search(entries: readonly Entry[], query: string): readonly Entry[] {
  const words = query.toLowerCase().split(/\s+/).filter(Boolean)
  const [first] = words
  if (first === undefined) return entries.filter(isGeneral)
  const rank = ({ title, kind, name = '' }: Entry): number =>
    (kind === 'Action' ? 8 : kind.startsWith('Task') ? 16 : 0) +
    (words.includes(name.toLowerCase()) ? 0 : 4) +
    (title.toLowerCase().includes(first) ? 0 : 2) +
    (title.toLowerCase().startsWith(first) ? 0 : 1)
  const inLogs: Entry = {
    title: `Search the logs for “${query.trim()}”`,
    kind: 'Action',
    icon: 'logs',
    url: href('logs', '', { grep: query.trim() }),
  }
  return entries
    .filter((entry) => words.every((word) => matches(entry, word)))
    .sort(
      (a, b) =>
        rank(a) - rank(b) ||
        compareNames(a.url.split('?')[0] ?? '', b.url.split('?')[0] ?? '') ||
        (a.url === b.url ? compareNames(a.title, b.title) : 0),
    )
    .slice(0, MAX_RESULTS)
    .concat(inLogs)
}

const matches = ({ title, kind, keywords = '', id = '' }: Entry, word: string): boolean =>
  `${title} ${kind} ${keywords}`.toLowerCase().includes(word) || (word.length >= MIN_ID_LENGTH && id.startsWith(word))

const isGeneral = (entry: Entry): boolean => entry.kind === 'Page' || GENERAL.includes(entry)
