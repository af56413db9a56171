/** Asks the engine for names of existing objects. */
import type { EngineClient } from '../client.ts'
import type { Cli } from '../command.ts'
import type { NameKind } from './plan.ts'

/** Timeout for the engine's response. The user is waiting at the prompt, so a slower engine offers no names. */
const TIMEOUT_MS = 3_000

type Lister = (client: EngineClient, signal: AbortSignal) => Promise<readonly string[]>

interface Named {
  readonly Name?: string
  readonly Spec?: { readonly Name?: string; readonly Labels?: Readonly<Record<string, string>> }
  readonly Description?: { readonly Hostname?: string }
}

const containers =
  (...states: readonly string[]): Lister =>
  async (client, signal) => {
    const found = await client.call('GET /containers/json', {
      signal,
      query: { all: true, filters: states.length === 0 ? undefined : { status: states } },
    })
    return found.flatMap(({ Names }) => Names.slice(0, 1).map((name) => name.replace(/^\//, '')))
  }

const named =
  (
    kind: 'services' | 'nodes' | 'networks' | 'plugins' | 'secrets' | 'configs',
    nameOf: (each: Named) => string | undefined = ({ Name, Spec }) => Name ?? Spec?.Name,
  ): Lister =>
  async (client, signal) =>
    (await client.call(`GET /${kind}`, { signal })).flatMap((each) => nameOf(each) ?? [])

const images: Lister = async (client, signal) => {
  const found = await client.call('GET /images/json', {
    signal,
  })
  return found.flatMap(({ RepoTags }) => RepoTags ?? []).filter((tag) => !tag.includes('<none>'))
}

const volumes: Lister = async (client, signal) =>
  ((await client.call('GET /volumes', { signal })).Volumes ?? []).map(({ Name }) => Name)
const services = named('services')
const nodes = named('nodes', ({ Description }) => Description?.Hostname)
const networks = named('networks')

const LISTERS: Readonly<Record<Exclude<NameKind, 'context' | 'compose-service'>, readonly Lister[]>> = {
  container: [containers()],
  running: [containers('running')],
  stopped: [containers('created', 'exited')],
  paused: [containers('paused')],
  image: [images],
  network: [networks],
  volume: [volumes],
  plugin: [named('plugins')],
  service: [services],
  node: [nodes],
  secret: [named('secrets')],
  config: [named('configs')],
  stack: [named('services', ({ Spec }) => Spec?.Labels?.['com.docker.stack.namespace'])],
  any: [containers(), images, networks, volumes, services, nodes],
  copied: [async (client, signal) => (await containers()(client, signal)).map((name) => `${name}:`)],
}

/**
 * Returns the names of a kind of object. Returns none when there is no engine or no swarm, because completion must not
 * print errors.
 */
export async function listNames(kind: NameKind, cli: Cli): Promise<readonly string[]> {
  if (kind === 'context') {
    const { listContexts } = await import('../context/store.ts')
    return ['default', ...listContexts(cli.configDir).map(({ Name }) => Name)]
  }
  if (kind === 'compose-service') return listComposeServices(cli).catch(() => [])
  const signal = AbortSignal.timeout(TIMEOUT_MS)
  const found = await Promise.all(LISTERS[kind].map(async (list) => list(cli.client(), signal).catch(() => [])))
  return [...new Set(found.flat())].sort()
}

/** Lists the services of the project in the current directory. */
async function listComposeServices(cli: Cli): Promise<readonly string[]> {
  const { readSource } = await import('../stack/source.ts')
  const { listServiceKeys } = await import('../compose/files.ts')
  return listServiceKeys(await readSource(cli)).toSorted()
}
