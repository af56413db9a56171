/** Gives the node's HTTP proxy its routes, certificates and tasks. */
import { isDeepStrictEqual } from 'node:util'
import type { TaskEndpoint } from '../../../proto/gen/dispatcher.ts'
import { Bulkhead, type Pass } from '../../shared/base/bulkhead.ts'
import type { AssignedProxy, HttpAssignment, HttpEndpoint } from '../../ingress/contract.ts'
import { httpAssignment, toHttpEndpoint, wakesService } from '../network/cluster-state.ts'
import type { AssignedItems } from '../state/assignment-set.ts'
import type { CreateWorkerFeature, FeatureContext } from './contract.ts'

export function httpRoutes(proxy: AssignedProxy): CreateWorkerFeature {
  return (context) => {
    let last: { readonly assignment: HttpAssignment | undefined; readonly applied: Promise<void> } | undefined
    const bulkhead = new Bulkhead(context, { part: 'conversion of routes', retry: () => void assign() })
    const assign = async (): Promise<void> => {
      const items = context.routed()
      if (items === undefined) return
      const pass = bulkhead.beginPass()
      const assignment = convert(context, items, last?.assignment, pass)
      pass.end()
      // Without an assignment, the proxy would stop the HAProxy of an earlier essaimd.
      if (assignment === undefined && bulkhead.hasFailed(context.nodeId)) return
      // Most changes concern no route. The proxy retries a failed assignment by itself.
      if (last === undefined || !isDeepStrictEqual(last.assignment, assignment))
        last = { assignment, applied: proxy.assign(assignment) }
      await last.applied
    }
    return {
      assigned(changes) {
        const items = context.assigned()
        if (items !== undefined && wakesService(items, changes)) void assign()
      },
      async programmed() {
        await assign()
        await proxy.untilRequestsFinish()
      },
      routingChanged: () => void assign(),
      stop: () => bulkhead.clear(),
      leave: () => proxy.assign(undefined),
    }
  }
}

/** What cannot be converted stays as it was in `last`, except for the addresses that its tasks no longer have. */
function convert(
  context: FeatureContext,
  items: AssignedItems,
  last: HttpAssignment | undefined,
  pass: Pass,
): HttpAssignment | undefined {
  const convertEndpoint = (endpoint: TaskEndpoint): readonly HttpEndpoint[] =>
    pass.attempt({ type: 'service', id: endpoint.serviceId }, () => [toHttpEndpoint(endpoint)]) ??
    (last?.endpoints.get(endpoint.serviceId) ?? []).filter((each) => isSameEndpoint(each, endpoint))
  const result = pass.attempt({ type: 'node', id: context.nodeId }, () => ({
    assignment: httpAssignment(items, context.silentNodes(), convertEndpoint),
  }))
  if (result !== undefined) return result.assignment
  if (last === undefined) return undefined
  const byTask = Map.groupBy(items.endpoints.values(), ({ taskId }) => taskId)
  const isAssigned = (each: HttpEndpoint): boolean =>
    byTask.get(each.taskId ?? '')?.some((endpoint) => isSameEndpoint(each, endpoint)) === true
  return { ...last, endpoints: new Map(last.endpoints.entries().map(([id, all]) => [id, all.filter(isAssigned)])) }
}

const isSameEndpoint = (known: HttpEndpoint, { taskId, address }: TaskEndpoint): boolean =>
  known.taskId === taskId && address.startsWith(`${known.address}/`)
