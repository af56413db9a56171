/**
 * Restores the state of all containers after a start of the daemon. Running containers continue, ended ones get their
 * exit code, incomplete ones are removed, and restart policies apply.
 */
import { readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { messageOf, systemErrorCode, unlessErrno } from '../../shared/base/errors.ts'
import { NODE_WENT_DOWN } from '../../shared/base/node-down.ts'
import { detachMount, isAlive, signalProcess, startsWithDaemon } from '../../runtime/container/index.ts'
import { Container } from '../container.ts'
import { bundleFolder, cgroupOf, type EngineContext } from '../context.ts'
import { EXIT_UNKNOWN } from './end-watch.ts'
import type { Eraser } from './eraser.ts'
import type { HealthMonitor } from './health-monitor.ts'
import { containerOfSnapshot } from '../files/image-mounts.ts'
import type { Lifecycle } from './lifecycle.ts'
import { endFreeze } from './pausing.ts'
import type { LogForwarding } from '../io/log-forwarding.ts'
import type { ContainerRecord } from '../record.ts'
import { removeLeftParts } from '../files/volume-parts.ts'

interface RecoveryParts {
  readonly context: EngineContext
  readonly lifecycle: Lifecycle
  readonly health: HealthMonitor
  readonly forwarding: LogForwarding
  readonly eraser: Eraser
}

export async function recover(parts: RecoveryParts): Promise<void> {
  const { context, forwarding } = parts
  const { records, broken, unreadable } = context.records.load()
  const containers = records.map((record) => adopt(context, record))
  const known = new Set(containers.map((container) => container.id))
  // Remove processes first, because they use everything else.
  await removeOrphanedStates(context, known)
  await removeOrphanedNetworks(context, known)
  removeOrphanedFolders(context, known)
  removeLeftParts(context.options.execRoot)
  // Keep the snapshots of containers with an unreadable record. The disk error may be gone at the next start.
  await removeOrphanedSnapshots(context, new Set([...known, ...unreadable]))
  for (const id of broken) {
    context.options.logger.warn({ container: id }, 'removing a container with an incomplete record')
    await context.records.remove(id)
  }
  for (const container of containers) await restoreState(parts, container)
  for (const container of context.directory.all()) forwarding.begin(container, undefined)
  for (const container of containers) maybeStart(parts, container)
}

function adopt(context: EngineContext, record: ContainerRecord): Container {
  const container = new Container(record)
  context.directory.add(container)
  for (const mount of container.mounts) {
    if (mount.name === undefined) continue
    try {
      context.options.volumes.refer(mount.name, container.id)
    } catch (error) {
      context.options.logger.warn(
        { container: container.id, volume: mount.name, reason: messageOf(error) },
        'volume of a container is missing',
      )
    }
  }
  return container
}

function removeOrphanedFolders(context: EngineContext, known: ReadonlySet<string>): void {
  const root = join(context.options.execRoot, 'containers')
  for (const id of readFolders(root)) {
    if (known.has(id)) continue
    context.userNamespaces.release(id)
    detachMount(join(root, id, 'memory'))
    detachMount(join(root, id, 'shm'))
    rmSync(join(root, id), { recursive: true, force: true })
    context.exits.discard(id)
  }
}

/** Removes containers that an OCI runtime knows but that have no record. */
async function removeOrphanedStates(context: EngineContext, known: ReadonlySet<string>): Promise<void> {
  for (const runtime of context.runtimes) {
    for (const id of runtime.known()) if (!known.has(id)) await runtime.destroy(id)
  }
}

async function removeOrphanedNetworks(context: EngineContext, known: ReadonlySet<string>): Promise<void> {
  const { plane } = context.options
  for (const { containerId } of plane.sandboxes()) if (!known.has(containerId)) await plane.destroySandbox(containerId)
}

async function removeOrphanedSnapshots(context: EngineContext, known: ReadonlySet<string>): Promise<void> {
  for (const id of context.options.snapshots.list())
    if (!known.has(containerOfSnapshot(id))) await context.options.snapshots.remove(id)
}

function readFolders(root: string): readonly string[] {
  return unlessErrno(['ENOENT'], () => readdirSync(root)) ?? []
}

async function restoreState(parts: RecoveryParts, container: Container): Promise<void> {
  const { context, lifecycle, health, eraser } = parts
  const { progress } = container
  if (container.facts.temporary === true) {
    await removeTemporary(parts, container)
    return
  }
  if (progress.status === 'removing') {
    container.removing = true
    await eraser.erase(container, { volumes: false })
    return
  }
  if (progress.status !== 'running') {
    // The periodic comparison with the cluster releases these addresses.
    delete progress.attachments
    await removeInterruptedStart(context, lifecycle, container)
    return
  }
  if (context.exits.exitCode(container.id) !== undefined) return
  if (progress.process && isAlive(progress.process)) {
    await resume(context, health, container)
    if (context.options.snapshots.hasLostLayers(container.id)) {
      context.options.logger.warn({ container: container.id }, 'killing a container whose image has a damaged layer')
      signalProcess(progress.process, 'SIGKILL')
    }
    return
  }
  if (container.facts.task !== undefined) progress.error = NODE_WENT_DOWN
  await lifecycle.ended(container, EXIT_UNKNOWN)
}

async function removeTemporary({ context, lifecycle, eraser }: RecoveryParts, container: Container): Promise<void> {
  context.options.logger.info({ container: container.id }, 'removing a temporary container of an earlier daemon')
  container.removing = true
  await context.runtime(container.facts.hostConfig.Runtime).destroy(container.id)
  delete container.progress.process
  await lifecycle.release(container)
  await eraser.erase(container, { volumes: true })
}

/**
 * Removes what an interrupted start left: a first process that still waits, and perhaps its conmon. The container never
 * ran.
 */
async function removeInterruptedStart(
  context: EngineContext,
  lifecycle: Lifecycle,
  container: Container,
): Promise<void> {
  const folder = bundleFolder(context, container.id)
  const remains = readFolders(join(context.options.execRoot, 'containers')).includes(container.id)
  if (!remains && !context.options.snapshots.isMounted(container.id)) return
  context.options.logger.info({ container: container.id, folder }, 'cleaning up after an interrupted container start')
  await context.runtime(container.facts.hostConfig.Runtime).destroy(container.id)
  await lifecycle.release(container)
}

async function resume(context: EngineContext, health: HealthMonitor, container: Container): Promise<void> {
  // The daemon may have been killed between writing the record and starting the program. The first process then still
  // waits, and may run now.
  await context
    .runtime(container.facts.hostConfig.Runtime)
    .start(container.id)
    .catch((error: unknown) => {
      if (systemErrorCode(error) !== 'ENOENT' && systemErrorCode(error) !== 'ENXIO')
        context.options.logger.debug(
          { container: container.id, reason: messageOf(error) },
          'container is already running',
        )
    })
  endFreeze(context, container)
  container.progress.paused = context.cgroups.isFrozen(cgroupOf(context, container))
  const sources = new Map<string, string>()
  for (const mount of container.mounts) {
    if (mount.name === undefined) continue
    sources.set(
      mount.destination,
      await context.options.volumes.mount(mount.name, container.id).catch((error: unknown) => {
        context.options.logger.warn(
          { container: container.id, error },
          'cannot mount the volume of a running container',
        )
        return mount.source
      }),
    )
  }
  container.sources = sources
  health.begin(container)
}

function maybeStart({ lifecycle, eraser }: RecoveryParts, container: Container): void {
  const { progress, facts } = container
  if (container.removing || container.running) return
  if (facts.hostConfig.AutoRemove && progress.status === 'exited') {
    eraser.autoRemove(container)
    return
  }
  const due =
    progress.status === 'restarting' ||
    (progress.startedNs !== '' &&
      startsWithDaemon(facts.hostConfig.RestartPolicy.Name, progress.stoppedByUser, progress.exitCode))
  if (due && facts.task === undefined) lifecycle.restarts.startNow(container, false)
}
