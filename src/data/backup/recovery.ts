/**
 * Implements `essaim backup restore --cluster`, which recovers a cluster from its backup target. Every step is
 * idempotent, so the command can be run again.
 */
import { ImageNeed, StartRestoreRequest, UpdateBackupsRequest, type RecoveryPlan } from '../../../proto/gen/backup.ts'
import { NodeState, type BackupRepository } from '../../../proto/gen/objects.ts'
import type { ClusterRestoreRequest, RecoveryMessage } from '../../shared/api-types/backups.ts'
import { sleep } from '../../shared/base/clock.ts'
import { isInFuture } from '../../shared/base/dates.ts'
import { failedPrecondition, invalidArgument, messageOf, notFound, permissionDenied } from '../../shared/base/errors.ts'
import { AUTOMATION_PAUSED_TEXT } from '../../shared/volumes/restore-notices.ts'
import type { RestoreParameters } from './contract.ts'
import { findItem } from './jobs.ts'
import { deriveSnapshotKey, parseRecoveryKey } from './keys.ts'
import type { Snapshot } from './restic.ts'
import { restoreVolumes, type RestoreComponents } from './restores.ts'
import { restoreHistory, type SavedHistoryComponents } from './saved-history.ts'
import { restoreImages, type SavedImageComponents } from './saved-images.ts'
import { chooseState, isCorruption, withStateFile, type SavedState } from './saved-states.ts'
import { STATE, TargetSession } from './session.ts'
import { hasWrongKey, listStates, locate, toTarget } from './settings.ts'
import { describeSpreading, type RestoredGroup } from './spreading.ts'
import { checkReachable, parseTargetAddress } from './target/index.ts'

export interface RecoveryComponents extends RestoreComponents, SavedImageComponents, SavedHistoryComponents {
  readonly swarm: { restore(request: RestoreParameters): Promise<string> }
  /** Reads the repositories and their backup lists from an `essaim swarm snapshot` file. */
  readRepositories(key: string, file: AsyncIterable<Uint8Array>): Promise<readonly BackupRepository[]>
}

const READY_POLL_MS = 100
const READY_TIMEOUT_MS = 120_000

/**
 * Restores the cluster's state, images, volumes and history. Yields a message for each item that was restored or is
 * missing. A failure to restore the state is thrown.
 *
 * @throws invalid-argument `bad-restore`, `invalid-recovery-key`, `bad-backup-target`; not-found `no-backup`;
 *   permission-denied `backup-key-wrong`; failed-precondition `already-in-swarm`; unavailable `backup-target`
 */
export async function* recoverCluster(
  components: RecoveryComponents,
  request: ClusterRestoreRequest & { readonly atMs: number },
  signal: AbortSignal,
): AsyncGenerator<RecoveryMessage> {
  const { control } = components
  const isContinued = components.nodeId() !== ''
  if (!isContinued) yield await restoreState(components, request, signal)
  const atMs = await useTarget(components, request, signal)
  if (atMs !== 0) await listAllBackups(components, signal)
  yield* restoreImages(components, ImageNeed.RUNS, signal)
  await untilReady(components, signal)
  const plan = await control.getRecoveryPlan({}, signal)
  if (isContinued && request.atMs !== 0 && plan.groups.length === 0)
    yield {
      Missing:
        '--at has no effect, because the state and the volumes are restored already; for another time, restore ' +
        'volumes by their names, or start again on a fresh machine',
    }
  const { restored, risks } = yield* restoreGroups(
    components,
    request.NoVolumes === true ? [] : plan.groups,
    atMs,
    signal,
  )
  yield* restoreImages(components, ImageNeed.STANDBY, signal)
  yield* recoverHistory(components, signal)
  for (const name of plan.withoutBackup)
    yield {
      Warning: `volume ${name} has no backup, so its tasks wait; "essaim volume rm --force ${name}" lets them start empty`,
    }
  for (const text of plan.unmetConstraints) yield { Warning: text }
  // These also cover the volumes that an interrupted run has restored.
  const { olderSchemas } = await control.getRecoveryPlan({}, signal)
  for (const text of olderSchemas) if (!risks.some((risk) => risk.includes(text))) yield { Warning: text }
  for (const text of risks) yield { Warning: text }
  if ((await control.getBackups({}, signal)).automationPaused) yield { Warning: AUTOMATION_PAUSED_TEXT }
  const advice = describeSpreading(restored)
  if (advice !== '') yield { Advice: advice }
}

/** Restores the volumes of lost nodes. Returns where they were put, and why their data may not fit the services. */
async function* restoreGroups(
  components: RecoveryComponents,
  groups: RecoveryPlan['groups'],
  atMs: number,
  signal: AbortSignal,
): AsyncGenerator<RecoveryMessage, { readonly restored: readonly RestoredGroup[]; readonly risks: readonly string[] }> {
  const before = await components.control.getBackups({}, signal)
  const isAmbiguous = (name: string): boolean =>
    before.items.filter(({ repository }) => repository?.volume?.name === name).length > 1
  const restored: RestoredGroup[] = []
  const risks: string[] = []
  for (const { repositories } of groups) {
    try {
      const volumes = await restoreVolumes(components, { ...StartRestoreRequest.create(), repositories, atMs }, signal)
      for (const { Name, Node, Time } of volumes) yield { Restored: `volume ${Name} on ${Node}, as of ${Time}` }
      risks.push(...volumes.flatMap(({ Warning }) => Warning ?? []))
      const { Name = '', Node: hostname = '' } = volumes[0] ?? {}
      const formerHostname = findItem(before, repositories[0] ?? '')?.repository?.volume?.hostname ?? ''
      restored.push({ reference: isAmbiguous(Name) ? `${Name}@${hostname}` : Name, hostname, formerHostname })
    } catch (error) {
      signal.throwIfAborted()
      yield { Missing: messageOf(error) }
    }
  }
  return { restored, risks }
}

async function* recoverHistory(components: RecoveryComponents, signal: AbortSignal): AsyncGenerator<RecoveryMessage> {
  const { control, workspace } = components
  const { target, recoveryKey = '' } = (await control.getBackups({}, signal)).settings ?? {}
  if (target === undefined) return
  try {
    await using session = await TargetSession.open({ target, recoveryKey, workspace, signal })
    const state = await restoreHistory(components, session, await listDatedStates(components, session, recoveryKey))
    if (state) yield { Restored: `the audit log and the history, as of ${new Date(state.timeMs).toISOString()}` }
  } catch (error) {
    signal.throwIfAborted()
    yield { Missing: `cannot restore the audit log and the history: ${messageOf(error)}` }
  }
}

/**
 * Starts a new cluster from a saved state, without writing to the target. The restored store itself marks the target as
 * read-only for this cluster: see `countRestores`.
 */
async function restoreState(
  components: RecoveryComponents,
  request: ClusterRestoreRequest & { readonly atMs: number },
  signal: AbortSignal,
): Promise<RecoveryMessage> {
  const { swarm, workspace } = components
  if (request.URL === undefined || request.RecoveryKey === undefined)
    throw invalidArgument('bad-restore', 'the target and the recovery key are required: --from URL --key-file FILE')
  const recoveryKey = parseRecoveryKey(request.RecoveryKey)
  const target = await toTarget(request)
  await checkReachable(parseTargetAddress(target.url))
  await using session = await TargetSession.open({ target, recoveryKey, workspace, signal })
  if (!(await session.exists(STATE))) throw notFound('no-backup', `${request.URL} has no backups of a cluster`)
  const states = await listDatedStates(components, session, recoveryKey).catch((error: unknown) => {
    throw hasWrongKey(error)
      ? permissionDenied('backup-key-wrong', `this recovery key does not open ${request.URL ?? ''}`)
      : error
  })
  const lists = request.atMs === 0 ? [] : await readNewestLists(components, session, recoveryKey, states)
  const state = chooseState(states, lists, request.atMs || Infinity)
  const {
    ListenAddr: listenAddr = '0.0.0.0:2377',
    AdvertiseAddr: advertiseAddr = '',
    DataPathAddr: dataPathAddr = '',
  } = request
  await withStateFile(session, workspace, state, (backup) =>
    swarm.restore({ listenAddr, advertiseAddr, dataPathAddr, key: deriveSnapshotKey(recoveryKey), backup }),
  )
  return {
    Restored: `services, secrets, configs, networks and certificates, as of ${new Date(state.timeMs).toISOString()}`,
  }
}

/**
 * Lists the saved states, oldest first.
 *
 * A state that was saved while the clock was ahead would wrongly sort as the newest. Its time is corrected from the
 * backup list of a state that was saved later, if such a state exists.
 */
async function listDatedStates(
  components: RecoveryComponents,
  session: TargetSession,
  recoveryKey: string,
): Promise<readonly Snapshot[]> {
  const states = await listStates(session)
  const past = states.filter(({ timeMs }) => !isInFuture(timeMs, components.clock.wallMs()))
  if (past.length === states.length) return states
  const lists = await readNewestLists(components, session, recoveryKey, past)
  const { backups = [], expired = [] } = lists.find(({ id }) => id === STATE) ?? {}
  const corrected = states
    .filter((state) => !past.includes(state) && !expired.includes(state.id))
    .map((state) => {
      const listed = backups.find(({ snapshotId }) => snapshotId === state.id)
      return listed ? { ...state, timeMs: Math.min(listed.timeMs, (past.at(-1)?.timeMs ?? 0) - 1) } : state
    })
  return [...past, ...corrected].sort((a, b) => a.timeMs - b.timeMs)
}

/**
 * Reads the backup lists from the newest readable state. Skips corrupt states, because restoring an older state must
 * still work when the newest state is corrupt.
 */
async function readNewestLists(
  { readRepositories, workspace }: RecoveryComponents,
  session: TargetSession,
  recoveryKey: string,
  states: readonly SavedState[],
): Promise<readonly BackupRepository[]> {
  for (const state of states.toReversed()) {
    try {
      return await withStateFile(session, workspace, state, (file) =>
        readRepositories(deriveSnapshotKey(recoveryKey), file),
      )
    } catch (error) {
      if (!isCorruption(error)) throw error
    }
  }
  return []
}

/**
 * Updates the store's backup lists from the newest saved state. An older state that was restored lacks the later
 * backups, and still lists backups that have since expired.
 */
async function listAllBackups(components: RecoveryComponents, signal: AbortSignal): Promise<void> {
  const { control, workspace } = components
  const { target, recoveryKey = '' } = (await control.getBackups({}, signal)).settings ?? {}
  if (target === undefined) return
  await using session = await TargetSession.open({ target, recoveryKey, workspace, signal })
  const states = await listDatedStates(components, session, recoveryKey)
  for (const value of await readNewestLists(components, session, recoveryKey, states)) {
    const results = [{ repository: value.id, outcome: { $case: 'listed', value } as const }]
    await control.recordBackups({ targetUrl: target.url, results }, signal)
  }
}

/**
 * Stores the target from the request in the restored cluster. The saved credentials may be outdated, and a directory
 * target is now on this node.
 *
 * Returns the time to restore, or 0 for the newest backups. This time is stored too, because the command may have to be
 * run again.
 */
async function useTarget(
  components: RecoveryComponents,
  request: ClusterRestoreRequest & { readonly atMs: number },
  signal: AbortSignal,
): Promise<number> {
  const { control } = components
  const { readOnly, settings } = await control.getBackups({}, signal)
  if (!readOnly) {
    const advice = 'use a machine that is in no cluster, or restore single volumes by their names'
    throw failedPrecondition('already-in-swarm', `this node is part of a cluster that makes its own backups; ${advice}`)
  }
  const recoveryTimeMs = request.atMs || (settings?.recoveryTimeMs ?? 0)
  const target =
    request.URL === undefined ? undefined : await locate(components, await toTarget(request, settings?.target), signal)
  await control.updateBackups(UpdateBackupsRequest.fromPartial({ target, recoveryTimeMs }), signal)
  return recoveryTimeMs
}

async function untilReady({ clock, control, nodeId }: RecoveryComponents, signal: AbortSignal): Promise<void> {
  const limited = AbortSignal.any([signal, AbortSignal.timeout(READY_TIMEOUT_MS)])
  while ((await control.getNode({ reference: nodeId() }, limited)).status?.state !== NodeState.READY)
    await sleep(clock, READY_POLL_MS, limited)
}
