/** Connects containers to networks, and disconnects them. */
import { changeDurably } from '../context.ts'
import type { ContainerNetworks } from '../contract.ts'
import { connectNetwork, disconnectNetwork, leaveClusterNetworks, removeStaleEndpoint } from '../network/connections.ts'
import type { EngineParts } from '../parts.ts'

export function createContainerNetworks({ context, get }: EngineParts): ContainerNetworks {
  return {
    connectNetwork: async (reference, network, settings) =>
      changeDurably(context, get(reference), (container) => connectNetwork(context, container, network, settings)),
    leaveClusterNetworks: () => leaveClusterNetworks(context),

    async disconnectNetwork(reference, network, force) {
      if (force && context.directory.find(reference) === undefined)
        return removeStaleEndpoint(context, reference, network)
      return changeDurably(context, get(reference), (container) =>
        disconnectNetwork(context, container, network, force),
      )
    },

    findAttachedName(containerId, taskId) {
      const container = context.directory.find(containerId)
      if (container === undefined) return undefined
      const isHeld = container.progress.attachments?.some((attachment) => attachment.taskId === taskId) === true
      return isHeld || container.attaching ? container.facts.name : undefined
    },
  }
}
