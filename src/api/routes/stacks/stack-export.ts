/** The routes of `essaim stack export --output`. They use POST, so the audit log records them. */
import type { Readable } from 'node:stream'
import type { StackExport } from '../../../shared/api-types/stack-export.ts'
import { conflict, hasCode, notFound } from '../../../shared/base/errors.ts'
import type { Peers } from '../../../shared/peer/index.ts'
import type { ControlClient } from '../../control-client.ts'
import { ownRoute, type RouteCall } from '../../own-route.ts'
import type { ApiRoute } from '../../route.ts'

interface ExportRouteDeps {
  readonly control: ControlClient
  readonly peers: Pick<Peers, 'stream' | 'managers'>
}

export function stackExportRoutes(deps: ExportRouteDeps): readonly ApiRoute[] {
  return [
    ownRoute('POST /stacks/{name}/export', async ({ params, signal }) => {
      const { json } = await deps.control.getStackExport({ reference: params.name }, signal)
      return JSON.parse(json) as StackExport
    }),
    ownRoute('POST /stacks/{name}/export/volumes', (call) => openVolumes(call, deps)),
    ownRoute('POST /stacks/{name}/export/image', (call) => openImage(call, deps)),
  ]
}

async function openVolumes(
  { params, body, signal }: RouteCall<'POST /stacks/{name}/export/volumes'>,
  { control, peers }: ExportRouteDeps,
): Promise<Readable> {
  const { sources } = await control.getStackExport({ reference: params.name }, signal)
  const chosen = sources.flatMap(({ volume, maxPauseMs }) =>
    volume && body.IDs.includes(volume.id) ? { ...volume, maxPauseMs } : [],
  )
  const nodeId = chosen[0]?.nodeId ?? ''
  if (chosen.length !== body.IDs.length || chosen.some((volume) => volume.nodeId !== nodeId))
    throw conflict('volume-changed', `a volume of ${params.name} was moved or removed meanwhile; try again`)
  const request = {
    volumes: chosen.map(({ name, dataId, generation }) => ({ name, dataId, generation })),
    maxPauseMs: Math.min(...chosen.map(({ maxPauseMs }) => maxPauseMs)),
  }
  // The node opens the stream only after it has copied the volumes.
  return peers.stream(nodeId, 'backup.export-volumes', request, { signal, timeoutMs: Infinity })
}

/** Asks only managers. As with backups, a worker must not decide which code runs elsewhere. */
async function openImage(
  { body, signal }: RouteCall<'POST /stacks/{name}/export/image'>,
  { peers }: ExportRouteDeps,
): Promise<Readable> {
  const request = { reference: body.Image, path: body.Path }
  for (const nodeId of peers.managers()) {
    try {
      return await peers.stream(nodeId, 'backup.export-image', request, { signal, timeoutMs: Infinity })
    } catch (error) {
      if (!hasCode(error, 'no-such-image') && !hasCode(error, 'node-unreachable')) throw error
    }
  }
  throw notFound('no-such-image', `no manager that responds has the image ${body.Image}`)
}
