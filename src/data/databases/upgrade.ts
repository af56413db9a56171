/** Upgrades PostgreSQL's data files to a new major version, as an operation on their volume. */
import assert from 'node:assert/strict'
import { chmod, chown, lstat, mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { DumpReader } from '../../../proto/gen/backup.ts'
import type { UpgradePlan } from '../../../proto/gen/volumes.ts'
import type { CreateOptions } from '../../engine/index.ts'
import { readPostgresVersion, isWithin } from '../../runtime/file-jobs/index.ts'
import { removeWhere, readTextInRoot } from '../../runtime/tree/index.ts'
import { claimSpace, copyDirectory, usedSpace, type ClusterDisk } from '../../runtime/volume/index.ts'
import { sleep } from '../../shared/base/clock.ts'
import { failedPrecondition, hasCode, ignoreErrno } from '../../shared/base/errors.ts'
import { locateDirectory } from '../../shared/service-spec/data-mounts.ts'
import type { VolumeJob, VolumeOperator } from '../../worker/volumes/contract.ts'
import { copyVolumes, toExpectedVolume, type CaptureComponents } from '../backup/capture.ts'
import { describeContainer, type DumpComponents } from '../backup/dump.ts'
import { untilHealthy } from '../backup/readiness.ts'
import type { Workspace } from '../backup/workspace.ts'
import { createTemporary, listServerVersions, readOutput } from './programs.ts'
import { formatOtherVersion } from './refusals.ts'
import {
  AS_SERVER_USER,
  withSettingsFile,
  FILL_NEW,
  READY_FILE,
  REHEARSAL_FILE,
  SERVE_OLD,
  SHARED_DIRECTORY,
} from './upgrade-scripts.ts'

export interface UpgradeComponents extends DumpComponents, Pick<CaptureComponents, 'volumes'> {
  readonly disk: ClusterDisk
  readonly workspace: Workspace
  getPlan(volumeId: string, signal: AbortSignal): Promise<UpgradePlan>
  /** Tells the leader that the new image can open the files as they are. */
  skip(volumeId: string, signal: AbortSignal): Promise<unknown>
}

const POLL_MS = 250
const STOP_SECONDS = 600
/** The same limit as for the restore point that is taken before a database gets a new image. */
const MAX_PAUSE_MS = 10_000
const LAST_LINES = 3
/** The space for the write-ahead log during the transfer. See `max_wal_size` in `FILL_NEW`. */
const LOG_BYTES = 300 * 2 ** 20

/** The old or the new server. */
interface Server {
  readonly container: CreateOptions
  readonly version: string
  /** The server's command-line options. */
  readonly args: readonly string[]
  /** The service's entrypoint, and its user as in `Config.User`. */
  readonly entrypoint: readonly string[]
  readonly user: string
  /** The volume's mount point in the container. `path` is the data directory in the container. */
  readonly target: string
  readonly path: string
  /** The data directory relative to the volume's root; '' for the root itself. */
  readonly directory: string
}

interface Upgrade {
  readonly from: Server
  readonly to: Server
  /** The host path of the volume's current files. `bytes` is their size. */
  readonly source: string
  readonly bytes: number
}

interface Scratch extends AsyncDisposable {
  /** The directory for a copy of the old files. */
  readonly copy: string
  /** The directory that both containers mount at `SHARED_DIRECTORY`. */
  readonly shared: string
  /** A directory that no container can write to. */
  readonly own: string
}

const refuse = (why: string): Error => failedPrecondition('upgrade-failed', why)

/**
 * Creates the volume operator that upgrades a PostgreSQL database.
 *
 * @throws failed-precondition `upgrade-failed`; resource-exhausted `no-space` (from `prepare` and `finish`)
 */
export function createUpgradeOperator(components: UpgradeComponents): VolumeOperator {
  return {
    // Check as much as possible while the old server still runs, so that a failure causes no downtime.
    async prepare(job) {
      const upgrade = await examine(components, job)
      if (upgrade === undefined) {
        await components.skip(job.volume.id, job.signal)
        return
      }
      await using scratch = await createScratch(components)
      using space = await claimRoom(components, job, upgrade, scratch.copy)
      await rehearse(components, { ...job, signal: space.signal }, upgrade, scratch)
    },
    async finish(job) {
      const upgrade = await examine(components, job)
      if (upgrade === undefined) throw refuse('its files or its image have changed meanwhile')
      await using scratch = await createScratch(components)
      using space = await claimRoom(components, job, upgrade, scratch.copy)
      const limited = { ...job, signal: space.signal }
      await copyDirectory(upgrade.source, scratch.copy, { signal: space.signal })
      await transfer(components, limited, upgrade, scratch)
      await tryNewServer(components, limited, upgrade.to)
    },
  }
}

/**
 * Inspects both images and the volume's files, and returns the upgrade to perform. Returns undefined if the files
 * already have the new version.
 *
 * @throws failed-precondition `upgrade-failed`
 */
async function examine(components: UpgradeComponents, job: VolumeJob): Promise<Upgrade | undefined> {
  const { volume, signal } = job
  const plan = await components.getPlan(volume.id, signal)
  assert(plan.from !== undefined && plan.to !== undefined)
  const live = components.disk.find(volume.name)
  if (live?.dataId !== volume.dataId) throw refuse(`the node does not have the data of ${volume.name}`)
  const from = await describeServer(components, plan.from, job)
  const to = await describeServer(components, plan.to, job)
  const version = readPostgresVersion(live.path, from.directory)
  if (version === to.version) return undefined
  if (version !== from.version)
    throw refuse('the present image cannot open the files; first deploy the version that has written them')
  if (Number(to.version) < Number(version))
    throw refuse(formatOtherVersion({ source: volume.name, version, program: to.version }))
  return { from, to, source: live.path, bytes: await usedSpace(live.path) }
}

async function describeServer(components: UpgradeComponents, reader: DumpReader, job: VolumeJob): Promise<Server> {
  const { engine } = components
  const { volume, signal } = job
  const container = await describeContainer(components, reader, signal)
  await using created = await createTemporary(engine, isolate(container, new Map()))
  const { server } = await engine.findData(created.id)
  const { Image, Config } = await engine.inspect(created.id)
  const { userNamespace } = container
  const [version] = await listServerVersions(components, { image: Image, userNamespace }, signal)
  const name = Config.Image.replace(/@.*/, '')
  if (server?.kind !== 'postgres') throw refuse(`${name} does not start PostgreSQL`)
  if (version === undefined) throw refuse(`${name} cannot run "sh -c 'postgres --version'"`)
  // Without PGDATA, there are several usual paths. If only a settings file names the path, the node has found it.
  const paths = [...server.paths, ...(volume.database?.isDeclared === false ? [volume.database.path] : [])]
  const locate = (path: string) => locateDirectory(reader.task?.spec, path)
  const findVolume = (path: string) => Object.keys(Config.Volumes ?? {}).find((target) => isWithin(path, target))
  const path =
    paths.find((each) => locate(each)?.mount.source === volume.name) ?? paths.find(findVolume) ?? paths[0] ?? ''
  const place = locate(path)
  if (place?.mount.source !== volume.name || place.mount.volume?.subpath)
    throw refuse(
      `${name} keeps its files in ${path}; mount the whole volume ${volume.name} at ${findVolume(path) ?? path}`,
    )
  return {
    container,
    version,
    args: listOptions(Config.Cmd ?? []),
    entrypoint: Config.Entrypoint ?? [],
    user: Config.User,
    target: place.mount.target,
    path,
    directory: place.below,
  }
}

/**
 * Extracts the server's options from a container's command, because they may load libraries that the data needs. Does
 * not find options inside a shell command.
 */
function listOptions(command: readonly string[]): readonly string[] {
  const [program = '', ...args] = command
  if (program.startsWith('-')) return command
  return /(^|\/)postgres$/.test(program) ? args : []
}

/**
 * Rewrites a container's mounts so that it can write to no host path except `directories`. Other bind mounts are kept
 * read-only, because they may contain configuration.
 *
 * @param directories host paths, by their mount points in the container
 */
function isolate({ request, ...rest }: CreateOptions, directories: ReadonlyMap<string, string>): CreateOptions {
  const others = (request.HostConfig?.Mounts ?? [])
    .filter(({ Target = '' }) => !directories.has(Target))
    .map((mount) => {
      if (mount.Type === 'volume') return { Type: 'volume', Target: mount.Target ?? '' } as const
      return mount.Type === 'bind' ? { ...mount, ReadOnly: true } : mount
    })
  const own = [...directories].map(([Target, Source]) => ({ Type: 'bind', Source, Target }) as const)
  return { ...rest, request: { ...request, HostConfig: { ...request.HostConfig, Mounts: [...others, ...own] } } }
}

/**
 * Reserves disk space for a copy of the old files and for the new files. The returned signal aborts when the job is
 * cancelled or the disk fills up.
 */
async function claimRoom(components: UpgradeComponents, job: VolumeJob, { bytes }: Upgrade, scratch: string) {
  const { clock } = components
  const purpose = 'the upgrade'
  const newBytes = bytes + Math.min(bytes, LOG_BYTES)
  using claims = new DisposableStack()
  await components.makeRoom?.(scratch, bytes + newBytes)
  const ofBoth = claims.use(await claimSpace(clock, scratch, { bytes: bytes + newBytes, purpose }))
  await components.makeRoom?.(job.staged.path, newBytes)
  const ofNew = claims.use(await claimSpace(clock, job.staged.path, { bytes: newBytes, purpose }))
  return Object.assign(claims.move(), { signal: AbortSignal.any([job.signal, ofBoth.signal, ofNew.signal]) })
}

async function createScratch({ workspace }: UpgradeComponents): Promise<Scratch> {
  await using cleanup = new AsyncDisposableStack()
  const { path } = cleanup.use(await workspace.createDirectory())
  const copy = join(path, 'old')
  const shared = join(path, 'shared')
  await mkdir(copy)
  await mkdir(shared)
  await chmod(shared, 0o777)
  return Object.assign(cleanup.move(), { copy, shared, own: path })
}

/** Runs a trial upgrade of the schema while the old server keeps running. This finds most problems without downtime. */
async function rehearse(components: UpgradeComponents, job: VolumeJob, upgrade: Upgrade, scratch: Scratch) {
  const { volume, signal } = job
  const targets = new Map([[volume.name, scratch.copy]])
  try {
    await copyVolumes(components, [toExpectedVolume(volume)], targets, { maxPauseMs: MAX_PAUSE_MS, signal })
  } catch (error) {
    // Skip the trial if the server is too busy or is restarting. The real upgrade makes the same checks.
    if (hasCode(error, 'pause-too-long') || hasCode(error, 'volume-changed')) return
    throw error
  }
  await writeFile(join(scratch.shared, REHEARSAL_FILE), '')
  await transfer(components, job, upgrade, scratch)
  // The real upgrade needs this space.
  await removeWhere(job.staged.path, () => true)
}

/**
 * Dumps the old database into the staged volume. The old server runs on a copy, so no failure here can change the
 * original volume.
 */
async function transfer(components: UpgradeComponents, job: VolumeJob, upgrade: Upgrade, scratch: Scratch) {
  const { engine } = components
  const { copy, shared } = scratch
  const { staged, signal } = job
  await prepareStaged(job, { ...upgrade, source: copy })
  await using old = await createTemporary(engine, await toScriptContainer(upgrade.from, SERVE_OLD, copy, scratch))
  await engine.startContainer(old.id)
  await untilReady(
    components,
    old.id,
    () => lstat(join(shared, READY_FILE)).catch(ignoreErrno('ENOENT')).then(Boolean),
    signal,
  )
  await using fresh = await createTemporary(engine, await toScriptContainer(upgrade.to, FILL_NEW, staged.path, scratch))
  await engine.startContainer(fresh.id)
  const { exitCode } = await engine.wait(fresh.id, 'not-running', signal)
  if (exitCode !== 0) throw await explainEnd(components, fresh.id, signal)
}

/**
 * Copies all files outside the data directory to the staged volume, and removes the files of an interrupted attempt.
 */
async function prepareStaged({ staged, signal }: VolumeJob, { source, from, to }: Upgrade) {
  if (from.directory !== '') await copyDirectory(source, staged.path, { signal })
  await removeWhere(
    staged.path,
    (path) => from.directory === '' || isWithin(join('/', path), join('/', from.directory)),
  )
  if (from.directory !== '') return
  const { uid, gid } = await lstat(source)
  await chown(staged.path, uid, gid)
  await chmod(staged.path, to.directory === '' ? 0o700 : 0o755)
}

/** @param volume the host directory that takes the place of the server's volume */
async function toScriptContainer(
  server: Server,
  script: string,
  volume: string,
  scratch: Scratch,
): Promise<CreateOptions> {
  const mounts = new Map([
    [server.target, volume],
    [SHARED_DIRECTORY, scratch.shared],
  ])
  // PostgreSQL's programs refuse a user without a name. Otherwise the image's entrypoint would make one up.
  const [, uid, gid = '0'] = /^([1-9]\d*)(?::(\d+))?$/.exec(server.user) ?? []
  if (uid !== undefined) {
    const accounts = join(scratch.own, `passwd-${server.version}`)
    await writeFile(accounts, `postgres:x:${uid}:${gid}::/:/bin/sh\n`)
    await chmod(accounts, 0o644)
    mounts.set('/etc/passwd', accounts)
  }
  const { request, ...rest } = isolate(server.container, mounts)
  const Env = [...(request.Env ?? []).filter((entry) => !entry.startsWith('PGDATA=')), `PGDATA=${server.path}`]
  const settingsFile = /config[_-]file=(\/\S*)/.exec(server.args.join(' '))?.[1]
  const Entrypoint = [
    ...(settingsFile === undefined ? [] : withSettingsFile(settingsFile, server.entrypoint)),
    ...['sh', '-c', AS_SERVER_USER, 'sh'],
  ]
  const Cmd = ['sh', '-c', script, 'sh', ...server.args]
  return { ...rest, request: { ...request, Env, Entrypoint, Cmd, Healthcheck: { Test: ['NONE'] } } }
}

/**
 * Tests the new files by starting the service's own command on them. Once they have replaced the old files, it is too
 * late to roll back.
 */
async function tryNewServer(components: UpgradeComponents, { staged, signal }: VolumeJob, server: Server) {
  const { engine } = components
  await using container = await createTemporary(
    engine,
    isolate(server.container, new Map([[server.target, staged.path]])),
  )
  await engine.startContainer(container.id)
  // The server writes its state into the last line of this file.
  const isReady = async () => /^ready/m.test(readTextInRoot(staged.path, join('/', server.directory, 'postmaster.pid')))
  await untilReady(components, container.id, isReady, signal)
  await untilHealthy(components, container.id, signal)
  await engine.stopContainer(container.id, { timeoutSeconds: STOP_SECONDS })
}

/**
 * Polls until `isReady` returns true. The release's timeout limits the wait.
 *
 * @throws failed-precondition `upgrade-failed` if the container exits
 */
async function untilReady(
  components: UpgradeComponents,
  id: string,
  isReady: () => Promise<boolean>,
  signal: AbortSignal,
) {
  while (!(await isReady())) {
    if (!(await components.engine.inspectBriefly(id)).State.Running) throw await explainEnd(components, id, signal)
    await sleep(components.clock, POLL_MS, signal)
  }
}

async function explainEnd({ engine }: UpgradeComponents, id: string, signal: AbortSignal): Promise<Error> {
  const { ExitCode } = (await engine.inspectBriefly(id)).State
  const output = await readOutput(engine, id, LAST_LINES, signal)
  return refuse(output.replaceAll(/\s+/g, ' ') || `a temporary server has exited with code ${ExitCode}`)
}
