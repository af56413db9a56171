/**
 * Gives each of the host's programs a small real job, through the code and the sandbox that its feature uses. An
 * upgrade of the system can break a program there although it still prints its version.
 */
import { randomBytes } from 'node:crypto'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { duplexPair, Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { BackupTarget } from '../../../proto/gen/objects.ts'
import { TargetSession } from '../../data/backup/session.ts'
import type { Workspace } from '../../data/backup/workspace.ts'
import { ReplicationTrial } from '../../data/replication/trial.ts'
import { withGit } from '../../engine/build/git-sandbox.ts'
import { mountMemory } from '../../engine/files/volumes.ts'
import { ProxyTrial } from '../../ingress/haproxy/trial.ts'
import { detachMount } from '../../runtime/container/index.ts'
import { decompress } from '../../runtime/layers/compression.ts'
import { deleteTree } from '../../runtime/tree/index.ts'
import { copyDirectory, receiveDirectory, sendDirectory } from '../../runtime/volume/index.ts'
import type { ProgramJob } from '../../shared/api-types/routes/maintenance.ts'
import { failedPrecondition, hasCode, messageOf } from '../../shared/base/errors.ts'
import { allOrNone, untilAborted } from '../../shared/base/lifecycle.ts'
import type { Basics } from '../node-part.ts'

export interface JobNeeds extends Pick<Basics, 'clock' | 'logger'> {
  readonly workspace: Workspace
  /** Holds the mounts and the record of processes, which would outlast a crash. */
  readonly trialRoot: string
}

interface Scene extends JobNeeds {
  /** Holds `FILE`. */
  readonly source: string
  /** Returns a new empty directory. */
  createDirectory(): Promise<string>
  readonly signal: AbortSignal
}

/**
 * All jobs take a few seconds, but minutes in a busy virtual machine without KVM. One that hangs counts as failed, and
 * that stops an installation.
 */
const TIMEOUT_MS = 10 * 60_000
const CONTENT = 'essaim'
/** It is in a subdirectory, because programs reach such files with other system calls. */
const FILE = 'directory/file'
/** `CONTENT` in each format that needs a program, in base64. */
const COMPRESSED = [
  '/Td6WFoAAATm1rRGAgAhARYAAAB0L+WjAQAFZXNzYWltAAAAbwhkCYxhLNoAAR4GwS+kHR+2830BAAAAAARZWg==',
  'KLUv/QRYMQAAZXNzYWltHu+P/w==',
  'QlpoOTFBWSZTWRMDiXoAAACBgCIiCAAgADDNAMGgUxxdyRThQkBMDiXo',
]

const JOBS: Readonly<Record<ProgramJob['Name'], (scene: Scene) => Promise<void>>> = {
  copy: copyVolume,
  backup: backUpAndRestore,
  decompression: decompressLayers,
  checkout: checkOut,
  proxy: passRequest,
  replication: replicateVolume,
}

/**
 * Leaves out the jobs whose programs are not installed. Calls must not overlap.
 * @throws the system's error if no directory can be created
 */
export async function runProgramJobs(needs: JobNeeds): Promise<ProgramJob[]> {
  await using directories = new AsyncDisposableStack()
  directories.defer(() => removeTrials(needs))
  const createDirectory = async () => directories.use(await needs.workspace.createDirectory()).path
  const source = await createDirectory()
  await mkdir(join(source, FILE, '..'))
  await writeFile(join(source, FILE), CONTENT)
  const limit = new AbortController()
  const timer = needs.clock.after(TIMEOUT_MS, () => limit.abort())
  directories.defer(() => timer.clear())
  const scene = { ...needs, source, createDirectory, signal: limit.signal }
  const explain = (error: unknown): string =>
    limit.signal.aborted ? `has not ended within ${TIMEOUT_MS / 60_000} minutes` : messageOf(error)
  const results = (Object.keys(JOBS) as ProgramJob['Name'][]).map((Name) =>
    JOBS[Name](scene).then(
      () => [{ Name }],
      (error: unknown) => (isMissing(error) ? [] : [{ Name, Error: explain(error) }]),
    ),
  )
  return (await Promise.all(results)).flat()
}

/** Removes `trialRoot`, with whatever an interrupted job has left there. */
export async function removeTrials(needs: JobNeeds): Promise<void> {
  await Promise.all([toProxyTrial(needs).remove(), toReplicationTrial(needs).remove()])
  await deleteTree(needs.trialRoot)
}

const toProxyTrial = ({ clock, logger, trialRoot }: JobNeeds): ProxyTrial =>
  new ProxyTrial({ clock, logger, memory: { mount: mountMemory, unmount: detachMount } }, join(trialRoot, 'http'))
const toReplicationTrial = ({ trialRoot }: JobNeeds): ReplicationTrial => new ReplicationTrial(join(trialRoot, 'pool'))

const isMissing = (error: unknown): boolean =>
  ['program-missing', 'git-missing', 'haproxy-missing'].some((code) => hasCode(error, code))

function checkContent(found: string): void {
  if (found !== CONTENT) throw failedPrecondition('probe-failed', 'the content of a file has changed')
}

const checkCopy = async (directory: string): Promise<void> =>
  checkContent(await readFile(join(directory, FILE), 'utf8'))

/** Copies within the node, as for a backup, and then through a connection, as for a move. */
async function copyVolume(scene: Scene): Promise<void> {
  const copy = await scene.createDirectory()
  const moved = await scene.createDirectory()
  await copyDirectory(scene.source, copy, { signal: scene.signal })
  const [near, far] = duplexPair()
  const ends = [
    (signal: AbortSignal) => sendDirectory(far, copy, { signal }).finally(() => far.end()),
    (signal: AbortSignal) => receiveDirectory(near, moved, { live: false, signal, progress: () => undefined }),
  ]
  await allOrNone(ends, scene.signal, (run, signal) => run(signal))
  await checkCopy(moved)
}

async function backUpAndRestore(scene: Scene): Promise<void> {
  const { source, workspace, signal } = scene
  const target = BackupTarget.create({ url: await scene.createDirectory() })
  const restored = await scene.createDirectory()
  const recoveryKey = randomBytes(32).toString('hex')
  await using session = await TargetSession.open({ target, recoveryKey, workspace, signal })
  await session.withRestic('probe', 'manage', async (restic, gateway) => {
    await restic.init()
    await restic.saveDirectory(source, 'probe')
    await gateway.commit()
    await restic.restoreDirectory('latest', restored)
  })
  await checkCopy(restored)
}

async function decompressLayers({ signal }: Scene): Promise<void> {
  for (const archive of COMPRESSED) {
    try {
      const { stream } = await decompress(Readable.from([Buffer.from(archive, 'base64')]))
      checkContent(await untilAborted(text(stream), signal).finally(() => stream.destroy()))
    } catch (error) {
      if (!isMissing(error)) throw error
    }
  }
}

async function checkOut(scene: Scene): Promise<void> {
  const env = {
    GIT_ALLOW_PROTOCOL: 'file',
    EMAIL: 'probe@essaim.invalid',
    GIT_AUTHOR_NAME: 'probe',
    GIT_COMMITTER_NAME: 'probe',
  }
  const sandbox = { directory: await scene.createDirectory(), host: '', loopback: 'never', env } as const
  await withGit({ ...sandbox, timeoutMs: TIMEOUT_MS, signal: scene.signal }, async (git) => {
    await git('init', 'origin')
    await git('-C', 'origin', 'commit', '--allow-empty', '--message=probe')
    await git('init')
    await git('fetch', '--depth=1', 'file:///tmp/origin', 'HEAD')
    await git('checkout', 'FETCH_HEAD')
  })
}

async function passRequest(scene: Scene): Promise<void> {
  checkContent(await toProxyTrial(scene).echo(CONTENT, scene.signal))
}

async function replicateVolume(scene: Scene): Promise<void> {
  const image = join(await scene.createDirectory(), 'pool.img')
  checkContent(await toReplicationTrial(scene).echo(CONTENT, image, scene.signal))
}
