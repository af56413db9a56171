/** Substitutes for the network components of a manager. */
import { unavailable } from '../../../src/shared/base/errors.ts'
import { channelPair, type RelayConnector } from '../../../src/manager/dispatcher/index.ts'

export { RotatingCredentials } from '../../../src/manager/rpc/index.ts'
export type { RpcCaller, ManagerCaller, MountedService, ServiceDefinitionOf } from '../../../src/manager/rpc/index.ts'

/** The relay never connects, because there are no agents. */
export const unavailableManager: RelayConnector = {
  open() {
    const { near, far } = channelPair<never, never>()
    queueMicrotask(() => far.close(unavailable('no-relay', 'there is no relay here')))
    return near
  },
}
