/** Finds what depends on a machine besides its tasks and volumes. Loaded on demand. */
import type { Node } from '../../../proto/gen/objects.ts'
import { decodePoint } from '../../data/history/entries.ts'
import { combineSeries, planRange } from '../../monitoring/history/metrics/series.ts'
import { listCredentials } from '../../shared/access/index.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import type { NodeDependent } from '../../shared/api-types/forecast.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { toPlainText } from '../../shared/base/safe-text.ts'
import type { Peers } from '../../shared/peer/index.ts'
import type { ControlClient } from '../../api/control-client.ts'
import type { RouteCall } from '../../api/own-route.ts'

export interface DependentsDeps {
  readonly clock: Clock
  readonly control: ControlClient
  readonly peers: Pick<Peers, 'call'>
}

interface Search extends DependentsDeps {
  readonly node: Node
  readonly signal: AbortSignal
}

const TIMEOUT_MS = 10_000
/** Long enough for a quiet site. After a change of DNS, the visitors are listed for this long. */
const VISITORS_WINDOW_MS = 3_600_000
const MAX_NAMES = 10

const FINDERS: readonly (readonly [NodeDependent['Kind'], (search: Search) => Promise<string | undefined>])[] = [
  ['visitors', describeVisitors],
  ['clients', describeClients],
  ['backups', describeBackups],
  ['restore-points', describePoints],
]

/** The list includes dependents that cannot be checked. @throws not-found `node-not-found` */
export async function listDependents(
  ctx: RouteCall<'GET /nodes/{id}/dependents'>,
  deps: DependentsDeps,
): Promise<readonly NodeDependent[]> {
  const node = await deps.control.getNode({ reference: ctx.params.id }, ctx.signal)
  const search = { ...deps, node, signal: AbortSignal.any([ctx.signal, AbortSignal.timeout(TIMEOUT_MS)]) }
  const found = FINDERS.map(async ([Kind, describe]) => {
    const text = await describe(search).catch(
      (error: unknown) => `its ${Kind} could not be checked: ${messageOf(error)}`,
    )
    return text === undefined ? [] : [{ Kind, Text: toPlainText(text) }]
  })
  return (await Promise.all(found)).flat()
}

function formatNames(all: readonly string[]): string {
  const names = [...new Set(all)].sort()
  const rest = names.length > MAX_NAMES ? ` and ${names.length - MAX_NAMES} more` : ''
  return names.slice(0, MAX_NAMES).join(', ') + rest
}

async function describeVisitors({ clock, peers, node, signal }: Search): Promise<string | undefined> {
  const nowMs = clock.wallMs()
  const range = planRange({ sinceMs: nowMs - VISITORS_WINDOW_MS, untilMs: nowMs, points: 6 }, nowMs)
  const query = { ...range, by: 'service' } as const
  const layers = await peers.call(node.id, 'metrics.series', query, { signal })
  const series = combineSeries([{ nodeId: node.id, hostname: '', layers }], query, ['Requests']) ?? []
  const names = series.filter(({ Values }) => Values.Requests?.some(Boolean)).map(({ Name }) => Name)
  if (names.length === 0) return undefined
  return `visitors of ${formatNames(names)} came through it in the last hour; point DNS or your load balancer at another node`
}

/** The cluster cannot see which addresses a context has stored. */
async function describeClients({ clock, control, node, signal }: Search): Promise<string | undefined> {
  if (node.manager === undefined) return undefined
  const { settings, users } = await control.getAccess({ knownRevision: -1 }, signal)
  const keys = users
    .flatMap(listCredentials)
    .filter(({ kind, notAfterMs }) => kind === 'key' && notAfterMs > clock.wallMs())
  if (settings?.enabled !== true || keys.length === 0) return undefined
  const clients = `the clients of ${formatNames(keys.map(({ user }) => nameOf(user)))}`
  const { nodes } = await control.listNodes({ filters: {} }, signal)
  if (nodes.every(({ id, manager }) => id === node.id || manager === undefined))
    return `${clients} have no other manager; add some with "essaim node promote"`
  return (
    `${clients} may know only this manager; essaim learns the others with any command while this one is up, ` +
    `and docker needs "essaim context update NAME --docker host=tcp://MANAGER:${settings.port}"`
  )
}

async function describeBackups({ control, node, signal }: Search): Promise<string | undefined> {
  const { enabled = false, target } = (await control.getBackups({}, signal)).settings ?? {}
  if (!enabled || target === undefined) return undefined
  if (target.nodeId !== node.id && target.onNode !== node.description?.hostname) return undefined
  return 'backups and restores need it to reach their target; choose another with "essaim backup enable --to URL"'
}

async function describePoints({ control, peers, node, signal }: Search): Promise<string | undefined> {
  const { volumes } = await control.listVolumes({ filters: {} }, signal)
  const names = [...new Set(volumes.flatMap(({ volume }) => volume?.name ?? []))]
  const encoded = await peers.call(node.id, 'points.list', { names }, { signal })
  const owners = encoded.flatMap((text) => decodePoint(text, { nodeId: node.id, hostname: '' })?.volume.name ?? [])
  if (owners.length === 0) return undefined
  return `it has restore points of ${formatNames(owners)}, which cannot be restored while it is off`
}
