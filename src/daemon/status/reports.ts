/** Collects what only the nodes themselves know: their free space, faults, and the traffic of their routes. */
import type { NodeReport } from '../../../proto/gen/status.ts'
import type { HttpProxy } from '../../ingress/index.ts'
import type { NodeAnswer, Peers } from '../../peer/index.ts'
import { parseNodeReport, toRouteReports } from '../../problems/index.ts'
import { diskSpace } from '../disk/watch.ts'

export async function createReport(dataRoot: string, proxy: HttpProxy, warnings: readonly string[]) {
  const { Problem, Routes } = await proxy.report()
  return parseNodeReport({
    ...(await diskSpace(dataRoot)),
    warnings,
    proxyProblem: Problem,
    routes: toRouteReports(Routes),
  })
}

export async function collectReports(peers: Pick<Peers, 'askAll'>, timeoutMs: number): Promise<readonly NodeReport[]> {
  return (await peers.askAll('node.report', {}, { timeoutMs })).map(toReport)
}

function toReport({ nodeId, reply, error }: NodeAnswer): NodeReport {
  if (error === undefined) return { ...parseNodeReport(reply), nodeId, error: '' }
  return { ...parseNodeReport({ error: error.message }), nodeId }
}
