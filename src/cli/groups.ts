/** Maps each command to its module, so that `essaim ps` only loads the modules that it needs. */
import type { CommandSpec, GroupSpec } from './command.ts'
import { DAILY_COMMANDS } from './flags/daily-commands.ts'
import type { Section } from './flags/usage.ts'

export type Specs = readonly (CommandSpec | GroupSpec)[]
/**
 * Loads commands. The first word is the name of a command or group. Without words, it loads all commands of the module.
 */
type Loader = (words: readonly string[]) => Promise<Specs>

const swarm: Loader = async () => (await import('./commands/swarm.ts')).default
const node: Loader = async () => (await import('./commands/node.ts')).default
const http: Loader = async () => (await import('./commands/http.ts')).default
const backup: Loader = async () => (await import('./commands/backup.ts')).default
const dashboard: Loader = async () => (await import('./commands/dashboard.ts')).default
const alert: Loader = async () => (await import('./commands/alert.ts')).default
const status: Loader = async () => (await import('./commands/status.ts')).default
const user: Loader = async () => (await import('./commands/user.ts')).default
const history: Loader = async () => (await import('./commands/history.ts')).default
const image: Loader = async () => (await import('./commands/image.ts')).default
const network: Loader = async () => (await import('./commands/network.ts')).default
const secret: Loader = async () => (await import('./commands/secret.ts')).default
const plugin: Loader = async () => (await import('./commands/plugin.ts')).default
const volume: Loader = async () => (await import('./commands/volume.ts')).default
const stack: Loader = async () => (await import('./commands/stack.ts')).default
const compose: Loader = async (words) => (await import('./commands/compose.ts')).default(words)
const service: Loader = async () => (await import('./commands/service.ts')).default
const container: Loader = async (words) => (await import('./commands/container.ts')).default(words)
const inspect: Loader = async () => (await import('./commands/inspect.ts')).default
const system: Loader = async () => (await import('./commands/system.ts')).default
const builder: Loader = async () => (await import('./commands/builder.ts')).default
const login: Loader = async () => (await import('./commands/login.ts')).default
const migrate: Loader = async () => (await import('./commands/migrate.ts')).default
const portForward: Loader = async () => (await import('./commands/port-forward.ts')).default
const context: Loader = async () => (await import('./commands/context.ts')).default
const completion: Loader = async () => (await import('./commands/completion.ts')).default

const each = (names: readonly string[], loader: Loader): readonly (readonly [string, Loader])[] =>
  names.map((name) => [name, loader] as const)

const MANAGEMENT = ['builder', 'container', 'context', 'image', 'network', 'plugin', 'system', 'volume'] as const
const SWARM = [
  'alert',
  'api',
  'audit',
  'backup',
  'compose',
  'config',
  'dashboard',
  'history',
  'http',
  'key',
  'migrate',
  'node',
  'port-forward',
  'secret',
  'service',
  'stack',
  'status',
  'swarm',
  'user',
  'whoami',
] as const
const CONTAINER = [
  'attach',
  'commit',
  'cp',
  'create',
  'diff',
  'exec',
  'export',
  'kill',
  'logs',
  'pause',
  'port',
  'ps',
  'rename',
  'restart',
  'rm',
  'run',
  'start',
  'stats',
  'stop',
  'top',
  'unpause',
  'update',
  'wait',
] as const

/** Maps the first word of a command line to its module. */
export const GROUPS: ReadonlyMap<string, Loader> = new Map<string, Loader>([
  ['swarm', swarm],
  ['node', node],
  ['http', http],
  ['history', history],
  ['migrate', migrate],
  ['port-forward', portForward],
  ['backup', backup],
  ['dashboard', dashboard],
  ['service', service],
  ['stack', stack],
  ['compose', compose],
  ['secret', secret],
  ['config', secret],
  ['network', network],
  ['volume', volume],
  ['plugin', plugin],
  ['context', context],
  ['inspect', inspect],
  ['completion', completion],
  ['build', builder],
  ['builder', builder],
  ...each(['container', ...CONTAINER], container),
  ...each(['image', 'images', 'import', 'load', 'pull', 'push', 'rmi', 'save', 'tag'], image),
  ...each(['system', 'events', 'info', 'version'], system),
  ...each(['api', 'audit', 'key', 'user', 'whoami'], user),
  ['alert', alert],
  ['status', status],
  ...each(['login', 'logout', 'search'], login),
])

/** Docker's commands that Essaim does not support, each with the message that is shown. */
export const UNSUPPORTED: ReadonlyMap<string, string> = new Map([
  ['checkpoint', 'containers cannot be checkpointed and restored'],
  ['manifest', 'create manifest lists with skopeo or buildah; pulling multi-platform images works'],
  ['trust', 'there is no content trust; services are pinned to the digest of their image'],
])

/** Loads the commands of the module that the words name. Without words, loads all commands. */
export async function loadGroups(words: readonly string[]): Promise<Specs> {
  const [name] = words
  const loaders =
    name === undefined ? new Set(GROUPS.values()) : new Set([GROUPS.get(name)].filter((loader) => loader !== undefined))
  return (await Promise.all([...loaders].map((load) => load(words)))).flat()
}

/** Returns all commands in the order and sections of the program's help. */
export async function sectionsOf(): Promise<readonly Section[]> {
  const specs = (await loadGroups([])).filter((spec) => !('hidden' in spec) || !spec.hidden)
  const byName = new Map(specs.map((spec) => [spec.name, spec]))
  const pick = (names: readonly string[]): Section['commands'] => names.flatMap((name) => byName.get(name) ?? [])
  const titled = new Set<string>([...MANAGEMENT, ...SWARM])
  return [
    { title: 'Daily Commands', commands: DAILY_COMMANDS },
    { title: 'Swarm Commands', commands: pick(SWARM) },
    { title: 'Management Commands', commands: pick(MANAGEMENT) },
    { title: 'Commands', commands: pick([...byName.keys()].filter((name) => !titled.has(name)).sort()) },
  ]
}
