/** The entries that Ctrl+K can find. */
import type { Node } from '../../../src/shared/api-types/cluster.ts'
import type { Service, Task } from '../../../src/shared/api-types/swarm.ts'
import type { UserRole } from '../../../src/shared/api-types/users.ts'
import type { SwarmVolume } from '../../../src/shared/api-types/volumes.ts'
import { compareNames, hasEnded, nodeNameOf, serviceNameOf, serviceStackOf, type IconName } from '../ui/index.ts'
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
  /** A word that begins an id finds its object, too. */
  readonly id?: string
}

export interface Searched {
  readonly services: readonly Service[]
  readonly tasks: readonly Task[]
  readonly nodes: readonly Node[]
  readonly volumes: readonly SwarmVolume[]
  /** The names of the objects that have no page of their own. */
  readonly listed: Readonly<Record<keyof typeof LISTED, readonly string[]>>
}

/** The actions of the objects of each page: their title, their parameters, and who may use them. */
const ACTIONS = {
  services: [
    ['Logs of', { tab: 'logs' }, 'viewer'],
    ['Scale', { action: 'scale' }, 'deployer'],
    ['Restart', { action: 'restart' }, 'deployer'],
    ['Change the image of', { action: 'image' }, 'deployer'],
    ['Change the memory and CPU limits of', { action: 'resources' }, 'deployer'],
    ['Roll back', { action: 'rollback' }, 'deployer'],
    ['Open a shell in', { action: 'shell' }, 'deployer'],
  ],
  stacks: [
    ['Deploy', { tab: 'deploy' }, 'deployer'],
    ['Roll back', { tab: 'releases', action: 'rollback' }, 'deployer'],
  ],
  nodes: [
    ['Drain', { action: 'drain' }, 'admin'],
    ['Preview a failure of', { tab: 'failure' }, 'admin'],
  ],
  volumes: [
    ['Move', { action: 'move' }, 'admin'],
    ['Back up', { action: 'backup' }, 'deployer'],
    ['Restore', { action: 'restore' }, 'deployer'],
  ],
} as const

/** The actions that belong to no object. */
const GENERAL = (
  [
    ['Deploy a stack', 'plus', href('stacks', '', { tab: 'deploy' }), 'deployer'],
    ['Add a node', 'plus', href('settings', '', { tab: 'nodes' }), 'admin'],
    ['Add a user', 'plus', href('settings', '', { action: 'add' }), 'admin'],
    ['Set up alerts', 'settings', href('settings', '', { tab: 'alerts' }), 'admin'],
    ['Set up backups', 'settings', href('settings', '', { tab: 'backups' }), 'admin'],
    ['See sessions and login links', 'settings', href('settings'), 'viewer'],
    ['Read the audit log', 'history', href('history', '', { tab: 'audit' }), 'admin'],
    ['Trace a URL', 'routes', href('routes'), 'deployer'],
  ] as const
).map(([title, icon, url, role]): Entry => ({ title, kind: 'Action', icon, url, role }))

/** The tab of the settings that lists each kind of object. */
const LISTED = {
  Network: 'networks',
  Image: 'images',
  Secret: 'secrets',
  Config: 'secrets',
  'Alert target': 'alerts',
  User: '',
} as const

const listDomains = ({ Spec }: Service): readonly string[] =>
  Object.values(Spec.Labels ?? {}).flatMap((rule) =>
    [...rule.matchAll(/Host\(`([^`]+)`/g)].map(([, domain = '']) => domain),
  )

function toEntries(page: keyof typeof ACTIONS, kind: string, title: string, name = title, id = name): Entry[] {
  const actions = ACTIONS[page].map(([verb, params, role]): Entry => ({
    title: `${verb} ${title}`,
    kind: 'Action',
    icon: 'arrow',
    url: href(page, name, params),
    role,
  }))
  return [{ title, kind, icon: page, url: href(page, name), id }, ...actions]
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
    ...services.flatMap((service) => toEntries('services', 'Service', serviceNameOf(service), undefined, service.ID)),
    ...listTasks(searched),
    ...[...stacks].flatMap((stack) => toEntries('stacks', 'Stack', stack)),
    ...nodes.flatMap((node) => toEntries('nodes', 'Node', nodeNameOf(node), node.ID)),
    ...volumes.flatMap(({ ID, Name, Node }) => toEntries('volumes', `Volume on ${Node}`, Name, ID)),
    ...[...new Set(services.flatMap(listDomains))].map((title): Entry => ({
      title,
      kind: 'Domain',
      icon: 'routes',
      url: href('routes', '', { url: title }),
    })),
    ...Object.entries(LISTED).flatMap(([kind, tab]) =>
      listed[kind as keyof typeof LISTED].map((title): Entry => ({
        title,
        kind,
        icon: 'settings',
        url: href('settings', '', { tab }),
      })),
    ),
  ]
}

/** Returns the entries that contain all words of the query. Objects come before their actions, and tasks last. */
export function search(entries: readonly Entry[], query: string): readonly Entry[] {
  const words = query.toLowerCase().split(/\s+/).filter(Boolean)
  const [first] = words
  if (first === undefined) return entries.filter(isGeneral)
  const rank = ({ title, kind }: Entry): number =>
    (kind === 'Action' ? 4 : kind.startsWith('Task') ? 8 : 0) +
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

const matches = ({ title, kind, id = '' }: Entry, word: string): boolean =>
  `${title} ${kind}`.toLowerCase().includes(word) || (word.length >= MIN_ID_LENGTH && id.startsWith(word))

const isGeneral = (entry: Entry): boolean => entry.kind === 'Page' || GENERAL.includes(entry)
