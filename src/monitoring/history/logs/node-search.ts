/** A node's responses to the calls `logs.list` and `logs.search`, which only managers may make. */
import { stat } from 'node:fs/promises'
import { pipeline } from 'node:stream/promises'
import type { Clock } from '../../../shared/base/clock.ts'
import { ignoreErrno } from '../../../shared/base/errors.ts'
import type { TaskLog } from '../../../engine/contract.ts'
import type { StreamContext } from '../../../shared/peer/contract.ts'
import type { NodeInventory, NodeSearch } from './contract.ts'
import type { LogJobs } from './jobs.ts'
import { listServices, MTIME_LAG_MS } from './layout.ts'

export interface NodeLogs {
  readonly clock: Clock
  readonly jobs: LogJobs
  readonly directory: string
  taskLogs(): readonly TaskLog[]
}

export async function listNodeLogs({ clock, directory, taskLogs }: NodeLogs): Promise<NodeInventory> {
  const live = taskLogs().map(({ serviceId: id, serviceName: name, stack }) => ({
    id,
    name,
    stack,
    archivedUntilMs: 0,
  }))
  const services = new Map(live.map((service) => [service.id, service]))
  for (const { directory: path, ...service } of await listServices(directory)) {
    // A file enters its directory after its last line was written.
    const changedMs = (await stat(path).catch(ignoreErrno('ENOENT')))?.mtimeMs ?? 0
    const known = services.get(service.id) ?? { ...service, archivedUntilMs: 0 }
    services.set(service.id, { ...known, archivedUntilMs: Math.max(known.archivedUntilMs, changedMs + MTIME_LAG_MS) })
  }
  return { nowMs: clock.wallMs(), services: [...services.values()] }
}

export async function searchNodeLogs(node: NodeLogs, search: NodeSearch, context: StreamContext): Promise<void> {
  const live = node
    .taskLogs()
    .filter(({ serviceId, taskId }) => search.serviceIds.includes(serviceId) && taskId.startsWith(search.task ?? ''))
  const { output } = node.jobs.start({ kind: 'search', directory: node.directory, live, search }, context.signal)
  await pipeline(output, context.accept(), { end: false, signal: context.signal })
}
