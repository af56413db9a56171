/** Creates the parts of a manager that has its place in the Raft group. `ManagerHost` starts and stops them. */
import path from 'node:path'
import type { Clock } from '../../shared/base/clock.ts'
import { dataLoss } from '../../shared/base/errors.ts'
import type { Faults } from '../../shared/base/faults.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { Random } from '../../shared/base/random.ts'
import { fetchCertificateStatus, isValidAt, RenewalLoop } from '../../manager/ca/index.ts'
import { createManager, type Manager } from '../../manager/index.ts'
import type { RaftEvents, RaftNode, RaftSettings, StateMachine } from '../../manager/raft/contract.ts'
import { grpcRelay } from '../../manager/dispatcher/index.ts'
import {
  ChannelManagerCaller,
  ControlServer,
  type RotatingCredentials,
  type NodeCredentials,
} from '../../manager/rpc/index.ts'
import { otherManagersOf, type ManagerConfiguration } from './configuration.ts'
import type { HeapGrowth } from '../process/heap-growth.ts'
import type { GroupAdmission } from './group-entry.ts'
import { nextCertificate } from './renewal.ts'
import type { ManagerSecrets } from './secrets.ts'
import { RemovalWatch, type AskStatus } from './removal.ts'

interface AssemblyParts {
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
  readonly faults: Faults
  readonly configuration: ManagerConfiguration
  readonly secrets: ManagerSecrets
  readonly heap: HeapGrowth
  createRaft(settings: RaftSettings, machine: StateMachine, events: RaftEvents): RaftNode
}

export interface RunningManager {
  readonly credentials: RotatingCredentials
  readonly manager: Manager
  readonly control: ControlServer
  readonly callers: ChannelManagerCaller
  readonly renewal: RenewalLoop
  readonly removal: RemovalWatch
}

/** @throws data-loss `certificate-missing` */
export function assemble(
  parts: AssemblyParts,
  entry: GroupAdmission,
  events: { onFatal(error: Error): void; onRemoved(): void },
  forceNewCluster: boolean,
): RunningManager {
  const { clock, random, logger, faults, configuration } = parts
  const { credentials, identity } = parts.secrets
  if (!credentials || !identity)
    throw dataLoss('certificate-missing', 'this manager has no certificate: leave the swarm and join again')
  const { nodeId, clusterId } = identity
  const { recoveredAtMs } = entry
  const callers = new ChannelManagerCaller({ credentials }, { clusterId })
  const relay = grpcRelay({ credentials, logger }, { clusterId })
  const createRaft = (machine: StateMachine, raftEvents: RaftEvents): RaftNode => {
    const settings = toRaftSettings(configuration, entry, credentials.current(), clusterId)
    return parts.createRaft(settings, parts.heap.restoringFast(machine), raftEvents)
  }
  const manager = createManager(
    { clock, random, logger, faults, credentials, managers: callers, relay, createRaft, events },
    {
      nodeId,
      clusterId,
      address: configuration.advertiseAddress,
      recoveredAtMs,
      demoteOthers: forceNewCluster || entry.restored !== undefined,
      ...(entry.seed ? { seed: entry.seed } : {}),
      ...(entry.restored ? { firstNode: entry.restored } : {}),
    },
  )
  const control = createControlServer(parts, manager, credentials, clusterId)
  const askStatus: AskStatus = (addresses, signal) =>
    fetchCertificateStatus(addresses, credentials.current(), clusterId, signal)
  const otherManagers = () => otherManagersOf(configuration)
  const removal = new RemovalWatch(
    { ...parts, raft: manager.raft, askStatus, otherManagers, onRemoved: () => events.onRemoved() },
    { recoveredAtMs },
  )
  return { credentials, manager, control, callers, renewal: createRenewalLoop(parts, manager), removal }
}

function createControlServer(
  { clock, logger, faults, configuration: { listen } }: AssemblyParts,
  manager: Manager,
  credentials: RotatingCredentials,
  clusterId: string,
): ControlServer {
  return new ControlServer(
    {
      credentials,
      clock,
      logger,
      faults,
      leaderProxy: manager.leaderProxy,
      services: [manager.control, ...manager.services],
      isRemoved: (nodeId) => manager.isRemoved(nodeId),
      roleOf: (nodeId) => manager.roleOf(nodeId),
    },
    { host: listen.host, port: listen.port, clusterId },
  )
}

function createRenewalLoop({ clock, random, logger, secrets }: AssemblyParts, manager: Manager): RenewalLoop {
  return new RenewalLoop({
    clock,
    random,
    logger,
    certificatePem: () => secrets.credentials?.current().certificate ?? '',
    async renew(signal) {
      const { credentials, identity } = secrets
      if (!credentials || !identity) return
      // A certificate that is not valid now needs two rounds. The manager first signs a temporary one for itself, and
      // then uses it to request the real one from the cluster.
      for (let left = isValidAt(credentials.current().certificate, clock.wallMs()) ? 1 : 2; left > 0; left -= 1) {
        const parts = { clock, random, logger, manager }
        await secrets.renew(await nextCertificate(parts, credentials.current(), identity, signal))
      }
    },
  })
}

function toRaftSettings(
  { stateDir, listen, raftPort, timings }: ManagerConfiguration,
  { self, start, recoveredAtMs, keys }: GroupAdmission,
  credentials: NodeCredentials,
  clusterId: string,
): RaftSettings {
  return {
    self,
    start,
    recoveredAtMs,
    keys,
    dir: path.join(stateDir, 'raft'),
    listen: { host: listen.host, port: raftPort },
    credentials: raftCredentials(credentials),
    peerPolicy: { clusterId },
    ...(timings ? { timings } : {}),
  }
}

export function raftCredentials({ ca, certificate, privateKey }: NodeCredentials): NodeCredentials {
  return { ca, certificate, privateKey }
}
