/** Connects src/monitoring/history/logs to the daemon. The code that searches is loaded at the first search. */
import { join } from 'node:path'
import type { ControlClient } from '../../api/control-client.ts'
import { logRoutes } from '../../api/routes/monitoring/logs.ts'
import type { ContainerEngine, TaskLog } from '../../engine/contract.ts'
import { LogArchive, LogJobs, type ClusterLogs } from '../../monitoring/history/logs/index.ts'
import { Lazy } from '../../shared/base/lazy.ts'
import type { Peers } from '../../shared/peer/index.ts'
import { measureFreed } from '../../runtime/volume/index.ts'
import type { Shortage, SpareData } from '../../shared/disk/contract.ts'
import { listSignificant } from '../../shared/disk/plan.ts'
import type { DiskCollection } from '../disk/collection.ts'
import type { Basics, NodePart } from '../node-part.ts'
import { programFile } from '../paths.ts'

const DAY_MS = 86_400_000

export interface LogPart extends NodePart {
  /** For the engine's option `keepLog`. */
  keep(log: TaskLog, file: string): Promise<void>
  cluster(): Promise<ClusterLogs>
}

interface LogNeeds {
  readonly control: ControlClient
  readonly peers: Peers
  readonly engine: ContainerEngine
  readonly collection: DiskCollection
}

/** Logs stay for restore points, which are made all day and would displace all of them. */
function toSpareLogs(archive: LogArchive): SpareData {
  const measure = async ({ space }: Shortage): Promise<number> =>
    listSignificant(await measureFreed([archive.directory]), space)[0]?.bytes ?? 0
  return {
    measure,
    isUrgentOnly: true,
    async deleteOne(shortage) {
      const bytes = await measure(shortage)
      if (bytes > 0) await archive.shrink(shortage.lack.files > 0 ? bytes : shortage.lack.bytes)
      return false
    },
  }
}

export function createLogPart(
  { clock, configuration, logger, faults }: Basics,
  { control, peers, engine, collection }: LogNeeds,
): LogPart {
  const jobs = new LogJobs(programFile('log-job.js', '../monitoring/history/logs/process.ts'))
  const directory = join(configuration.dataRoot, 'log-archive')
  const archive = new LogArchive(
    { clock, jobs, logger: logger.child({ part: 'log-archive' }), faults },
    { directory, maxBytes: configuration.logArchiveBytes, maxAgeMs: configuration.logArchiveDays * DAY_MS },
  )
  collection.register('history', toSpareLogs(archive))
  const node = { clock, jobs, directory, taskLogs: () => engine.taskLogs() }
  const loadNode = () => import('../../monitoring/history/logs/node-search.ts')
  peers.onCall('logs.list', async () => (await loadNode()).listNodeLogs(node))
  peers.onStream('logs.search', async (request, context) => (await loadNode()).searchNodeLogs(node, request, context))
  const cluster = new Lazy<ClusterLogs>(() =>
    import('../../monitoring/history/logs/cluster-search.ts').then(
      ({ ClusterSearch }) => new ClusterSearch({ clock, control, jobs, peers }),
    ),
  ).load
  return {
    start: () => archive.start(),
    stop: () => archive.stop(),
    routes: logRoutes({ logs: cluster, nowMs: () => clock.wallMs() }),
    workerFeature: () => ({ start: () => archive.reopen(), leave: () => archive.erase() }),
    keep: (log, file) => archive.keep(log, file),
    cluster,
  }
}
