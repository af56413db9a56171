/** What Ctrl+K can find. */
import type { Node } from '../../../src/api-types/cluster.ts'
import type { Service } from '../../../src/api-types/swarm.ts'
import type { UserRole } from '../../../src/api-types/users.ts'
import type { SwarmVolume } from '../../../src/api-types/volumes.ts'
import { compareNames, nodeNameOf, serviceNameOf, serviceStackOf, type IconName } from '../ui/index.ts'
import { PAGES } from './pages.ts'
import { href } from './router.ts'

const MAX_RESULTS = 30

export interface Entry {
  readonly title: string
  /** What it is, such as `Service`. It is searched too. */
  readonly kind: string
  readonly icon: IconName
  readonly url: string
  readonly role?: UserRole
}

export interface Searched {
  readonly services: readonly Service[]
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
    ['Roll back', { action: 'rollback' }, 'deployer'],
    ['Open a shell in', { action: 'shell' }, 'deployer'],
  ],
  stacks: [['Deploy', { tab: 'deploy' }, 'deployer']],
  nodes: [['Drain', { action: 'drain' }, 'admin']],
  volumes: [
    ['Move', { action: 'move' }, 'admin'],
    ['Back up', { action: 'backup' }, 'admin'],
    ['Restore', { action: 'restore' }, 'admin'],
  ],
} as const

const GENERAL: readonly Entry[] = [
  {
    title: 'Deploy a stack',
    kind: 'Action',
    icon: 'plus',
    url: href('stacks', '', { tab: 'deploy' }),
    role: 'deployer',
  },
  { title: 'Add a node', kind: 'Action', icon: 'plus', url: href('settings', '', { tab: 'nodes' }), role: 'admin' },
  {
    title: 'Set up alerts',
    kind: 'Action',
    icon: 'settings',
    url: href('settings', '', { tab: 'alerts' }),
    role: 'admin',
  },
  {
    title: 'Set up backups',
    kind: 'Action',
    icon: 'settings',
    url: href('settings', '', { tab: 'backups' }),
    role: 'admin',
  },
]

/** The tab of the settings that lists each kind of object. */
const LISTED = { Network: 'networks', Secret: 'secrets', Config: 'secrets', User: '' } as const

const listDomains = ({ Spec }: Service): readonly string[] =>
  Object.values(Spec.Labels ?? {}).flatMap((rule) =>
    [...rule.matchAll(/Host\(`([^`]+)`/g)].map(([, domain = '']) => domain),
  )

function toEntries(page: keyof typeof ACTIONS, kind: string, title: string, name = title): Entry[] {
  const actions = ACTIONS[page].map(([verb, params, role]): Entry => ({
    title: `${verb} ${title}`,
    kind: 'Action',
    icon: 'arrow',
    url: href(page, name, params),
    role,
  }))
  return [{ title, kind, icon: page, url: href(page, name) }, ...actions]
}

export function listEntries({ services, nodes, volumes, listed }: Searched): readonly Entry[] {
  const stacks = new Set(services.map(serviceStackOf).filter(Boolean))
  return [
    ...PAGES.map(({ page, title, icon }) => ({ title, kind: 'Page', icon, url: href(page) })),
    ...GENERAL,
    ...services.flatMap((service) => toEntries('services', 'Service', serviceNameOf(service))),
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

/** Returns the entries that contain all words of the query. Objects come before their actions. */
export function search(entries: readonly Entry[], query: string): readonly Entry[] {
  const words = query.toLowerCase().split(/\s+/).filter(Boolean)
  const [first] = words
  if (first === undefined) return entries.filter(isGeneral)
  const rank = ({ title, kind }: Entry): number =>
    (kind === 'Action' ? 4 : 0) +
    (title.toLowerCase().includes(first) ? 0 : 2) +
    (title.toLowerCase().startsWith(first) ? 0 : 1)
  const inLogs: Entry = {
    title: `Search the logs for “${query.trim()}”`,
    kind: 'Action',
    icon: 'logs',
    url: href('logs', '', { grep: query.trim() }),
  }
  return entries
    .filter(({ title, kind }) => words.every((word) => `${title} ${kind}`.toLowerCase().includes(word)))
    .sort((a, b) => rank(a) - rank(b) || compareNames(a.url.split('?')[0] ?? '', b.url.split('?')[0] ?? ''))
    .slice(0, MAX_RESULTS)
    .concat(inLogs)
}

const isGeneral = (entry: Entry): boolean => entry.kind === 'Page' || GENERAL.includes(entry)
