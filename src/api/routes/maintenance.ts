/** The routes that check, add, upgrade and reboot machines. Docker does not have them. */
import { isIP } from 'node:net'
import { hostname } from 'node:os'
import type { Readable } from 'node:stream'
import { Maintenance, NodeAvailability, NodeState, type Node, type Upgrade } from '../../../proto/gen/objects.ts'
import {
  DEBIAN_ARCHITECTURES,
  isOpen,
  PACKAGE_VERSION,
  type MaintenanceState,
  type MaintenanceStatus,
} from '../../shared/api-types/maintenance.ts'
import type { MemberState, PackageFile, ProbeReply, RebootReply } from '../../shared/api-types/maintenance.ts'
import type { ProgramJob } from '../../shared/api-types/routes/maintenance.ts'
import {
  explainError,
  conflict,
  failedPrecondition,
  invalidArgument,
  messageOf,
  notFound,
} from '../../shared/base/errors.ts'
import { toPlainText } from '../../shared/base/safe-text.ts'
import type { Peers } from '../../shared/peer/index.ts'
import { describeMaintenance } from '../../shared/problems/index.ts'
import type { ControlClient } from '../control-client.ts'
import { toRepository } from '../convert/swarm.ts'
import type { ApiRoute } from '../route.ts'
import { ownRoute, type Caller, type RouteCall } from '../own-route.ts'

export interface MaintenanceRouteDeps {
  readonly control: ControlClient
  readonly peers: Pick<Peers, 'askEach' | 'call' | 'stream'>
  nodeId(): string
  /** Tells the leader that there is work. */
  wake(): void
  receive(source: Readable): Promise<{ readonly architecture: string; readonly digest: string }>
  tryPort(host: string, port: number, protocol: string): Promise<boolean>
  /** Rejects with the reason if this node cannot start a container. */
  probeStart(): Promise<void>
  userNamespaceProblem(): string
  probePrograms(): Promise<ProgramJob[]>
}

const DEFAULT_TIMEOUT_MS = 5 * 60_000
const MIN_TIMEOUT_MS = 30_000
const MAX_TIMEOUT_MS = 24 * 3_600_000
/** A slow node needs a minute to pack its files. */
const PACK_TIMEOUT_MS = 5 * 60_000
const MAX_PROBED_PORTS = 16

export function maintenanceRoutes(deps: MaintenanceRouteDeps): readonly ApiRoute[] {
  const change = (action: 'finish' | 'undo' | 'cancel'): ApiRoute =>
    ownRoute(`POST /swarm/maintenance/${action}`, async ({ signal }) => {
      const record = await deps.control.changeMaintenance({ action }, signal)
      deps.wake()
      return toStatus(record)
    })
  return [
    ownRoute('GET /swarm/maintenance', (ctx) => inspect(ctx, deps)),
    ...(['finish', 'undo', 'cancel'] as const).map(change),
    ownRoute('POST /swarm/upgrade', (ctx) => upgrade(ctx, deps)),
    ownRoute('POST /swarm/reboot', (ctx) => reboot(ctx, deps)),
    ownRoute('POST /swarm/probe', (ctx) => probe(ctx, deps)),
    ownRoute('POST /system/probe', () =>
      deps.probeStart().then(
        () => ({ UserNamespaceProblem: deps.userNamespaceProblem() }),
        (error: unknown) => ({ Error: explainError(error) }),
      ),
    ),
    ownRoute('POST /system/probe/programs', () => deps.probePrograms()),
    ownRoute('POST /swarm/packages', (ctx) => upload(ctx, deps)),
    ownRoute('GET /swarm/packages/{architecture}', (ctx) => download(ctx, deps)),
  ]
}

const nameOf = (node: Node): string => toPlainText(node.description?.hostname ?? node.id).slice(0, 64)
const architectureOf = (node: Node): string =>
  DEBIAN_ARCHITECTURES[node.description?.platform?.architecture ?? ''] ?? ''
const readCluster = (ctx: Caller, { control }: MaintenanceRouteDeps) =>
  control.getCluster({ reference: '' }, ctx.signal)

async function listNodes(ctx: Caller, { control }: MaintenanceRouteDeps): Promise<readonly Node[]> {
  const { nodes } = await control.listNodes({ filters: {} }, ctx.signal)
  return nodes.toSorted((a, b) => nameOf(a).localeCompare(nameOf(b), 'en', { numeric: true }))
}

function toStatus(record: Maintenance): MaintenanceStatus {
  return {
    ID: record.id,
    Kind: record.upgrade ? 'upgrade' : 'reboot',
    State: record.state as MaintenanceState,
    Nodes: record.members.map((each) => ({
      ID: each.nodeId,
      Hostname: each.hostname,
      State: each.state as MemberState,
    })),
    Message: describeMaintenance(record),
    Error: record.error,
  }
}

async function inspect(ctx: Caller, deps: MaintenanceRouteDeps): Promise<MaintenanceStatus> {
  const { maintenance } = await readCluster(ctx, deps)
  if (maintenance === undefined) throw notFound('no-maintenance', 'the cluster has had no upgrade or reboot')
  return toStatus(maintenance)
}

function parseTimeout(ns = 0): number {
  const ms = Math.round(ns / 1e6) || DEFAULT_TIMEOUT_MS
  if (ms < MIN_TIMEOUT_MS || ms > MAX_TIMEOUT_MS)
    throw invalidArgument('bad-timeout', 'Timeout must be from 30s to 24h')
  return ms
}

/** Returns the nodes as members, with their reports. @throws failed-precondition `nodes-unfit`, which names them all */
async function enlist(ctx: Caller, { peers }: MaintenanceRouteDeps, nodes: readonly Node[], needsPackage: boolean) {
  const request = { id: '0', order: 'report', timeoutMs: 0, bootId: '' } as const
  const ask = async (nodeId: string, signal: AbortSignal) =>
    nodes.some(({ id }) => id === nodeId) ? peers.call(nodeId, 'machine.order', request, { signal }) : undefined
  const responses = new Map(
    (await peers.askEach(ask, { signal: ctx.signal })).map((response) => [response.nodeId, response]),
  )
  const refusals = nodes.flatMap((node) => {
    const { reply, error } = responses.get(node.id) ?? {}
    if (reply === undefined)
      return `${nameOf(node)} does not respond (${toPlainText(messageOf(error))}): start or remove it`
    if (!reply.hasSystemd) return `${nameOf(node)} does not run systemd`
    return needsPackage && !reply.hasPackage ? `${nameOf(node)} was not installed from the Debian package` : []
  })
  if (refusals.length > 0) throw failedPrecondition('nodes-unfit', `nothing was changed: ${refusals.join('; ')}`)
  return nodes.map((node) => {
    const { bootId = '', needsReboot = false } = responses.get(node.id)?.reply ?? {}
    return { nodeId: node.id, hostname: nameOf(node), state: 'pending', bootId, needsReboot }
  })
}

async function start(ctx: Caller, deps: MaintenanceRouteDeps, requested: Partial<Maintenance>): Promise<Maintenance> {
  const record = await deps.control.startMaintenance(Maintenance.fromPartial(requested), ctx.signal)
  deps.wake()
  return record
}

async function upgrade(ctx: RouteCall<'POST /swarm/upgrade'>, deps: MaintenanceRouteDeps): Promise<MaintenanceStatus> {
  const { body } = ctx
  const timeoutMs = parseTimeout(body.Timeout)
  const nodes = await listNodes(ctx, deps)
  const { Files = [], Version: version = '' } = body
  if (version !== '' && !PACKAGE_VERSION.test(version))
    throw invalidArgument('bad-version', 'Version must look like 1.2.0')
  const files = Files.map((file) => toFile(file, nodes))
  const repository =
    files.length > 0 ? undefined : (toRepository(body) ?? (await readCluster(ctx, deps)).spec?.repository)
  const lacking = nodes.find(
    (node) => !repository && !files.some(({ architecture }) => architecture === architectureOf(node)),
  )
  if (lacking)
    throw invalidArgument(
      'no-package',
      `${nameOf(lacking)} needs a package for ${architectureOf(lacking)}: give --package or --repository`,
    )
  const members = await enlist(ctx, deps, nodes, true)
  return toStatus(
    await start(ctx, deps, { members, timeoutMs, upgrade: { files, repository, version, trial: body.Trial === true } }),
  )
}

function toFile({ Architecture, Digest, NodeID }: PackageFile, nodes: readonly Node[]): Upgrade['files'][number] {
  if (!/^[a-f\d]{64}$/.test(Digest) || !nodes.some(({ id }) => id === NodeID))
    throw invalidArgument('bad-package', 'Files must be responses of POST /swarm/packages')
  return { architecture: Architecture, digest: Digest, nodeId: NodeID }
}

async function reboot(ctx: RouteCall<'POST /swarm/reboot'>, deps: MaintenanceRouteDeps): Promise<RebootReply> {
  const { control } = deps
  const { Nodes = [], All = false, IfNeeded, DryRun, Timeout } = ctx.body
  if (All === Nodes.length > 0) throw invalidArgument('bad-parameter', 'name the nodes to reboot, or give --all')
  const timeoutMs = parseTimeout(Timeout)
  await requireIdle(ctx, deps)
  const named = await Promise.all(Nodes.map((reference) => control.getNode({ reference }, ctx.signal)))
  const isOff = ({ spec, status }: Node): boolean =>
    spec?.availability === NodeAvailability.DRAIN && status?.state === NodeState.DOWN
  const nodes = (await listNodes(ctx, deps)).filter((node) =>
    All ? !isOff(node) : named.some(({ id }) => id === node.id),
  )
  const members = (await enlist(ctx, deps, nodes, false)).filter(({ needsReboot }) => needsReboot || !IfNeeded)
  const { interruptions } = await control.forecastReboot({ nodeIds: members.map(({ nodeId }) => nodeId) }, ctx.signal)
  return {
    ID: DryRun || members.length === 0 ? '' : (await start(ctx, deps, { members, timeoutMs })).id,
    Nodes: members.map(({ nodeId, hostname }) => ({
      ID: nodeId,
      Hostname: hostname,
      Interruptions: interruptions.flatMap((each) =>
        each.nodeId === nodeId ? { Service: each.serviceName, Effect: each.effect } : [],
      ),
    })),
  }
}

async function requireIdle(ctx: Caller, deps: MaintenanceRouteDeps): Promise<void> {
  const { maintenance } = await readCluster(ctx, deps)
  if (maintenance && isOpen(maintenance.state))
    throw conflict('maintenance-open', `wait until this has ended. ${describeMaintenance(maintenance)}`)
}

async function upload(ctx: RouteCall<'POST /swarm/packages'>, deps: MaintenanceRouteDeps): Promise<PackageFile> {
  await requireIdle(ctx, deps)
  const { architecture, digest } = await deps.receive(ctx.body)
  return { Architecture: architecture, Digest: digest, NodeID: deps.nodeId() }
}

/** Takes the package only from a manager. A hostile worker could use its package to become root on the new machine. */
async function download(
  ctx: RouteCall<'GET /swarm/packages/{architecture}'>,
  deps: MaintenanceRouteDeps,
): Promise<Readable> {
  const { architecture } = ctx.params
  const manager = (await listNodes(ctx, deps)).find(
    (node) => node.manager && node.status?.state === NodeState.READY && architectureOf(node) === architecture,
  )
  if (manager === undefined) throw notFound('no-package', `no manager has the architecture ${architecture}`)
  return await deps.peers.stream(manager.id, 'machine.package', {}, { signal: ctx.signal, timeoutMs: PACK_TIMEOUT_MS })
}

async function probe(ctx: RouteCall<'POST /swarm/probe'>, deps: MaintenanceRouteDeps): Promise<ProbeReply> {
  const { Address, Ports } = ctx.body
  const isPort = (text: string): boolean => /^[1-9]\d*\/(tcp|udp)$/.test(text) && parseInt(text, 10) < 65_536
  if (isIP(Address) === 0 || Ports.length > MAX_PROBED_PORTS || !Ports.every(isPort))
    throw invalidArgument('bad-parameter', `give an IP address, and up to ${MAX_PROBED_PORTS} ports such as 2377/tcp`)
  const open = await Promise.all(Ports.map((port) => deps.tryPort(Address, parseInt(port, 10), port.slice(-3))))
  return { Hostname: hostname(), Blocked: Ports.filter((_, at) => !open[at]) }
}
