/** Collects what only the nodes themselves know: their free space, faults, and the traffic of their routes. */
import { NodeReport } from '../../../proto/gen/status.ts'
import { hasCode } from '../../base/errors.ts'
import type { HttpProxy } from '../../ingress/index.ts'
import type { NodeAnswer, Peers } from '../../peer/index.ts'
import { diskSpace } from '../disk/watch.ts'

/** A hostile worker must not fill the request to the manager. Routes without requests or problems are not reported. */
const MAX_ITEMS = 100
const MAX_TEXT_LENGTH = 300

export async function createReport(dataRoot: string, proxy: HttpProxy, warnings: readonly string[]) {
  const { Problem, Routes } = await proxy.report()
  const routes = Routes.filter((route) => route.Problem !== '' || route.RequestsPerSecond > 0)
    .sort((a, b) => Number(b.Problem !== '') - Number(a.Problem !== '') || b.ErrorsPerSecond - a.ErrorsPerSecond)
    .map((route) => ({
      id: route.ID,
      problem: route.Problem,
      requestsPerSecond: route.RequestsPerSecond,
      errorsPerSecond: route.ErrorsPerSecond,
    }))
  return parseReport({ ...(await diskSpace(dataRoot)), warnings, proxyProblem: Problem, routes })
}

export async function collectReports(peers: Pick<Peers, 'askAll'>, timeoutMs: number): Promise<readonly NodeReport[]> {
  return (await peers.askAll('node.report', {}, { timeoutMs })).map(toReport)
}

function toReport({ nodeId, reply, error }: NodeAnswer): NodeReport {
  if (error === undefined) return { ...parseReport(reply), nodeId }
  // An earlier version makes no reports.
  return NodeReport.create({ nodeId, error: hasCode(error, 'call-unknown') ? '' : toText(error.message) })
}

const toText = (value: unknown): string => (typeof value === 'string' ? value.slice(0, MAX_TEXT_LENGTH) : '')
const toNumber = (value: unknown): number => (Number.isFinite(value) ? Math.max(0, Number(value)) : 0)
const toList = (value: unknown): readonly unknown[] => (Array.isArray(value) ? value.slice(0, MAX_ITEMS) : [])
const toFields = (value: unknown): Readonly<Record<string, unknown>> => Object(value) as Record<string, unknown>

/** Accepts anything, and keeps what has the right type. */
function parseReport(reply: unknown): NodeReport {
  const { freeBytes, totalBytes, warnings, proxyProblem, routes } = toFields(reply)
  return NodeReport.create({
    freeBytes: toNumber(freeBytes),
    totalBytes: toNumber(totalBytes),
    warnings: toList(warnings).map(toText),
    proxyProblem: toText(proxyProblem),
    routes: toList(routes)
      .map(toFields)
      .map(({ id, problem, requestsPerSecond, errorsPerSecond }) => ({
        id: toText(id),
        problem: toText(problem),
        requestsPerSecond: toNumber(requestsPerSecond),
        errorsPerSecond: toNumber(errorsPerSecond),
      })),
  })
}
