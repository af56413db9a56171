/** Connects containers to networks, and disconnects them. */
import { changeDurably } from '../context.ts'
import type { ContainerNetworks } from '../contract.ts'
import { connectNetwork, disconnectNetwork, leaveClusterNetworks, removeStaleEndpoint } from '../network/connections.ts'
import type { EngineParts } from '../parts.ts'
import { conflict } from '../../shared/base/errors.ts'

export function createContainerNetworks({ context, get }: EngineParts): ContainerNetworks {
  return {
    connectNetwork: async (reference, network, settings) =>
      changeDurably(context, get(reference), (container) => connectNetwork(context, container, network, settings)),
    leaveClusterNetworks: () => leaveClusterNetworks(context),

    async disconnectNetwork(reference, network, force) {
      if (force && context.containerIndex.find(reference) === undefined)
        return removeStaleEndpoint(context, reference, network)
      return changeDurably(context, get(reference), (container) =>
        disconnectNetwork(context, container, network, force),
      )
    },

    async dial(reference, port) {
      const { id, running, facts } = get(reference)
      const { plane } = context.options
      if (!running) throw conflict('container-not-running', `container ${facts.name} is not running`)
      const sandbox = facts.hostConfig.NetworkMode === 'host' ? undefined : plane.sandbox(id)
      if (sandbox === undefined)
        throw conflict(
          'shared-network',
          `${facts.name} uses the network of its host or of another container, so its ports are not its own`,
        )
      const socket = await plane.dial(sandbox, port)
      if (socket === undefined)
        throw conflict('port-closed', `nothing accepts connections on port ${port} in ${facts.name}`)
      return socket
    },

    findAttachedName(containerId, taskId) {
      const container = context.containerIndex.find(containerId)
      if (container === undefined) return undefined
      const isHeld = container.progress.attachments?.some((attachment) => attachment.taskId === taskId) === true
      return isHeld || container.attaching ? container.facts.name : undefined
    },
  }
}
