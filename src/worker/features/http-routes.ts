/** Gives the node's HTTP proxy its routes, certificates and tasks. */
import type { AssignedProxy } from '../../ingress/contract.ts'
import { httpAssignment, wakesService } from '../network/cluster-state.ts'
import type { CreateWorkerFeature } from './contract.ts'

export function httpRoutes(proxy: AssignedProxy): CreateWorkerFeature {
  return (context) => {
    const assign = async (): Promise<void> => {
      const items = context.routed()
      if (items !== undefined) await proxy.assign(httpAssignment(items, context.silentNodes()))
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
