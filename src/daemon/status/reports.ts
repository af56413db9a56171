/**
 * Collects the facts that only the nodes themselves know: their free space, faults, and the traffic of their routes.
 */
import type { FaultReport, MissingPoints, NodeReport, Strain, StrayReport } from '../../../proto/gen/status.ts'
import { bestEffort } from '../../shared/base/best-effort.ts'
import type { Faults } from '../../shared/base/faults.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import type { ContainerEngine } from '../../engine/index.ts'
import type { HttpProxy } from '../../ingress/index.ts'
import type { NodeResponse, Peers } from '../../shared/peer/index.ts'
import {
  MAX_FAULTS,
  parseNodeReport,
  sumRoutes,
  takeTurns,
  toFaultReports,
  toRouteReports,
} from '../../shared/problems/index.ts'
import type { PlaceWatch } from '../disk/places.ts'
import type { SwarmNode } from '../node/swarm.ts'
import type { MachineFacts } from '../wiring/machine.ts'
import type { ContainerEnds } from './container-ends.ts'

export interface ReportSources {
  readonly machine: MachineFacts
  readonly swarm: SwarmNode
  readonly proxy: HttpProxy
  readonly places: Pick<PlaceWatch, 'measure'>
  readonly engine: Pick<
    ContainerEngine,
    'list' | 'findStrayData' | 'blockedTasks' | 'inspect' | 'events' | 'noticeMemoryKills'
  >
  /** Returns the warnings of the parts of this node. */
  warnings(): Promise<readonly string[]>
  /** See `NodeReport.lostPoints`. */
  lostPoints(): readonly string[]
  missingPoints(): readonly MissingPoints[]
  strains(): readonly Partial<Strain>[]
}

/** A bug in one section leaves out only that section. The report then has the fault instead. */
export async function createReport(faults: Faults, sources: ReportSources, ends: ContainerEnds) {
  const sections: Readonly<Record<string, () => Promise<object> | object>> = {
    containers: async () => {
      sources.engine.noticeMemoryKills()
      return { containers: await ends.listTroubles() }
    },
    routes: async () => {
      const { Problem, Routes } = await sources.proxy.report()
      return { proxyProblem: Problem, routes: toRouteReports(Routes) }
    },
    resources: async () => ({ strains: [...sources.strains(), ...(await sources.proxy.listStrains())] }),
    'disk space': async () => ({ places: await sources.places.measure() }),
    warnings: async () => ({ warnings: await sources.warnings() }),
    'stray data': async () => ({ strays: await listStrays(sources.engine) }),
    containment: async () => ({ blockedTaskIds: await sources.engine.blockedTasks() }),
    'restore points': () => ({ lostPoints: sources.lostPoints(), missingPoints: sources.missingPoints() }),
  }
  const results = await Promise.all(
    Object.entries(sections).map(([name, read]) => faults.attempt({ part: `report on ${name}` }, read)),
  )
  return parseNodeReport({
    ...Object.fromEntries(results.flatMap((fields) => Object.entries(fields ?? {}))),
    isPartial: results.includes(undefined),
    faults: await listOwnFaults(faults, sources),
    needsReboot: pathExists('/run/reboot-required'),
    builtAtMs: Date.parse(sources.machine.build.builtAt),
  })
}

/** Returns the faults of essaimd and of the manager process. A report is cut, so the two take turns. */
export async function listOwnFaults(faults: Faults, { swarm }: ReportSources): Promise<readonly FaultReport[]> {
  const ofManager = await swarm.manager.listFaults()
  const all = [...toFaultReports(faults.list(), false), ...ofManager]
  return takeTurns(all, ({ inManager }) => String(inManager)).slice(0, MAX_FAULTS)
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
