/** Runs a restore test on a node: restores backups into scratch directories, and starts their services on that data. */
import { mkdir } from 'node:fs/promises'
import { join, posix } from 'node:path'
import { finished } from 'node:stream/promises'
import { RestoreTestPlan, type DumpReader, type TestedService } from '../../../proto/gen/backup.ts'
import type { Task, TaskSpec } from '../../../proto/gen/objects.ts'
import { EssaimError, failedPrecondition, messageOf, resourceExhausted } from '../../shared/base/errors.ts'
import type { RestoreTestReply, RestoreTestRequest } from '../../shared/peer/calls/backup.ts'
import type { PeerContext } from '../../shared/peer/index.ts'
import { freeMemory } from '../../runtime/container/index.ts'
import { walk } from '../../runtime/tree/index.ts'
import { claimSpace } from '../../runtime/volume/index.ts'
import { DATABASES, type Database } from '../../shared/service-spec/databases.ts'
import { containerSpec } from '../../worker/index.ts'
import { describeContainer, feedDump } from './dump.ts'
import { openRestic, type BackupNodeComponents } from './node.ts'
import { untilInitialised, untilSteady } from './readiness.ts'
import { toSandboxSpec } from './sandbox.ts'
import { SilenceLimit } from './silence.ts'

type TestedVolume = RestoreTestRequest['volumes'][number]
type TestResult = RestoreTestReply[number]

interface Scene {
  readonly components: BackupNodeComponents
  readonly context: PeerContext
  readonly request: RestoreTestRequest
  /** The scratch directories with the restored files, by volume name. */
  readonly directories: Map<string, string>
}

const MIB = 1 << 20
/**
 * The minimum memory for a test. restic needs about half of it, and a database with default settings the other half.
 */
const LEAST_MEMORY_BYTES = 256 * MIB
/** The memory that a test leaves free for the node's services. */
const MEMORY_RESERVE_BYTES = 128 * MIB
const LOG_LINES = 4

/**
 * Handles `backup.test`. Returns a result for each volume, in the order of the request. A thrown error means that the
 * test could not be run, and says nothing about the backups.
 *
 * @throws resource-exhausted `no-space`, `no-memory`; unavailable `node-unreachable`; the errors of an image pull
 */
export async function testRestore(
  components: BackupNodeComponents,
  request: RestoreTestRequest,
  { caller, signal }: PeerContext,
): Promise<RestoreTestReply> {
  const { volumes } = request
  const plan = await components.peers.call(caller.nodeId, 'backup.test-plan', { token: request.planToken }, { signal })
  const { services } = RestoreTestPlan.decode(Buffer.from(plan, 'base64'))
  findSpareMemory()
  await using scratch = await components.workspace.createDirectory()
  const bytes = volumes.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0)
  await components.makeRoom?.(scratch.path, bytes, 'test copy')
  using space = await claimSpace(components.clock, scratch.path, { bytes, purpose: 'the test' })
  const context = { caller, signal: AbortSignal.any([signal, space.signal]) }
  const scene: Scene = { components, context, request, directories: new Map() }
  const results = new Map<string, TestResult>()
  for (const volume of volumes.filter(({ dump }) => !dump))
    results.set(volume.name, await runCheck(scene, 'files', () => restoreFiles(scene, volume, scratch.path)))
  for (const service of services) {
    const own = volumes.filter(({ name }) => Object.values(service.volumes).includes(name))
    const readName = service.volumes[service.reader?.mountTarget ?? '']
    const dumped = own.find(({ name, dump }) => dump && name === readName && !results.has(name))
    const files = own.filter(({ name, dump }) => !dump && results.get(name)?.error === '')
    if (dumped) results.set(dumped.name, await runCheck(scene, 'dump', () => runService(scene, service, dumped)))
    else if (files.length === own.length) {
      const result = await testFiles(scene, service)
      if (result) for (const { name } of files) results.set(name, result)
    }
  }
  const reply: TestResult[] = []
  for (const volume of volumes)
    reply.push(results.get(volume.name) ?? (await runCheck(scene, 'files', () => downloadDump(scene, volume))))
  return reply
}

/** Returns the memory that a test may use. @throws resource-exhausted `no-memory` */
function findSpareMemory(spec?: TaskSpec, database?: Database): number {
  const reservedBytes = spec?.resources?.reservations?.memoryBytes ?? 0
  const neededBytes = Math.max(database?.leastMemoryBytes ?? LEAST_MEMORY_BYTES, reservedBytes)
  const spareBytes = freeMemory() - MEMORY_RESERVE_BYTES
  if (spareBytes >= neededBytes) return spareBytes
  const [needed = '', spare = ''] = [neededBytes, Math.max(0, spareBytes)].map((each) => `${Math.ceil(each / MIB)} MiB`)
  throw resourceExhausted('no-memory', `the test needs ${needed} of memory, but the node can spare only ${spare}`)
}

/** Runs one check, and returns its result. Rethrows errors that the backup cannot have caused. */
async function runCheck({ context }: Scene, kind: TestResult['kind'], work: () => Promise<void>): Promise<TestResult> {
  try {
    await work()
    return { kind, error: '' }
  } catch (error) {
    context.signal.throwIfAborted()
    const isFinding = error instanceof EssaimError && FINDINGS.includes(error.code)
    if (!isFinding) throw error
    return { kind, error: messageOf(error) }
  }
}

/** The error codes that count as a failed test: failures of restic, of the restore command and of the service. */
const FINDINGS = ['program-failed', 'restore-failed', 'silent-too-long']

async function restoreFiles({ components, context, directories }: Scene, volume: TestedVolume, root: string) {
  const directory = join(root, String(directories.size))
  await mkdir(directory)
  directories.set(volume.name, directory)
  await openRestic(components, volume.permit, context).restoreDirectory(volume.snapshotId, directory)
}

/**
 * Downloads and discards a dump, which makes restic verify its hashes. Used if the dump's service must not be started.
 */
function downloadDump({ components, context }: Scene, { permit, snapshotId }: TestedVolume): Promise<void> {
  return openRestic(components, permit, context).restoreStream(snapshotId, (dump) => finished(dump.resume()))
}

/** Starts a service on its restored files. Returns undefined if that would prove nothing. */
async function testFiles(scene: Scene, service: TestedService): Promise<TestResult | undefined> {
  const database = findDatabase(service)
  if (database === undefined || (await hasFilesOf(database, [...findDirectories(scene, service).values()])))
    return await runCheck(scene, 'service', () => runService(scene, service, undefined))
  // The backup has no database files. Do not start the server, which would create an empty database and look healthy.
  const isAround = (outer: string, inner: string): boolean => `${inner}/`.startsWith(`${posix.resolve(outer)}/`)
  const isExpected = Object.keys(service.volumes).some((target) =>
    service.dataDirectories.some((directory) => isAround(target, directory)),
  )
  if (!isExpected || database.mayHaveNoFiles) return undefined
  return {
    kind: 'service',
    error: `the backup has no database of ${database.title}; check where the volume is mounted`,
  }
}

const findDatabase = ({ database }: TestedService): Database | undefined =>
  DATABASES.find(({ kind }) => kind === database)

/** Returns the restored directories of a service, by the targets of their mounts. */
function findDirectories({ directories }: Scene, { volumes }: TestedService): ReadonlyMap<string, string> {
  const found = Object.entries(volumes).map(([target, name]) => [target, directories.get(name) ?? ''] as const)
  return new Map(found.filter(([, directory]) => directory !== ''))
}

async function hasFilesOf({ files }: Database, directories: readonly string[]): Promise<boolean> {
  const found = new Set<string>()
  for (const directory of directories)
    await walk(directory, (path) => {
      for (const file of files) if (`/${path}`.endsWith(`/${file}`)) found.add(file)
    })
  return found.size > 0
}

/**
 * Runs the service in a temporary container until it is healthy. With a dump, the container starts on empty volumes and
 * loads the dump, as in a real restore.
 */
async function runService(scene: Scene, service: TestedService, dumped: TestedVolume | undefined): Promise<void> {
  const { components, context, request } = scene
  const { clock, engine } = components
  const reader = service.reader as DumpReader
  const task = reader.task as Task
  const memoryBytes = findSpareMemory(task.spec, findDatabase(service))
  const directories = dumped ? new Map<string, string>() : findDirectories(scene, service)
  const spec = toSandboxSpec(task.spec as TaskSpec, containerSpec(task), { directories, memoryBytes })
  const { id } = await engine.create(
    await describeContainer(components, { ...reader, task: { ...task, spec } }, context.signal),
  )
  using silence = new SilenceLimit(clock, request.maxSilenceMs)
  const signal = AbortSignal.any([context.signal, silence.signal])
  // Add the service's log only to errors of the service. The engine, restic and the restore command explain their own
  // errors.
  let awaitsService = false
  try {
    await engine.startContainer(id)
    awaitsService = true
    silence.start('the service has not become healthy')
    if (dumped) {
      await untilInitialised(components, id, findDatabase(service), signal)
      awaitsService = false
      const restic = openRestic(components, dumped.permit, { ...context, signal })
      const onProgress = (): void => silence.start('the restore command has neither read its input nor ended')
      await restic.restoreStream(dumped.snapshotId, (dump) =>
        feedDump(engine, { containerId: id, command: reader.command, onProgress }, dump, signal),
      )
      awaitsService = true
      silence.start('the service has not become healthy')
    }
    await untilSteady(components, id, findDatabase(service), signal)
  } catch (error) {
    context.signal.throwIfAborted()
    const isLimitedByNode = spec.resources?.limits?.memoryBytes === memoryBytes
    const { OOMKilled, Error: cause } = (await engine.inspectBriefly(id)).State
    // The engine sets `cause` only if the memory that all containers share has run out, which is not the backup's
    // fault.
    if (OOMKilled && (isLimitedByNode || cause !== ''))
      throw resourceExhausted('no-memory', 'the service has used up the memory that the node can spare')
    throw awaitsService ? await withLog(scene, id, error) : error
  } finally {
    await engine.remove(id, { force: true, volumes: true })
  }
}

/** Returns an error that includes the last lines of the service's log. */
async function withLog({ components: { engine }, context }: Scene, id: string, error: unknown): Promise<unknown> {
  const options = { stdout: true, stderr: true, follow: false, tail: LOG_LINES }
  let log = ''
  for await (const batch of (await engine.logs(id, options, context.signal)).batches)
    log += batch.map(({ line }) => line.toString('utf8', 0, 200)).join('')
  const hint = 'if it needs a network or a host directory, set the label essaim.backup.test=files'
  return failedPrecondition('restore-failed', `${messageOf(error)} (${hint}): ${log.trim() || 'it logged nothing'}`)
}
