/** Checks what a node reports about itself. */
import { NodeReport } from '../../proto/gen/status.ts'

/** A hostile worker must not fill the request to the manager. */
const MAX_ITEMS = 100
const MAX_TEXT_LENGTH = 300

const toText = (value: unknown): string => (typeof value === 'string' ? value.slice(0, MAX_TEXT_LENGTH) : '')
const toNumber = (value: unknown): number => (Number.isFinite(value) ? Math.max(0, Number(value)) : 0)
const toList = (value: unknown): readonly unknown[] => (Array.isArray(value) ? value.slice(0, MAX_ITEMS) : [])
const toFields = (value: unknown): Readonly<Record<string, unknown>> => Object(value) as Record<string, unknown>

/** Accepts anything, and keeps what has the right type. */
export function parseNodeReport(reply: unknown): NodeReport {
  const { error, freeBytes, totalBytes, warnings, proxyProblem, routes } = toFields(reply)
  return NodeReport.create({
    error: toText(error),
    freeBytes: toNumber(freeBytes),
    totalBytes: toNumber(totalBytes),
    warnings: toList(warnings).map(toText),
    proxyProblem: toText(proxyProblem),
    routes: toList(routes)
      .map(toFields)
      .map(({ id, problem, loss, requestsPerSecond, errorsPerSecond }) => ({
        id: toText(id),
        problem: toText(problem),
        loss: toText(loss),
        requestsPerSecond: toNumber(requestsPerSecond),
        errorsPerSecond: toNumber(errorsPerSecond),
      })),
  })
}
