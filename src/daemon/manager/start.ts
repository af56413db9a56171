/** Creates the configuration of this node's manager process. */
import type { NodeAddresses } from '../node/addresses.ts'
import type { SwarmOptions } from '../node/contract.ts'
import type { InitParameters } from '../../api/routes/swarm.ts'
import { raftPortFor } from '../../shared/base/cluster-defaults.ts'
import { joinHostPort } from '../../shared/base/host-port.ts'
import { encodeSpec, type BootstrapRequest, type ManagerConfiguration } from './configuration.ts'
import { ManagerSupervisor } from './supervisor.ts'

/** @param stateDir `<data-root>/swarm` */
export function toManagerConfiguration(
  { execRoot, logLevel, timings }: SwarmOptions,
  stateDir: string,
  addresses: NodeAddresses,
  start: ManagerConfiguration['start'],
): ManagerConfiguration {
  return {
    stateDir,
    socketPath: ManagerSupervisor.socketPath(execRoot),
    pidFile: ManagerSupervisor.pidFile(execRoot),
    logLevel,
    listen: addresses.listen,
    advertiseAddress: joinHostPort(addresses.advertise),
    raftPort: raftPortFor(addresses.listen.port),
    start,
    ...(timings ? { timings } : {}),
  }
}

export function toBootstrap(request: InitParameters): BootstrapRequest {
  const { defaultAddressPool, subnetSize, dataPathPort, availability } = request
  return {
    kind: 'bootstrap',
    specBase64: encodeSpec(request.spec),
    defaultAddressPool,
    subnetSize,
    dataPathPort,
    availability,
  }
}
