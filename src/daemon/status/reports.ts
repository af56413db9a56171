/**
 * Collects the facts that only the nodes themselves know: their free space, faults, and the traffic of their routes.
 */
import type { MissingPoints, NodeReport, Strain, StrayReport } from '../../../proto/gen/status.ts'
import { bestEffort } from '../../shared/base/best-effort.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import type { ContainerEngine } from '../../engine/index.ts'
import type { HttpProxy } from '../../ingress/index.ts'
import type { NodeResponse, Peers } from '../../shared/peer/index.ts'
import { parseNodeReport, sumRoutes, toRouteReports } from '../../shared/problems/index.ts'
import type { PlaceWatch } from '../disk/places.ts'
import type { MachineFacts } from '../wiring/machine.ts'
import type { ContainerEnds } from './container-ends.ts'

export interface ReportSources {
  readonly machine: MachineFacts
  readonly proxy: HttpProxy
  readonly places: Pick<PlaceWatch, 'measure'>
  readonly engine: Pick<
    ContainerEngine,
    'list' | 'findStrayData' | 'blockedTasks' | 'inspect' | 'events' | 'noticeMemoryKills'
  >
  /** Returns the faults of the parts of this node. */
  faults(): Promise<readonly string[]>
  /** See `NodeReport.lostPoints`. */
  lostPoints(): readonly string[]
  missingPoints(): readonly MissingPoints[]
  strains(): readonly Partial<Strain>[]
}

export async function createReport(sources: ReportSources, ends: ContainerEnds) {
  sources.engine.noticeMemoryKills()
  const [{ Problem, Routes }, proxyStrains, places, warnings, strays, containers] = await Promise.all([
    sources.proxy.report(),
    sources.proxy.listStrains(),
    sources.places.measure(),
    sources.faults(),
    listStrays(sources.engine),
    ends.listTroubles(),
  ])
  return parseNodeReport({
    places,
    strays,
    blockedTaskIds: await sources.engine.blockedTasks(),
    containers,
    warnings,
    strains: [...sources.strains(), ...proxyStrains],
    lostPoints: sources.lostPoints(),
    missingPoints: sources.missingPoints(),
    needsReboot: pathExists('/run/reboot-required'),
    builtAtMs: Date.parse(sources.machine.build.builtAt),
    proxyProblem: Problem,
    routes: toRouteReports(Routes),
  })
}

async function listStrays(engine: ReportSources['engine']): Promise<readonly StrayReport[]> {
  const strays: StrayReport[] = []
  for (const { Id, Labels, Mounts } of await engine.list({ all: false, size: false, filters: new Map() })) {
    const taskId = Labels['com.docker.swarm.task.id']
    if (taskId === undefined || Mounts.length === 0) continue
    await bestEffort('look for data outside of volumes', async () => {
      const stray = await engine.findStrayData(Id)
      if (stray) strays.push({ taskId, ...stray })
    })
  }
  return strays
}

/**
 * The first report has the routes of all. Otherwise each node's copy of some broken routes would fill the call to the
 * leader.
 */
export async function collectReports(peers: Pick<Peers, 'askAll'>, timeoutMs: number): Promise<readonly NodeReport[]> {
  const reports = (await peers.askAll('node.report', {}, { timeoutMs })).map(toReport)
  return reports.map((report, at) => ({ ...report, routes: at === 0 ? sumRoutes(reports) : [] }))
}

function toReport({ nodeId, reply, error }: NodeResponse): NodeReport {
  if (error === undefined) return { ...parseNodeReport(reply), nodeId, error: '' }
  return { ...parseNodeReport({ error: error.message }), nodeId }
}
