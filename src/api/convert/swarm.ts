/** Converts the swarm between the Engine API and the cluster object. */
import { X509Certificate } from 'node:crypto'
import { DEFAULT_HISTORY_LIMIT } from '../../shared/base/cluster-defaults.ts'
import { createdDateOf, updatedDateOf } from '../../shared/base/dates.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { LIMITS, requireWithinLimit } from '../../shared/base/limits.ts'
import type { ClusterInfo, Swarm, SwarmSpec } from '../../shared/api-types/cluster.ts'
import {
  ClusterSpec,
  type Cluster,
  type Driver,
  type ExternalCa,
  type PackageRepository,
} from '../../../proto/gen/objects.ts'
import { checkRepository } from '../../shared/api-types/maintenance.ts'
import { instant } from './nodes.ts'
import { toTlsInfo } from './tls-info.ts'

/** Returns the response of `GET /swarm`, which includes the join tokens. */
export function apiSwarm(cluster: Cluster): Swarm {
  const tokens = cluster.rootCa?.joinTokens
  return { ...apiClusterInfo(cluster), JoinTokens: { Worker: tokens?.worker ?? '', Manager: tokens?.manager ?? '' } }
}

export function apiClusterInfo(cluster: Cluster): ClusterInfo {
  return {
    ID: cluster.id,
    Version: { Index: cluster.meta?.version ?? 0 },
    CreatedAt: instant(createdDateOf(cluster.meta)),
    UpdatedAt: instant(updatedDateOf(cluster.meta)),
    Spec: apiSpec(cluster.spec ?? ClusterSpec.fromPartial({})),
    TLSInfo: toTlsInfo(
      cluster.rootCa?.certificatePem ?? '',
      cluster.rootCa?.rotation && new X509Certificate(cluster.rootCa.rotation.certificatePem),
    ),
    RootRotationInProgress: cluster.rootCa?.rotation !== undefined,
    DefaultAddrPool: cluster.defaultAddressPool,
    SubnetSize: cluster.subnetSize,
    DataPathPort: cluster.dataPathPort,
  }
}

function apiSpec(spec: ClusterSpec): SwarmSpec {
  return {
    Name: spec.annotations?.name ?? 'default',
    Labels: { ...spec.annotations?.labels },
    Orchestration: {
      TaskHistoryRetentionLimit: spec.taskHistoryLimit,
      SchedulerStrategy: spec.schedulerStrategy,
      ...(spec.noPressureRelief && { NoPressureRelief: true }),
      ...(spec.noImageCheck && { NoImageCheck: true }),
    },
    Raft: {
      SnapshotInterval: spec.raft?.snapshotInterval ?? 0,
      KeepOldSnapshots: spec.raft?.keepOldSnapshots ?? 0,
      LogEntriesForSlowFollowers: spec.raft?.logEntriesForSlowFollowers ?? 0,
      ElectionTick: spec.raft?.electionTick ?? 0,
      HeartbeatTick: spec.raft?.heartbeatTick ?? 0,
    },
    Dispatcher: { HeartbeatPeriod: spec.heartbeatPeriodNs },
    CAConfig: {
      NodeCertExpiry: certificateLifeNs(spec),
      ...(spec.externalCas.length > 0 ? { ExternalCAs: spec.externalCas.map(apiExternalCa) } : {}),
      ...(spec.caForceRotate === 0 ? {} : { ForceRotate: spec.caForceRotate }),
    },
    TaskDefaults: spec.defaultLogDriver
      ? { LogDriver: { Name: spec.defaultLogDriver.name, Options: { ...spec.defaultLogDriver.options } } }
      : {},
    EncryptionConfig: {
      AutoLockManagers: spec.autoLockManagers,
      ...(spec.encryptOverlays && { EncryptOverlays: true }),
    },
    ...(spec.repository && { Repository: { URL: spec.repository.url, Key: spec.repository.key } }),
  }
}

function apiExternalCa(ca: ExternalCa): {
  Protocol: string
  URL: string
  Options: Record<string, string>
  CACert: string
} {
  return {
    Protocol: ca.protocol === '' ? 'cfssl' : ca.protocol,
    URL: ca.url,
    Options: { ...ca.options },
    CACert: ca.caCertificatePem,
  }
}

/**
 * Merges a request into the current spec. Omitted fields do not change.
 * @throws invalid-argument `certificate-expiry`
 */
export function mergeSpec(before: ClusterSpec | undefined, given: SwarmSpec): ClusterSpec {
  const base = before ?? ClusterSpec.fromPartial({ taskHistoryLimit: DEFAULT_HISTORY_LIMIT })
  const ca = given.CAConfig ?? {}
  return {
    ...base,
    annotations: {
      name: given.Name ?? base.annotations?.name ?? '',
      labels: given.Labels ? { ...given.Labels } : { ...base.annotations?.labels },
    },
    taskHistoryLimit: given.Orchestration?.TaskHistoryRetentionLimit ?? base.taskHistoryLimit,
    schedulerStrategy: given.Orchestration?.SchedulerStrategy ?? base.schedulerStrategy,
    noPressureRelief: (given.Orchestration?.NoPressureRelief ?? base.noPressureRelief) || undefined,
    noImageCheck: (given.Orchestration?.NoImageCheck ?? base.noImageCheck) || undefined,
    raft: mergeRaft(base.raft, given.Raft ?? {}),
    heartbeatPeriodNs: unlessZero(given.Dispatcher?.HeartbeatPeriod, base.heartbeatPeriodNs),
    ...certificateLife(unlessZero(ca.NodeCertExpiry, certificateLifeNs(base))),
    externalCas: ca.ExternalCAs ? ca.ExternalCAs.map(toExternalCa) : base.externalCas,
    // The signing certificate and key are not taken from `base`, because they ask for one rotation of the CA. If the
    // request omits them, the CA does not change.
    signingCaCertificatePem: ca.SigningCACert ?? '',
    signingCaKeyPem: ca.SigningCAKey ?? '',
    caForceRotate: ca.ForceRotate ?? base.caForceRotate,
    defaultLogDriver: given.TaskDefaults?.LogDriver ? toDriver(given.TaskDefaults.LogDriver) : base.defaultLogDriver,
    autoLockManagers: given.EncryptionConfig?.AutoLockManagers ?? base.autoLockManagers,
    encryptOverlays: (given.EncryptionConfig?.EncryptOverlays ?? base.encryptOverlays) || undefined,
    repository: toRepository(given) ?? base.repository,
  }
}

/** @throws invalid-argument `bad-repository` */
export function toRepository({ Repository }: Pick<SwarmSpec, 'Repository'>): PackageRepository | undefined {
  if (!Repository) return undefined
  const { URL: url = '', Key: key = '' } = Repository
  checkRepository(url, key)
  return { url, key }
}

/** The limit of Go's int64. */
const MAX_DURATION_NS = 2 ** 63

type CertificateLife = Pick<ClusterSpec, 'nodeCertExpiryNs' | 'nodeCertExpiryMs'>

/**
 * Converts the lifetime of certificates. Numbers in the cluster object are limited to 53 bits, which is 104 days in
 * nanoseconds. Longer lifetimes are stored in milliseconds.
 */
function certificateLife(ns: number): CertificateLife {
  if (ns >= MAX_DURATION_NS)
    throw invalidArgument(
      'certificate-expiry',
      'CAConfig.NodeCertExpiry: the maximum certificate expiry time is 2562047h',
    )
  return Number.isSafeInteger(ns)
    ? { nodeCertExpiryNs: ns, nodeCertExpiryMs: 0 }
    : { nodeCertExpiryNs: 0, nodeCertExpiryMs: Math.round(ns / 1e6) }
}

function certificateLifeNs({ nodeCertExpiryNs, nodeCertExpiryMs }: CertificateLife): number {
  return nodeCertExpiryMs === 0 ? nodeCertExpiryNs : nodeCertExpiryMs * 1e6
}

type ApiRaft = NonNullable<SwarmSpec['Raft']>

function mergeRaft(before: ClusterSpec['raft'], given: ApiRaft): NonNullable<ClusterSpec['raft']> {
  return {
    snapshotInterval: unlessZero(given.SnapshotInterval, before?.snapshotInterval ?? 0),
    keepOldSnapshots: given.KeepOldSnapshots ?? before?.keepOldSnapshots ?? 0,
    logEntriesForSlowFollowers: unlessZero(given.LogEntriesForSlowFollowers, before?.logEntriesForSlowFollowers ?? 0),
    electionTick: unlessZero(given.ElectionTick, before?.electionTick ?? 0),
    heartbeatTick: unlessZero(given.HeartbeatTick, before?.heartbeatTick ?? 0),
  }
}

/** Returns `before` when `given` is missing or 0, as in dockerd. */
function unlessZero(given: number | undefined, before: number): number {
  return given === undefined || given === 0 ? before : given
}

function toExternalCa(ca: NonNullable<NonNullable<SwarmSpec['CAConfig']>['ExternalCAs']>[number]): ExternalCa {
  return {
    protocol: ca.Protocol ?? '',
    url: ca.URL ?? '',
    options: { ...ca.Options },
    caCertificatePem: ca.CACert ?? '',
  }
}

function toDriver(driver: {
  readonly Name?: string
  readonly Options?: Readonly<Record<string, string>> | null | undefined
}): Driver {
  return { name: driver.Name ?? '', options: { ...driver.Options } }
}

/**
 * Checks that the VXLAN port is in swarmkit's range. 0 means the default port.
 * @throws invalid-argument `data-path-port`
 */
export function checkDataPathPort(port: number): void {
  if (port !== 0 && (!Number.isInteger(port) || port < 1024 || port > 49_151)) {
    throw invalidArgument('data-path-port', `Datapath port number is not in valid range (1024-49151) : ${String(port)}`)
  }
}

/**
 * Checks that the pools are IPv4 networks in CIDR notation, and at least as large as the subnets to allocate from them.
 * @throws invalid-argument `subnet-size`, `address-pool`, `limit-exceeded`
 */
export function checkAddressPool(pools: readonly string[], subnetSize: number): void {
  requireWithinLimit({ field: 'DefaultAddrPool', what: 'address pools', limit: LIMITS.subnets }, pools.length)
  if (subnetSize !== 0 && (!Number.isInteger(subnetSize) || subnetSize < 1 || subnetSize > 29)) {
    throw invalidArgument('subnet-size', `subnet size is out of range: ${String(subnetSize)}`)
  }
  const size = subnetSize === 0 ? 24 : subnetSize
  for (const pool of pools) {
    const match = /^(\d{1,3})\.(\d{1,3})\.(\d{1,3})\.(\d{1,3})\/(\d{1,2})$/.exec(pool)
    const octets = match?.slice(1, 5).map(Number) ?? []
    const prefix = Number(match?.[5] ?? Number.NaN)
    if (octets.length !== 4 || octets.some((octet) => octet > 255) || !(prefix <= 32)) {
      throw invalidArgument('address-pool', `invalid CIDR address: ${pool}`)
    }
    if (prefix > size) {
      throw invalidArgument(
        'address-pool',
        `address pool ${pool} is smaller than the /${String(size)} subnets that are allocated from it`,
      )
    }
  }
}
