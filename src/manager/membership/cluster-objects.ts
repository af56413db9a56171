/**
 * Creates the first objects of a cluster, and sets the defaults of its spec. The defaults are swarm's where it has
 * them.
 */
import { DEFAULT_HISTORY_LIMIT } from '../../shared/base/cluster-defaults.ts'
import { FEATURE_LEVEL } from '../../shared/base/feature-level.ts'
import type { Random } from '../../shared/base/random.ts'
import { ClusterSpec, Cluster, Node, NodeAvailability, NodeRole, IssuanceState } from '../../../proto/gen/objects.ts'
import { DEFAULT_CERTIFICATE_LIFE_MS } from '../ca/issuance.ts'
import { DEFAULT_HEARTBEAT_MS } from '../dispatcher/timings.ts'
import { newJoinToken, newUnlockKey } from '../ca/tokens.ts'

const DEFAULT_DATA_PATH_PORT = 4789
/**
 * Containers cannot reach machines that have an address of their overlay. So these ranges avoid the defaults of clouds,
 * VPNs, home routers, Kubernetes and Docker. They are private (RFC 1918), because applications trust proxies from
 * there. The second is for nodes that have a route to all of 10.0.0.0/8.
 */
const DEFAULT_ADDRESS_POOLS = ['10.72.0.0/13', '172.16.128.0/17']
const DEFAULT_SUBNET_SIZE = 24

/** Adds the defaults to a spec. Zero means the default for every number, except for the limit of the task history. */
export function completeSpec(spec: ClusterSpec | undefined): ClusterSpec {
  const given = spec ?? ClusterSpec.fromPartial({})
  const name = given.annotations?.name ?? ''
  return {
    ...given,
    annotations: { labels: {}, ...given.annotations, name: name === '' ? 'default' : name },
    taskHistoryLimit: spec?.taskHistoryLimit ?? DEFAULT_HISTORY_LIMIT,
    nodeCertExpiryNs:
      given.nodeCertExpiryNs === 0 && given.nodeCertExpiryMs === 0
        ? DEFAULT_CERTIFICATE_LIFE_MS * 1e6
        : given.nodeCertExpiryNs,
    heartbeatPeriodNs: given.heartbeatPeriodNs === 0 ? DEFAULT_HEARTBEAT_MS * 1e6 : given.heartbeatPeriodNs,
    raft: {
      snapshotInterval: orDefault(given.raft?.snapshotInterval, 10_000),
      keepOldSnapshots: given.raft?.keepOldSnapshots ?? 0,
      logEntriesForSlowFollowers: orDefault(given.raft?.logEntriesForSlowFollowers, 500),
      heartbeatTick: orDefault(given.raft?.heartbeatTick, 1),
      electionTick: orDefault(given.raft?.electionTick, 10),
    },
    schedulerStrategy: given.schedulerStrategy === '' ? 'binpack' : given.schedulerStrategy,
  }
}

function orDefault(value: number | undefined, fallback: number): number {
  return value === undefined || value === 0 ? fallback : value
}

export interface ClusterSeed {
  readonly clusterId: string
  readonly spec: ClusterSpec
  readonly rootCertificatePem: string
  /** '' with an external CA. */
  readonly rootKeyPem: string
  readonly defaultAddressPool: readonly string[]
  readonly subnetSize: number
  readonly dataPathPort: number
}

export function newCluster(seed: ClusterSeed, random: Random): Cluster {
  return Cluster.fromPartial({
    id: seed.clusterId,
    spec: seed.spec,
    rootCa: {
      certificatePem: seed.rootCertificatePem,
      keyPem: seed.rootKeyPem,
      joinTokens: {
        worker: newJoinToken(seed.rootCertificatePem, random),
        manager: newJoinToken(seed.rootCertificatePem, random),
      },
      lastForcedRotation: seed.spec.caForceRotate,
    },
    defaultAddressPool: [...(seed.defaultAddressPool.length === 0 ? DEFAULT_ADDRESS_POOLS : seed.defaultAddressPool)],
    subnetSize: seed.subnetSize === 0 ? DEFAULT_SUBNET_SIZE : seed.subnetSize,
    dataPathPort: seed.dataPathPort === 0 ? DEFAULT_DATA_PATH_PORT : seed.dataPathPort,
    unlockKey: seed.spec.autoLockManagers ? newUnlockKey(random) : '',
    featureLevel: FEATURE_LEVEL,
    // The first member has the Raft id 1.
    nextRaftId: 2,
  })
}

export interface FirstNode {
  readonly nodeId: string
  readonly certificatePem: string
  readonly raftId: number
  readonly address: string
  readonly availability: NodeAvailability
}

export function newFirstNode(first: FirstNode): Node {
  return Node.fromPartial({
    id: first.nodeId,
    spec: { annotations: { name: '', labels: {} }, desiredRole: NodeRole.MANAGER, availability: first.availability },
    role: NodeRole.MANAGER,
    manager: { raftId: first.raftId, address: first.address },
    certificate: { role: NodeRole.MANAGER, state: IssuanceState.ISSUED, certificatePem: first.certificatePem },
  })
}
