/** Implements `essaim backup enable`. */
import { lookup } from 'node:dns/promises'
import { isDeepStrictEqual } from 'node:util'
import { UpdateBackupsRequest } from '../../../proto/gen/backup.ts'
import { BackupSettings, BackupTarget } from '../../../proto/gen/objects.ts'
import type { BackupEnableReply, BackupEnableRequest, BackupTargetRequest } from '../../shared/api-types/backups.ts'
import type { ControlClient } from '../../shared/peer/control-client.ts'
import { bestEffort } from '../../shared/base/best-effort.ts'
import { failedPrecondition, ignoreFailedLookup, invalidArgument, messageOf } from '../../shared/base/errors.ts'
import { systemRandom } from '../../shared/base/ids.ts'
import { runProgram } from '../../shared/base/program.ts'
import type { PlannedBackups } from './contract.ts'
import { createRecoveryKey } from './keys.ts'
import { STATE, TargetSession } from './session.ts'
import { checkReachable, parseTargetAddress, scanHostKeys } from './target/index.ts'
import type { Workspace } from './workspace.ts'

export interface SettingsComponents {
  readonly control: ControlClient
  readonly workspace: Workspace
  /** This node's id; '' outside a cluster. */
  nodeId(): string
}

/** The names that `stat` prints for file systems whose data is on other machines. */
const REMOTE_FILESYSTEMS = /^(nfs|cifs|smb|ceph|fuse$|lustre|afs|v9fs)/
const STAT_TIMEOUT_MS = 30_000

/**
 * Checks the target, creates its first repository if necessary, and stores the backup settings.
 *
 * @throws invalid-argument `bad-backup-setting`, `bad-backup-target`; failed-precondition `backup-target-taken`;
 *   unavailable `backup-target`
 */
export async function enableBackups(
  components: SettingsComponents,
  request: BackupEnableRequest,
  signal: AbortSignal,
): Promise<BackupEnableReply> {
  const { control, workspace } = components
  const { change, given } = splitRequest(request)
  const { takeOver } = change
  const current = (await control.updateBackups({ ...change, dryRun: true }, signal)).settings?.target
  if (current !== undefined && Object.keys(given).length === 0) {
    if (takeOver) await removeLostLocks(components, current, signal)
    return control.updateBackups(change, signal).then(() => ({}))
  }
  const target = await locate(components, await toTarget(given, current), signal)
  // Store the key before using it, so that an interruption cannot leave a repository whose key is lost.
  const keyOnly = UpdateBackupsRequest.fromPartial({ recoveryKey: createRecoveryKey(systemRandom) })
  const recoveryKey = (await control.updateBackups(keyOnly, signal)).settings?.recoveryKey ?? ''
  await using session = await TargetSession.open({ target, recoveryKey, workspace, signal })
  const isNew = await isEmptyTarget(session, target)
  if (isNew) await session.prepare(STATE)
  if (takeOver) await removeLostLocks(components, target, signal)
  await control.updateBackups({ ...change, target, forgetBackups: isNew }, signal)
  return {
    ...(current === undefined && { RecoveryKey: recoveryKey }),
    ...(current !== undefined && isNew && { FormerURL: current.url }),
    ...(given.HostKey === undefined && target.hostKeys !== (current?.hostKeys ?? '') && { HostKey: target.hostKeys }),
  }
}

/**
 * Returns the settings that `enableBackups` would store. It opens the target only if that changes, and writes nothing.
 * @throws the errors of `enableBackups`
 */
export async function planBackups(
  components: SettingsComponents,
  request: BackupEnableRequest,
  signal: AbortSignal,
): Promise<PlannedBackups> {
  const { control, workspace } = components
  const { change, given } = splitRequest(request)
  // A restored cluster may not enable its backups yet, but can compare their settings.
  const dryRun = { ...change, enabled: undefined, dryRun: true }
  const { settings = BackupSettings.create() } = await control.updateBackups(dryRun, signal)
  const { schedule = settings.schedule, keep = settings.keep, testsOff = settings.testsOff } = change
  const scheduleSet = settings.scheduleSet || change.schedule !== undefined
  const target = await toTarget(given, settings.target)
  if (!isDeepStrictEqual(target, settings.target)) {
    const recoveryKey = settings.recoveryKey || createRecoveryKey(systemRandom)
    const located = await locate(components, target, signal)
    await using session = await TargetSession.open({ target: located, recoveryKey, workspace, signal })
    await isEmptyTarget(session, target)
  }
  return { before: settings.target, after: { ...settings, target, schedule, scheduleSet, keep, testsOff } }
}

function splitRequest(request: BackupEnableRequest): { change: UpdateBackupsRequest; given: BackupTargetRequest } {
  const { Schedule: schedule, Keep: keep, TakeOver: takeOver = false, Tests: tests, ...given } = request
  if (tests !== undefined && tests !== 'weekly' && tests !== 'off')
    throw invalidArgument('bad-backup-setting', `invalid value "${tests}" for Tests; use weekly or off`)
  const testsOff = tests === undefined ? undefined : tests === 'off'
  return { change: { ...UpdateBackupsRequest.create(), enabled: true, schedule, keep, takeOver, testsOff }, given }
}

/** @throws failed-precondition `backup-target-taken` if it has the backups of another cluster */
async function isEmptyTarget(session: TargetSession, target: BackupTarget): Promise<boolean> {
  if (!(await session.exists(STATE))) return true
  await listStates(session).catch((error: unknown) =>
    Promise.reject(hasWrongKey(error) ? takenError(target) : (error as Error)),
  )
  return false
}

/**
 * Removes the locks of the lost cluster, which would fail backups and prunes for 30 minutes. That is safe only now: the
 * user has said that the old cluster is gone, and this one does not write yet. If it fails, each job's
 * `TargetSession.prepare` removes them after that time.
 */
async function removeLostLocks(
  { control, workspace }: SettingsComponents,
  target: BackupTarget,
  signal: AbortSignal,
): Promise<void> {
  const { readOnly, items, settings } = await control.getBackups({}, signal)
  if (!readOnly) return
  await bestEffort('remove the locks of the lost cluster', async () => {
    await using session = await TargetSession.open({
      target,
      recoveryKey: settings?.recoveryKey ?? '',
      workspace,
      signal,
    })
    for (const id of items.flatMap(({ repository }) => repository?.id ?? []))
      for (const { name } of await session.target.list(`${id}/locks`))
        await session.target.remove(`${id}/locks/${name}`)
  })
}

export const listStates = (session: TargetSession) => session.withRestic(STATE, 'read', (restic) => restic.snapshots())
export const hasWrongKey = (error: unknown): boolean => messageOf(error).includes('wrong password')

function takenError({ url }: BackupTarget): Error {
  const advice = 'choose another path, or restore that cluster with "essaim backup restore --cluster"'
  return failedPrecondition('backup-target-taken', `${url} has the backups of another cluster; ${advice}`)
}

/**
 * Builds the target's settings from a request. Omitted credentials keep their current values only if the URL is
 * unchanged, so that they are never sent to another server.
 *
 * @throws invalid-argument `bad-backup-target`; unavailable `backup-target`
 */
export async function toTarget(given: BackupTargetRequest, current?: BackupTarget): Promise<BackupTarget> {
  const url = given.URL ?? current?.url
  if (url === undefined) throw invalidArgument('bad-backup-target', 'a backup target is required: --to URL')
  const address = parseTargetAddress(url)
  const kept = url === current?.url ? current : BackupTarget.create()
  const { User: user = kept.user, Password: password = kept.password, SSHKey: sshKey = kept.sshKey } = given
  const { Region: region = kept.region, CA: caPem = kept.caPem } = given
  const target = { ...kept, url, user, password, sshKey, region, caPem }
  if (address.kind === 's3' && (user === '' || password === ''))
    throw invalidArgument('bad-backup-target', 'S3 needs an access key and its secret: --user and --password-file')
  if (address.kind !== 'sftp') return target
  if (password === '' && sshKey === '')
    throw invalidArgument('bad-backup-target', 'SFTP needs a key or a password: --ssh-key or --password-file')
  const keys = given.HostKey?.match(/\b(ssh|ecdsa)-\S+ [\w+/=]+/g)
  if (given.HostKey !== undefined && !keys)
    throw invalidArgument('bad-backup-target', 'invalid host key: expected a public key such as "ssh-ed25519 AAAA…"')
  const host = address.port === '22' ? address.host : `[${address.host}]:${address.port}`
  return {
    ...target,
    hostKeys: keys
      ? keys.map((key) => `${host} ${key}`).join('\n')
      : kept.hostKeys || (await checkReachable(address).then(() => scanHostKeys(address))),
  }
}

/**
 * Returns the target with its location. `nodeId` is set if only this manager can reach the target, and `onNode` if the
 * backups are stored on a node of the cluster.
 *
 * @throws invalid-argument `bad-backup-target`; unavailable `backup-target`
 */
export async function locate(
  { control, nodeId }: SettingsComponents,
  target: BackupTarget,
  signal: AbortSignal,
): Promise<BackupTarget> {
  const address = parseTargetAddress(target.url)
  const { nodes } = await control.listNodes({ filters: {} }, signal)
  const own = nodes.find(({ id }) => id === nodeId())?.description?.hostname ?? nodeId()
  if (address.kind === 'directory')
    return { ...target, nodeId: nodeId(), onNode: (await isRemote(address.path)) ? '' : own }
  await checkReachable(address)
  const addresses = ((await lookup(address.host, { all: true }).catch(ignoreFailedLookup)) ?? []).map(
    (found) => found.address,
  )
  // A loopback address would lead to a different server on each manager, so only this manager may use it.
  if (addresses.some((each) => /^(127\.|::1$)/.test(each))) return { ...target, nodeId: nodeId(), onNode: own }
  const node = nodes.find(({ status }) => addresses.includes(status?.address ?? ''))
  return { ...target, nodeId: '', onNode: node?.description?.hostname ?? '' }
}

/**
 * Returns true if the path, or its nearest existing parent, is on a network file system. The check runs in a child
 * process, because a file server may hang.
 */
async function isRemote(path: string): Promise<boolean> {
  const script = 'until stat --file-system --format=%T "$1"; do set -- "$(dirname "$1")"; done'
  const { stdout } = await runProgram('sh', ['-c', script, 'sh', path], { timeoutMs: STAT_TIMEOUT_MS })
  return REMOTE_FILESYSTEMS.test(stdout.trim())
}
