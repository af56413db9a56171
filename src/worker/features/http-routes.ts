/** Gives the node's HTTP proxy its routes, certificates and tasks. */
import { isDeepStrictEqual } from 'node:util'
import type { AssignedProxy, HttpAssignment } from '../../ingress/contract.ts'
import { httpAssignment, wakesService } from '../network/cluster-state.ts'
import type { CreateWorkerFeature } from './contract.ts'

export function httpRoutes(proxy: AssignedProxy): CreateWorkerFeature {
  return (context) => {
    let last: { readonly assignment: HttpAssignment | undefined; readonly applied: Promise<void> } | undefined
    const assign = async (): Promise<void> => {
      const items = context.routed()
      if (items === undefined) return
      const assignment = httpAssignment(items, context.silentNodes())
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
      leave: () => proxy.assign(undefined),
    }
  }
}
