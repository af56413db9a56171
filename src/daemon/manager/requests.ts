/** The calls that essaimd makes to the manager process on the same machine. */
import { bestEffort } from '../../shared/base/best-effort.ts'
import { EssaimError, ignoreFailedRequest } from '../../shared/base/errors.ts'
import { ControlService } from '../../../proto/gen/control.ts'
import { LocalManagerService, ManagerPhase, type ManagerMetrics, type ManagerState } from '../../../proto/gen/local.ts'
import { NodeRole, Reachability, type Cluster } from '../../../proto/gen/objects.ts'
import { swarmLocked } from '../../manager/ca/index.ts'
import type { NodeCredentials } from '../../manager/rpc/index.ts'
import { isEncrypted } from '../../overlay/plan/model.ts'
import type { ManagerSupervisor } from './supervisor.ts'
import { joinTimeout, type ManagerCounts } from '../node/refusals.ts'

/** Short, because a user waits for the response. */
const INFO_TIMEOUT_MS = 2_000
/** A process that hangs must not delay its own restart for long. */
const KEY_TIMEOUT_MS = 5_000
/** essaimd holds the unlock key in memory for at most this time. */
const RESTART_TIMEOUT_MS = 60_000

const SETTLED: readonly ManagerPhase[] = [
  ManagerPhase.RUNNING,
  ManagerPhase.FAILED,
  ManagerPhase.LOCKED,
  ManagerPhase.REMOVED,
]

/**
 * Waits until the manager serves or was removed from the Raft group.
 * @throws the manager's error; `swarm-locked`; `swarm-join-timeout` after `limitMs`; the reason of `stopping`
 */
export async function untilServing(
  supervisor: ManagerSupervisor,
  limitMs: number,
  stopping: AbortSignal,
): Promise<void> {
  const limit = AbortSignal.timeout(limitMs)
  let state: ManagerState
  try {
    state = await supervisor.waitFor(({ phase }) => SETTLED.includes(phase), AbortSignal.any([limit, stopping]))
  } catch (error) {
    if (!limit.aborted) throw error
    const { failure } = supervisor
    throw failure === ''
      ? joinTimeout()
      : new EssaimError({ class: 'internal', code: 'manager-not-started', message: failure })
  }
  if (state.phase === ManagerPhase.LOCKED) throw swarmLocked()
  if (state.phase === ManagerPhase.FAILED) {
    throw new EssaimError({ class: 'internal', code: state.errorCode, message: state.error })
  }
}

/**
 * Stops the manager's process for a planned restart. If it is unlocked, the next process is unlocked too.
 * @returns `unlocked` resolves when that is done. It never rejects: after a failure, the manager asks for its key
 */
export async function stopForRestart(
  supervisor: ManagerSupervisor,
  options: { readonly transferLeadership: boolean },
): Promise<{ readonly unlocked: Promise<void> }> {
  const asked =
    supervisor.state && supervisor.call(LocalManagerService.getUnlockKey, {}, AbortSignal.timeout(KEY_TIMEOUT_MS))
  const { unlockKey = '' } = (await asked?.catch(ignoreFailedRequest)) ?? {}
  await supervisor.stop(options)
  const unlock = async (): Promise<void> => {
    if (unlockKey === '') return
    const limit = AbortSignal.timeout(RESTART_TIMEOUT_MS)
    await supervisor.waitFor(({ phase }) => phase !== ManagerPhase.STARTING, limit)
    await supervisor.call(LocalManagerService.unlock, { unlockKey })
    await supervisor.waitFor(({ phase }) => phase !== ManagerPhase.LOCKED, limit)
  }
  return { unlocked: bestEffort('unlock the restarted manager', unlock) }
}

/** Returns the manager's ids and its current certificate. */
export async function identityOfManager(
  supervisor: Pick<ManagerSupervisor, 'call'>,
): Promise<{ readonly nodeId: string; readonly clusterId: string; readonly credentials: NodeCredentials }> {
  const { nodeId, clusterId, rootCaPem, certificatePem, privateKeyPem } = await supervisor.call(
    LocalManagerService.getIdentity,
    {},
  )
  return { nodeId, clusterId, credentials: { ca: rootCaPem, certificate: certificatePem, privateKey: privateKeyPem } }
}

/** Returns the cluster object from the leader. Undefined if the manager does not serve or does not respond in time. */
export function clusterSeenBy(supervisor: ManagerSupervisor): Promise<Cluster | undefined> {
  return askIfServing(supervisor, (signal) => supervisor.call(ControlService.getCluster, { reference: '' }, signal))
}

/** Returns whether an overlay is not encrypted. Undefined if the manager does not serve or does not respond in time. */
export function hasPlainOverlay(supervisor: ManagerSupervisor): Promise<boolean | undefined> {
  return askIfServing(supervisor, async (signal) => {
    const { networks } = await supervisor.call(ControlService.listNetworks, { filters: {} }, signal)
    return networks.some(({ spec }) => {
      const { name = '', options = {} } = spec?.driver ?? {}
      const driver = name || 'overlay'
      return driver === 'overlay' && !isEncrypted({ driver, options })
    })
  })
}

/** Returns undefined if the manager does not serve or does not respond in time. */
export function fetchMetrics(supervisor: ManagerSupervisor): Promise<ManagerMetrics | undefined> {
  return askIfServing(supervisor, (signal) => supervisor.call(LocalManagerService.getMetrics, {}, signal))
}

/**
 * Returns the number of managers in the cluster. Undefined if the manager does not serve or does not respond in time.
 */
export function managerCounts(supervisor: ManagerSupervisor): Promise<ManagerCounts | undefined> {
  return askIfServing(supervisor, async (signal) => {
    const { nodes } = await supervisor.call(ControlService.listNodes, { filters: {} }, signal)
    const managers = nodes.filter((node) => node.role === NodeRole.MANAGER && node.manager)
    const reachable = managers.filter((node) => node.manager?.reachability === Reachability.REACHABLE)
    return { voters: managers.length, reachable: reachable.length }
  })
}

async function askIfServing<T>(
  supervisor: ManagerSupervisor,
  ask: (signal: AbortSignal) => Promise<T>,
): Promise<T | undefined> {
  if (supervisor.state?.phase !== ManagerPhase.RUNNING) return undefined
  return await ask(AbortSignal.timeout(INFO_TIMEOUT_MS)).catch(ignoreFailedRequest)
}
