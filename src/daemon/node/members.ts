/** Lets the peer layer of a manager read the cluster's nodes. */
import { NodeState, type Node } from '../../../proto/gen/objects.ts'
import type { ControlClient } from '../../api/control-client.ts'
import { hasClass } from '../../shared/base/errors.ts'
import type { NodeContact, Membership } from '../../shared/peer/index.ts'

export function storeMembership(control: Pick<ControlClient, 'getNode' | 'listNodes'>): Omit<Membership, 'assigned'> {
  return {
    async find(nodeId, signal) {
      try {
        const node = await control.getNode({ reference: nodeId }, signal)
        // A reference also matches host names, which each node chooses itself.
        return node.id === nodeId ? toContact(node) : undefined
      } catch (error) {
        if (hasClass(error, 'not-found', 'invalid-argument')) return undefined
        throw error
      }
    },
    async list(signal) {
      const { nodes } = await control.listNodes({ filters: {} }, signal)
      return nodes.map((node) => ({ ...toContact(node), isDown: node.status?.state === NodeState.DOWN }))
    },
  }
}

function toContact({ id, description }: Node): NodeContact {
  return { nodeId: id, hostname: description?.hostname ?? id, peerAddress: description?.peerAddress ?? '' }
}
