/** Connects containers to networks, and disconnects them. */
import type { ContainerNetworks } from '../contract.ts'
import { connectNetwork, disconnectNetwork, leaveClusterNetworks, removeStaleEndpoint } from '../network/connections.ts'
import type { EngineParts } from '../parts.ts'

export function createContainerNetworks({ context, get }: EngineParts): ContainerNetworks {
  return {
    connectNetwork: async (reference, network, settings) => connectNetwork(context, get(reference), network, settings),
    leaveClusterNetworks: () => leaveClusterNetworks(context),

    async disconnectNetwork(reference, network, force) {
      if (force && context.directory.find(reference) === undefined)
        return removeStaleEndpoint(context, reference, network)
      return disconnectNetwork(context, get(reference), network, force)
    },

    holdsAttachment(containerId, taskId) {
      const container = context.directory.find(containerId)
      return (
        container !== undefined &&
        (container.attaching ||
          (container.progress.attachments ?? []).some((attachment) => attachment.taskId === taskId))
      )
    },
  }
}
