/** The routes `/swarm/volumes`, which Docker does not have: the volumes of all nodes. Only managers serve them. */
import type { VolumeDetails } from '../../../proto/gen/control.ts'
import { Volume } from '../../../proto/gen/objects.ts'
import type { SwarmVolume, VolumeReplication } from '../../shared/api-types/volumes.ts'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { deadlineExceeded, hasCode, invalidArgument } from '../../shared/base/errors.ts'
import { createShape, isFlag, isText, mapOf } from '../../shared/base/json-shape.ts'
import type { ControlClient } from '../control-client.ts'
import { timeToJson } from '../convert/json.ts'
import type { ApiRoute, RouteContext } from '../route.ts'
import { listRequest } from './cluster-requests.ts'

const REMOVAL_POLL_MS = 50
const REMOVAL_TIMEOUT_MS = 30_000

export interface SwarmVolumeRouteDeps {
  readonly control: ControlClient
  readonly clock: Clock
}

export function swarmVolumeRoutes(deps: SwarmVolumeRouteDeps): readonly ApiRoute[] {
  const { control } = deps
  return [
    { method: 'GET', path: '/swarm/volumes', role: 'viewer', handle: (ctx) => list(ctx, control) },
    {
      method: 'GET',
      path: '/swarm/volumes/{id}',
      role: 'viewer',
      handle: async (ctx) =>
        ctx.json(200, toJson(await control.getVolume({ reference: referenceOf(ctx) }, ctx.signal))),
    },
    { method: 'DELETE', path: '/swarm/volumes/{id}', role: 'deployer', handle: (ctx) => remove(ctx, deps) },
    {
      method: 'POST',
      path: '/swarm/volumes/{id}/move',
      role: 'admin',
      handle: (ctx) => move(ctx, control, false),
    },
    {
      method: 'DELETE',
      path: '/swarm/volumes/{id}/move',
      role: 'admin',
      handle: (ctx) => move(ctx, control, true),
    },
    { method: 'POST', path: '/swarm/volumes/{id}/update', role: 'admin', handle: (ctx) => update(ctx, control) },
    { method: 'POST', path: '/swarm/volumes/{id}/failover', role: 'admin', handle: (ctx) => failOver(ctx, control) },
  ]
}

/** Returns Docker's routes `/volumes` for users, who have the volumes of their stacks instead of those of one node. */
export function swarmVolumesAsLocal(deps: SwarmVolumeRouteDeps): readonly ApiRoute[] {
  const toLocal = (details: VolumeDetails): object => {
    const { Name, Driver, Options, Labels, CreatedAt, Node } = toJson(details)
    return { Name, Driver, Options, Labels, CreatedAt, Mountpoint: '', Scope: 'global', Status: { Node } }
  }
  const listLocal = async (ctx: RouteContext): Promise<void> => {
    const { volumes } = await deps.control.listVolumes(listRequest(ctx.query.filters()), ctx.signal)
    ctx.json(200, { Volumes: volumes.map(toLocal), Warnings: null })
  }
  const inspect = async (ctx: RouteContext): Promise<void> =>
    ctx.json(200, toLocal(await deps.control.getVolume({ reference: referenceOf(ctx) }, ctx.signal)))
  const all = { path: '/volumes', role: 'viewer' } as const
  const one = { path: '/volumes/{name...}', role: 'viewer' } as const
  return [
    { ...all, method: 'GET', handle: listLocal },
    { ...one, method: 'GET', handle: inspect },
    { ...one, method: 'DELETE', role: 'deployer', handle: (ctx) => remove(ctx, deps) },
  ]
}

const referenceOf = (ctx: RouteContext): string => ctx.params['id'] ?? ctx.params['name'] ?? ''

async function list(ctx: RouteContext, control: ControlClient): Promise<void> {
  const filters = Object.fromEntries([...ctx.query.filters()].map(([key, values]) => [key, { values }]))
  const { volumes } = await control.listVolumes({ filters }, ctx.signal)
  ctx.json(200, volumes.map(toJson))
}

/** Answers when the node has deleted the volume, so that the name is free. */
async function remove(ctx: RouteContext, { control, clock }: SwarmVolumeRouteDeps): Promise<void> {
  const request = { reference: referenceOf(ctx), force: ctx.query.flag('force') }
  const { ID, Name, Node } = toJson(await control.removeVolume(request, ctx.signal))
  const deadlineMs = clock.monotonicMs() + REMOVAL_TIMEOUT_MS
  while (await exists(control, ID, ctx.signal)) {
    if (clock.monotonicMs() > deadlineMs)
      throw deadlineExceeded(
        'volume-not-removed',
        `node ${Node} has not removed volume ${Name} yet; it does so when it can`,
      )
    await sleep(clock, REMOVAL_POLL_MS, ctx.signal)
  }
  ctx.empty(204)
}

async function exists(control: ControlClient, reference: string, signal: AbortSignal): Promise<boolean> {
  try {
    await control.getVolume({ reference }, signal)
    return true
  } catch (error) {
    if (hasCode(error, 'volume-not-found')) return false
    throw error
  }
}

async function move(ctx: RouteContext, control: ControlClient, cancel: boolean): Promise<void> {
  const node = ctx.query.text('node') ?? ''
  if (!cancel && node === '') throw invalidArgument('bad-parameter', 'the parameter node must name a node of the swarm')
  ctx.json(200, toJson(await control.moveVolume({ reference: referenceOf(ctx), node, cancel }, ctx.signal)))
}

async function update(ctx: RouteContext, control: ControlClient): Promise<void> {
  const body = (await ctx.body()) as {
    Driver?: string | null
    Options?: Record<string, string> | null
    AcceptOlderData?: boolean | null
  }
  if (!createShape({ Driver: isText, Options: mapOf(isText), AcceptOlderData: isFlag })(body))
    throw invalidArgument(
      'bad-parameter',
      'the body must be an object with the text Driver, a map of texts Options, or the boolean AcceptOlderData',
    )
  const request = {
    volume: referenceOf(ctx),
    driver: body.Driver ?? '',
    options: body.Options ?? {},
    acceptOlderData: body.AcceptOlderData ?? false,
  }
  ctx.json(200, toJson(await control.updateVolume(request, ctx.signal)))
}

async function failOver(ctx: RouteContext, control: ControlClient): Promise<void> {
  const node = ctx.query.text('node') ?? ''
  if (node === '') throw invalidArgument('bad-parameter', 'the parameter node must name a node of the swarm')
  ctx.json(200, toJson(await control.forceTakeover({ volume: referenceOf(ctx), node }, ctx.signal)))
}

function replicationToJson(
  { replication, epoch }: Volume,
  { hostnames, lagsMs }: Omit<VolumeDetails, 'volume'>,
): VolumeReplication {
  const toSeconds = (ms: number): number => (ms < 0 ? -1 : Math.ceil(ms / 1_000))
  // The record follows the commit of an operation a moment later.
  const { copies = [], forcedNodeId = '' } = replication?.epoch === epoch ? replication : {}
  const takeover = replication?.takeover?.epoch === epoch ? replication.takeover : undefined
  return {
    Copies: copies.map(({ nodeId, current, acknowledged, lacks }) => ({
      NodeID: nodeId,
      Node: hostnames[nodeId] ?? '',
      Current: current,
      LagSeconds: toSeconds(lagsMs[nodeId] ?? -1),
      MayTakeOver: acknowledged && lacks === undefined,
    })),
    ForcedNodeID: forcedNodeId,
    LastFailover: takeover
      ? {
          Message: takeover.message,
          LostSeconds: toSeconds(takeover.lostMs),
          MostLostSeconds: toSeconds(takeover.mostLostMs),
        }
      : null,
  }
}

function toJson({ volume = Volume.create(), ...details }: VolumeDetails): SwarmVolume {
  const { operation } = volume
  return {
    ID: volume.id,
    Name: volume.name,
    Driver: volume.driver?.name ?? '',
    Options: volume.driver?.options ?? {},
    Labels: volume.labels,
    CreatedAt: timeToJson(volume.meta?.createdAtMs ?? 0),
    NodeID: volume.nodeId,
    Node: volume.hostname,
    Size: volume.sizeBytes,
    Generation: volume.generation,
    Users: details.users,
    InUse: details.inUse,
    Status: details.status,
    Backup: details.backup,
    MustMove: details.mustMove,
    Unmovable: volume.unmovable,
    Operation: operation ? { ID: operation.id, NodeID: operation.nodeId } : null,
    Arriving: volume.former.some(({ released }) => !released),
    Failures: volume.failures.map(({ operationId, reason }) => ({ OperationID: operationId, Reason: reason })),
    ...(volume.driver?.name === 'replicated' && { Replication: replicationToJson(volume, details) }),
  }
}
