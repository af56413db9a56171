/** Lets gRPC clients connect to a manager's control port. */
import { ChannelCredentials, type ChannelOptions } from '@grpc/grpc-js'
import { createSecureContext } from 'node:tls'
import type { NodeCredentials } from './credentials.ts'
import { MANAGER_UNIT, type ExpectedIdentity } from './identity.ts'
import { createServerCheck, toSecureOptions } from './tls.ts'

/** gRPC needs a server name, and an IP address is not allowed as one. */
export const MANAGER_NAME_OPTIONS: ChannelOptions = {
  'grpc.ssl_target_name_override': MANAGER_UNIT,
  'grpc.default_authority': MANAGER_UNIT,
}

/** Returns channel credentials that accept only a manager of this node's cluster. */
export function managerChannelCredentials(
  credentials: NodeCredentials,
  expected: Pick<ExpectedIdentity, 'clusterId'> = {},
): ChannelCredentials {
  return ChannelCredentials.createFromSecureContext(createSecureContext(toSecureOptions(credentials)), {
    checkServerIdentity: createServerCheck(credentials, { ...expected, role: 'manager' }),
  })
}
