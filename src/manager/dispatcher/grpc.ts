/** Connects the dispatcher to gRPC: the services that it offers, and a follower's stream to the leader. */
import {
  DispatcherRelayService,
  DispatcherService,
  DispatcherRelayClient,
  type RelayDown,
  type RelayUp,
} from '../../../proto/gen/dispatcher.ts'
import { NodeRole } from '../../../proto/gen/objects.ts'
import { permissionDenied } from '../../shared/base/errors.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { managerChannelCredentials, managerChannelOptions } from '../rpc/client.ts'
import { mount, type CallContext, type MountedService } from '../rpc/contract.ts'
import type { CredentialSource } from '../../shared/peer/credentials.ts'
import { serverChannel, clientChannel, type Channel } from './channel.ts'
import type { PeerIdentity, Dispatcher, RelayConnector } from './contract.ts'

/** Returns the dispatcher's gRPC services, for a manager's control server. */
export function dispatcherServices(dispatcher: Dispatcher): readonly MountedService[] {
  return [
    mount(DispatcherService, {
      session: (stream, call) => dispatcher.session(serverChannel(stream, addressOf(call)), nodeCaller(call)),
      heartbeat: (stream, call) => dispatcher.heartbeat(serverChannel(stream, addressOf(call)), nodeCaller(call)),
    }),
    mount(DispatcherRelayService, {
      relay: (stream, call) => dispatcher.relay(serverChannel(stream, addressOf(call)), nodeCaller(call)),
    }),
  ]
}

/** Returns the calling node. A node can open only its own session, and only directly, not through another manager. */
function nodeCaller({ caller, forwardedBy }: CallContext): PeerIdentity {
  if (caller.kind !== 'node' || forwardedBy !== undefined) {
    throw permissionDenied('not-a-node', 'a node certificate is required to call the dispatcher')
  }
  return { nodeId: caller.nodeId, role: caller.role === 'manager' ? NodeRole.MANAGER : NodeRole.WORKER }
}

function addressOf({ caller }: CallContext): string {
  return caller.kind === 'node' ? caller.address : ''
}

/** Returns a connector that opens a follower's stream to the leader's dispatcher, with mutual TLS. */
export function grpcRelay(
  components: { readonly credentials: CredentialSource; readonly logger: Logger },
  options: { readonly clusterId: string },
): RelayConnector {
  return {
    open(leader): Channel<RelayDown, RelayUp> {
      const credentials = managerChannelCredentials(components.credentials.current(), options)
      const client = new DispatcherRelayClient(leader.address, credentials, managerChannelOptions())
      const call = client.relay()
      call.on('close', () => client.close())
      return clientChannel<RelayDown, RelayUp>(call, (error) =>
        components.logger.debug({ leader: leader.nodeId, error }, 'relay connection to the leader lost'),
      )
    },
  }
}
