/** The part of `essaim system check` that needs the daemon: it starts a container, and runs programs in sandboxes. */
import type { Finding } from '../../machines/preflight/index.ts'
import type { ProgramJob } from '../../shared/api-types/routes/maintenance.ts'
import { hasClass, messageOf } from '../../shared/base/errors.ts'
import type { Cli } from '../command.ts'

/** Longer than the daemon's own limit. systemd accepts the connection even for a daemon that never starts. */
const TIMEOUT_MS = 90_000
/** Longer than the daemon's limit for the jobs of programs. */
const PROGRAMS_TIMEOUT_MS = 11 * 60_000
const INFO_TIMEOUT_MS = 5_000
const READ_LOGS = 'see "journalctl -u essaimd" and "dmesg"'
const ABOUT = { name: 'test container', purpose: 'unpacking an image, and running it with a network' }
/** A node whose data cannot be copied or backed up is unfit, because nothing else would show that until it matters. */
const JOBS: Readonly<Record<ProgramJob['Name'], Pick<Finding, 'name' | 'purpose' | 'verdict'>>> = {
  copy: { name: 'test copy', purpose: 'copying and moving volumes with rsync', verdict: 'unfit' },
  backup: { name: 'test backup', purpose: 'backups and restores with restic and rclone', verdict: 'unfit' },
  decompression: { name: 'test layers', purpose: 'layers compressed with xz, zstd or bzip2', verdict: 'limited' },
  checkout: { name: 'test checkout', purpose: 'stacks and builds from git', verdict: 'limited' },
  proxy: { name: 'test request', purpose: 'the HTTP ingress, with HAProxy', verdict: 'limited' },
  replication: { name: 'test replica', purpose: 'replicated volumes, with btrfs send and receive', verdict: 'limited' },
}
const CHANGE_VERSION = "if the system was upgraded, upgrade Essaim too, or return to the program's earlier version"

/**
 * Returns no finding unless an essaimd with this probe responds on this machine: the checks also run before the
 * installation.
 */
export async function checkContainers(cli: Cli): Promise<readonly Finding[]> {
  const client = cli.client()
  if (client.endpoint.kind !== 'unix') return []
  const limit = AbortSignal.timeout(TIMEOUT_MS)
  const signal = AbortSignal.any([cli.signal, limit])
  const reply = await client.call('POST /system/probe', { signal }).catch(() => undefined)
  if (limit.aborted)
    return [
      { ...ABOUT, verdict: 'limited', detail: 'could not be checked: essaimd does not respond', remedy: READ_LOGS },
    ]
  if (reply === undefined) return []
  if (reply.Error !== undefined) return [{ ...ABOUT, verdict: 'unfit', detail: reply.Error, remedy: READ_LOGS }]
  return [
    { ...ABOUT, verdict: 'fit', detail: 'has run', remedy: '' },
    ...assessNamespaces(reply.UserNamespaceProblem),
    ...(await checkPrograms(cli)),
  ]
}

async function checkPrograms(cli: Cli): Promise<readonly Finding[]> {
  const signal = AbortSignal.any([cli.signal, AbortSignal.timeout(PROGRAMS_TIMEOUT_MS)])
  try {
    return (await cli.client().call('POST /system/probe/programs', { signal })).map(({ Name, Error }) =>
      Error === undefined
        ? { ...JOBS[Name], verdict: 'fit', detail: 'has run', remedy: '' }
        : { ...JOBS[Name], detail: Error.split('\n')[0] ?? '', remedy: CHANGE_VERSION },
    )
  } catch (error) {
    // The daemon of the previous release lacks this route.
    if (hasClass(error, 'not-found')) return []
    const detail = `could not be checked: ${messageOf(error)}`
    return [{ ...JOBS.backup, verdict: 'limited', detail, remedy: READ_LOGS }]
  }
}

/** @param problem what the daemon has found at its start */
function assessNamespaces(problem = ''): readonly Finding[] {
  const about = { name: 'user namespaces', purpose: 'contained stacks, whose root has no privileges on the host' }
  if (problem === '') return [{ ...about, verdict: 'fit', detail: 'work', remedy: '' }]
  const remedy =
    'use Linux 5.19 or newer, user.max_user_namespaces above 0, and a data root on ext4, xfs or btrfs; then restart essaimd'
  return [{ ...about, verdict: 'limited', detail: `tasks have the host's user ids: ${problem}`, remedy }]
}

/** Returns the data root of the essaimd on this machine, or undefined if none responds. */
export async function findDataRoot(cli: Cli): Promise<string | undefined> {
  const client = cli.client()
  if (client.endpoint.kind !== 'unix') return undefined
  const signal = AbortSignal.any([cli.signal, AbortSignal.timeout(INFO_TIMEOUT_MS)])
  const info = await client.call('GET /info', { signal }).catch(() => undefined)
  return info?.DockerRootDir
}
