/** Runs the dump command of a service, and its restore command. */
import assert from 'node:assert/strict'
import { hostname, machine } from 'node:os'
import { posix } from 'node:path'
import { PassThrough, Readable } from 'node:stream'
import { finished } from 'node:stream/promises'
import type { DumpReader } from '../../../proto/gen/backup.ts'
import type { Task } from '../../../proto/gen/objects.ts'
import { parseRegistryAuth } from '../../shared/api-types/registry-auth.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { failedPrecondition } from '../../shared/base/errors.ts'
import type { ContainerEngine, CreateOptions } from '../../engine/index.ts'
import type { ImageService } from '../../runtime/image/index.ts'
import { copyDirectory, usedSpace } from '../../runtime/volume/index.ts'
import { findServiceDatabase } from '../../shared/service-spec/databases.ts'
import { templateContext } from '../../shared/service-spec/templates.ts'
import { containerRequest, containerSpec, imagesOf, memoryFiles, userNamespaceOf } from '../../worker/index.ts'
import { startCommand } from './command.ts'
import { untilInitialised } from './readiness.ts'
import { withoutNetwork } from './sandbox.ts'
import { SilenceLimit } from './silence.ts'

export interface DumpComponents {
  readonly clock: Clock
  readonly engine: ContainerEngine
  readonly images: Pick<ImageService, 'ensure'>
  /** See `CaptureComponents`. */
  makeRoom?(directory: string, bytes: number, purpose?: 'test copy'): Promise<void>
}

/** The stop timeout. A database may need this long to flush its data to disk. */
const STOP_SECONDS = 600

/**
 * Runs the dump command in a container, and yields its output.
 *
 * @throws failed-precondition `dump-failed` if the command fails or prints nothing; deadline-exceeded `silent-too-long`
 */
export async function* readDump(
  { clock, engine }: Pick<DumpComponents, 'clock' | 'engine'>,
  dump: { readonly containerId: string; readonly command: string; readonly maxSilenceMs: number },
  cancelled: AbortSignal,
): AsyncGenerator<Buffer> {
  using silence = new SilenceLimit(clock, dump.maxSilenceMs)
  const signal = AbortSignal.any([cancelled, silence.signal])
  const problem = 'the dump command has printed nothing'
  let bytes = 0
  silence.start(problem)
  for await (const chunk of (await startCommand(engine, dump.containerId, { ...dump, role: 'dump' }, signal)).stdout) {
    bytes += chunk.length
    // Stop the idle timer while the consumer works, so that a slow upload does not count against the command.
    silence.stop()
    yield chunk
    silence.start(problem)
  }
  if (bytes === 0) throw failedPrecondition('dump-failed', 'the dump command printed nothing')
}

/** Runs the restore command with the dump as its input. @throws failed-precondition `restore-failed` */
export async function feedDump(
  engine: ContainerEngine,
  reader: { readonly containerId: string; readonly command: string; readonly onProgress?: () => void },
  dump: Readable,
  signal: AbortSignal,
): Promise<void> {
  const { containerId, command, onProgress = () => undefined } = reader
  onProgress()
  // Start reading the dump now, because Node.js discards the unread output of a process that has exited.
  const held = dump.pipe(new PassThrough())
  dump.once('close', () => held.end())
  const { stdin, stdout } = await startCommand(engine, containerId, { role: 'restore', command }, signal)
  if (stdin) held.on('data', onProgress).pipe(stdin.on('error', () => undefined))
  await finished(Readable.from(stdout).resume())
  for await (const _ of held.off('data', onProgress).unpipe())
    throw failedPrecondition('restore-failed', 'the restore command did not read the whole dump')
}

/**
 * Converts a dump into the files of a volume.
 *
 * A temporary container of the service starts on an empty volume, loads the dump, and stops. The container has no
 * network, so no client sees partial data. The real service keeps running meanwhile.
 *
 * @param withDump calls `read` with the dump, and rejects if the dump was incomplete
 * @throws failed-precondition `restore-failed`
 */
export async function restoreDump(
  components: DumpComponents,
  reader: DumpReader,
  { directory, signal }: { readonly directory: string; readonly signal: AbortSignal },
  withDump: (read: (dump: Readable) => Promise<void>) => Promise<void>,
): Promise<void> {
  const { engine } = components
  const { id } = await engine.create(isolate(await describeContainer(components, reader, signal), reader))
  try {
    await engine.startContainer(id)
    await untilInitialised(components, id, findServiceDatabase(reader.task?.spec)?.database, signal)
    await withDump((dump) => feedDump(engine, { containerId: id, command: reader.command }, dump, signal))
    await engine.stopContainer(id, { timeoutSeconds: STOP_SECONDS })
    const { Mounts } = await engine.inspect(id)
    const source = Mounts.find(({ Destination }) => Destination === posix.resolve(reader.mountTarget))?.Source
    assert(source !== undefined)
    await components.makeRoom?.(directory, await usedSpace(source))
    await copyDirectory(source, directory, { signal })
  } finally {
    await engine.remove(id, { force: true, volumes: true })
  }
}

/**
 * Pulls a task's missing images, and returns the options for a temporary container of that task without a network.
 *
 * @throws the errors of `ImageService.ensure`
 */
export async function describeContainer(
  { images }: DumpComponents,
  reader: DumpReader,
  signal: AbortSignal,
): Promise<CreateOptions> {
  const task = reader.task as Task
  const container = containerSpec(task)
  for (const image of imagesOf(task)) {
    const auth = image === container.image ? parseRegistryAuth(container.registryAuth) : {}
    await images.ensure(image, { policy: 'missing', auth, signal })
  }
  const node = { id: task.nodeId, hostname: hostname(), os: 'linux', architecture: machine() }
  const request = containerRequest(task, node, new Map())
  const secrets = new Map(reader.secrets.map((secret) => [secret.id, secret]))
  const configs = new Map(reader.configs.map((config) => [config.id, config]))
  return {
    // Remove the task's labels, or the agent would remove the container as the leftover of an unknown task.
    request: { ...withoutNetwork(request, task), Labels: {} },
    temporary: true,
    userNamespace: userNamespaceOf(task),
    memoryFiles: memoryFiles(container, { secrets, configs }, templateContext(task, node), request.Env ?? []),
  }
}

/**
 * Replaces the service's volumes with anonymous volumes, so that the container cannot touch live data. Bind mounts are
 * kept read-only, because they may contain configuration.
 */
function isolate({ request, ...rest }: CreateOptions, { mountTarget }: DumpReader): CreateOptions {
  const mounts = (request.HostConfig?.Mounts ?? []).map((mount) => {
    if (mount.Type === 'bind') return { ...mount, ReadOnly: true }
    if (mount.Type !== 'volume') return mount
    const NoCopy = mount.Target === mountTarget && mount.VolumeOptions?.NoCopy === true
    return { Type: 'volume', Target: mount.Target ?? '', VolumeOptions: { NoCopy } } as const
  })
  return { ...rest, request: { ...request, HostConfig: { ...request.HostConfig, Mounts: mounts } } }
}
