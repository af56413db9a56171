/** Handlers for GetCluster and UpdateCluster. Replies contain no keys. */
import type { Clock } from '../../shared/base/clock.ts'
import { failedPrecondition, invalidArgument, notFound } from '../../shared/base/errors.ts'
import { LIMITS, requireWithinLimit } from '../../shared/base/limits.ts'
import type { Random } from '../../shared/base/random.ts'
import type { ControlService, UpdateClusterRequest } from '../../../proto/gen/control.ts'
import { ClusterSpec, type Cluster, type JoinTokens, type RootCa } from '../../../proto/gen/objects.ts'
import { MIN_CERTIFICATE_LIFE_MS } from '../ca/issuance.ts'
import { changedRoot } from '../ca/root-change.ts'
import { newJoinToken, newUnlockKey } from '../ca/tokens.ts'
import type { CredentialSource } from '../../shared/peer/credentials.ts'
import type { Handlers } from '../rpc/contract.ts'
import type { ReadView, Store } from '../store/contract.ts'
import { outOfSequence, requireSpecSeen } from '../store/spec-lock.ts'
import { completeSpec } from './cluster-objects.ts'

/** A shorter period would overload a manager with thousands of nodes. */
const MIN_HEARTBEAT_NS = 100e6
/** With a longer period, the failure of a node would be detected much too late. */
const MAX_HEARTBEAT_NS = 3_600e9

export interface ClusterHandlerComponents {
  readonly store: Store
  readonly random: Random
  readonly clock: Clock
  /** Credentials for calls to an external CA; absent if there can be none. */
  readonly credentials?: CredentialSource
}

export type ClusterHandlers = Pick<Handlers<typeof ControlService>, 'getCluster' | 'updateCluster'>

export function createClusterHandlers(components: ClusterHandlerComponents): ClusterHandlers {
  const { store, random, clock, credentials } = components
  const roots = { random, nowMs: () => clock.wallMs(), ...(credentials ? { credentials } : {}) }
  return {
    getCluster: async ({ reference }) => withoutKeys(store.view((view) => clusterOf(view, reference))),
    updateCluster: async (request, { signal }) => {
      const seen = store.view((view) => clusterOf(view, ''))
      const spec = completeSpec(request.spec ?? seen.spec)
      checkSpec(spec, seen.spec)
      const rootCa = await changedRoot(roots, seen, spec)
      await store.update((view) => {
        const cluster = clusterOf(view, '')
        // `rootCa` was computed from `seen`, outside this transaction. It is out of date if the cluster has changed.
        if (cluster.meta?.version !== seen.meta?.version) throw outOfSequence()
        requireSpecSeen(cluster.meta, request.version)
        view.update('cluster', updatedCluster(cluster, { ...request, spec }, rootCa, random))
      }, signal)
      return withoutKeys(store.view((view) => clusterOf(view, '')))
    },
  }
}

/** Returns the single cluster object. '' and 'default' also refer to it. */
function clusterOf(view: ReadView, reference: string): Cluster {
  const cluster = view.cluster()
  if (!cluster) throw failedPrecondition('no-cluster', 'this manager has no cluster yet')
  if (reference !== '' && reference !== 'default' && !cluster.id.startsWith(reference)) {
    throw notFound('cluster-not-found', `cluster ${reference} not found`)
  }
  return cluster
}

function withoutKeys(cluster: Cluster): Cluster {
  return {
    ...cluster,
    unlockKey: '',
    backup: undefined,
    alerts: undefined,
    ...(cluster.api && { api: { ...cluster.api, caKeyPem: '' } }),
    ...(cluster.rootCa
      ? {
          rootCa: {
            ...cluster.rootCa,
            keyPem: '',
            rotation: cluster.rootCa.rotation && { ...cluster.rootCa.rotation, keyPem: '' },
          },
        }
      : {}),
    ...(cluster.spec ? { spec: { ...cluster.spec, signingCaKeyPem: '' } } : {}),
  }
}

function updatedCluster(
  cluster: Cluster,
  request: UpdateClusterRequest & { readonly spec: ClusterSpec },
  root: RootCa,
  random: Random,
): Cluster {
  const { spec } = request
  return {
    ...cluster,
    // From now on these are stored in `rootCa`.
    spec: { ...spec, signingCaCertificatePem: '', signingCaKeyPem: '' },
    rootCa: { ...root, joinTokens: rotatedTokens(root.joinTokens, root.certificatePem, request, random) },
    unlockKey: unlockKeyOf(cluster, spec, request.rotateUnlockKey, random),
  }
}

function rotatedTokens(
  tokens: JoinTokens | undefined,
  rootPem: string,
  request: UpdateClusterRequest,
  random: Random,
): JoinTokens {
  return {
    worker: request.rotateWorkerToken || !tokens ? newJoinToken(rootPem, random) : tokens.worker,
    manager: request.rotateManagerToken || !tokens ? newJoinToken(rootPem, random) : tokens.manager,
  }
}

function unlockKeyOf(cluster: Cluster, spec: ClusterSpec, rotate: boolean, random: Random): string {
  if (!spec.autoLockManagers) return ''
  return cluster.unlockKey === '' || rotate ? newUnlockKey(random) : cluster.unlockKey
}

function checkLimits(spec: ClusterSpec, stored: ClusterSpec | undefined): void {
  const check = (field: string, what: string, limit: number, count: (each: ClusterSpec) => number | undefined): void =>
    requireWithinLimit({ field, what, limit }, count(spec) ?? 0, stored && count(stored))
  const { tasksOfSlot, logEntries, specBytes } = LIMITS
  check(
    'Orchestration.TaskHistoryRetentionLimit',
    'tasks in the history of a slot',
    tasksOfSlot,
    (each) => each.taskHistoryLimit,
  )
  check('Raft.SnapshotInterval', 'log entries between snapshots', logEntries, ({ raft }) => raft?.snapshotInterval)
  check(
    'Raft.LogEntriesForSlowFollowers',
    'log entries for slow followers',
    logEntries,
    ({ raft }) => raft?.logEntriesForSlowFollowers,
  )
  check('', 'bytes in the settings of the cluster', specBytes, (each) => ClusterSpec.encode(each).finish().length)
}

/**
 * Checks the spec. The errors name the field.
 * @throws invalid-argument `cluster-name`, `certificate-expiry-too-short`, `heartbeat-negative`,
 *   `heartbeat-period`, `raft-negative`, `raft-ticks`, `scheduler-strategy`, `external-ca-protocol`,
 *   `external-ca-url`, `limit-exceeded`
 */
export function checkSpec(spec: ClusterSpec, stored?: ClusterSpec): void {
  checkLimits(spec, stored)
  if (spec.annotations?.name !== 'default') throw invalidArgument('cluster-name', 'swarm spec must be named "default"')
  if (spec.nodeCertExpiryNs !== 0 && spec.nodeCertExpiryNs < MIN_CERTIFICATE_LIFE_MS * 1e6) {
    throw invalidArgument('certificate-expiry-too-short', 'minimum certificate expiry time is: 1h0m0s')
  }
  if (spec.heartbeatPeriodNs < 0)
    throw invalidArgument('heartbeat-negative', 'heartbeat time period cannot be a negative duration')
  if (
    spec.heartbeatPeriodNs !== 0 &&
    (spec.heartbeatPeriodNs < MIN_HEARTBEAT_NS || spec.heartbeatPeriodNs > MAX_HEARTBEAT_NS)
  ) {
    throw invalidArgument('heartbeat-period', 'heartbeat time period must be between 100ms and 1h0m0s', {
      facts: { field: 'Dispatcher.HeartbeatPeriod' },
    })
  }
  for (const [field, value] of Object.entries(spec.raft ?? {})) {
    if (value < 0)
      throw invalidArgument(
        'raft-negative',
        `raft: ${field.charAt(0).toUpperCase()}${field.slice(1)} must not be negative`,
      )
  }
  if (spec.raft && spec.raft.electionTick <= spec.raft.heartbeatTick && spec.raft.electionTick !== 0) {
    throw invalidArgument('raft-ticks', 'raft: ElectionTick must be greater than HeartbeatTick')
  }
  if (!['', 'binpack', 'spread', 'pack'].includes(spec.schedulerStrategy)) {
    throw invalidArgument(
      'scheduler-strategy',
      `unknown scheduling strategy "${spec.schedulerStrategy}": binpack, spread or pack`,
    )
  }
  for (const ca of spec.externalCas) {
    if (ca.protocol !== '' && ca.protocol !== 'cfssl')
      throw invalidArgument('external-ca-protocol', `unsupported external CA protocol "${ca.protocol}"`)
    if (!ca.url.startsWith('https://'))
      throw invalidArgument('external-ca-url', `the URL of an external CA must begin with https://, not "${ca.url}"`)
  }
}
