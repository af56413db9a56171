/**
 * Prepares what a run needs besides its mounts: the network, the host files, and the namespaces of other containers.
 */
import { chownSync, copyFileSync, linkSync } from 'node:fs'
import { join } from 'node:path'
import { conflict, invalidArgument } from '../../shared/base/errors.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import { makeDirectoryInRoot, type Owner } from '../../runtime/tree/index.ts'
import type { Remapping } from '../../runtime/userns/index.ts'
import type { SandboxState } from '../../overlay/contract.ts'
import { attachAll } from '../network/attachments.ts'
import { publishNetworkEvents } from '../network/connections.ts'
import type { Container } from '../container.ts'
import { bundleDirectory, cgroupOf, type EngineContext } from '../context.ts'
import { hostFilePaths, removeHostFile, writeHostFiles } from '../network/host-files.ts'
import { linkEnvironment, openLinks } from '../network/links.ts'
import { networkKind, sandboxRequest } from '../network/networks.ts'
import { mountShm } from '../files/volumes.ts'
import type { Prepared } from './spec-input.ts'

const NO_DNS = { nameservers: [], search: [], options: [] }

/** @throws invalid-argument `bad-working-directory` if the path is not a directory */
export function makeWorkingDirectory(rootfs: string, path: string, owner: Owner | undefined): void {
  try {
    makeDirectoryInRoot(rootfs, path, owner)
  } catch (cause) {
    throw invalidArgument('bad-working-directory', `Cannot mkdir: ${path} is not a directory`, { cause })
  }
}

export async function prepareNetwork(
  context: EngineContext,
  container: Container,
  remapping: Remapping | undefined,
): Promise<SandboxState | undefined> {
  if (networkKind(container) !== 'sandbox') return undefined
  const { options } = context
  using namespace = await remapping?.createNetworkNamespace()
  await attachAll(options, container)
  const sandbox = await options.plane.createSandbox({
    ...sandboxRequest(container, options.plane, options.dns ?? NO_DNS),
    ...(namespace && { emptyNamespace: namespace.path }),
  })
  await openLinks(context, container)
  publishNetworkEvents(context, container, 'connect')
  return sandbox
}

/**
 * Writes the container's host files, and mounts its /dev/shm if others may join it.
 *
 * @throws conflict `container-not-running`, `other-user-namespace`, `not-shareable` if another container's namespace
 * cannot be joined
 */
export function prepareRun(
  context: EngineContext,
  container: Container,
  sandbox: SandboxState | undefined,
  { rootfs, mounts, remapping }: Pick<Prepared, 'rootfs' | 'mounts' | 'remapping'>,
): Prepared {
  const { options } = context
  const { hostConfig } = container.facts
  const kind = networkKind(container)
  const hostFiles = hostFilePaths(context.records.directory(container.id))
  const shared =
    kind === 'shared' ? findRunning(context, hostConfig.NetworkMode.slice('container:'.length), 'network') : undefined
  // In a network that another user namespace owns, crun would silently mount the host's /sys.
  if (shared && remapping && shared.facts.userNamespace !== container.facts.userNamespace)
    throw conflict('other-user-namespace', `container ${shared.id} has another user namespace`, {
      hint: '--userns=host',
    })
  if (shared) shareHostFiles(context, container, shared)
  else writeHostFiles(context, container, sandbox)
  if (remapping && !shared)
    for (const path of [hostFiles.hosts, hostFiles.hostname, hostFiles.resolvConf])
      chownSync(path, remapping.uids.first, remapping.gids.first)
  return {
    rootfs,
    architecture: context.kernel.architecture,
    cgroup: cgroupOf(context, container),
    netnsPath: sandbox?.netnsPath ?? (shared ? `/proc/${String(shared.progress.process?.pid)}/ns/net` : undefined),
    newNetwork: kind === 'none',
    remapping,
    hostFiles,
    linkEnvironment: linkEnvironment(container, options.plane, context.containerIndex),
    mounts,
    shmSource: prepareShm(context, container),
    pidOf: (reference, namespace) => findRunning(context, reference, namespace).progress.process?.pid ?? 0,
    defaults: {
      ulimits: options.defaultUlimits ?? [],
      seccomp: options.seccompProfile,
      noNewPrivileges: options.noNewPrivileges ?? false,
      init: options.init ?? false,
      initPath: options.initPath,
    },
  }
}

function prepareShm(context: EngineContext, container: Container): string | undefined {
  const { IpcMode, ShmSize } = container.facts.hostConfig
  if (IpcMode === 'shareable') return mountShm(join(bundleDirectory(context, container.id), 'shm'), ShmSize)
  if (!IpcMode.startsWith('container:')) return undefined
  const other = findRunning(context, IpcMode.slice('container:'.length), 'IPC')
  if (other.facts.hostConfig.IpcMode !== 'shareable')
    throw conflict(
      'not-shareable',
      `can't join IPC of container ${other.id}: non-shareable IPC (hint: use IpcMode:shareable for the donor container)`,
    )
  return join(bundleDirectory(context, other.id), 'shm')
}

/** Returns another container, which must be running. @throws conflict `container-not-running` */
function findRunning(context: EngineContext, reference: string, namespace: string): Container {
  const other = context.containerIndex.get(reference)
  if (!other.running || !other.progress.process)
    throw conflict(
      'container-not-running',
      `failed to join ${namespace} namespace: container ${other.id} is not running`,
      // Docker responds with this status for all namespaces except the network's.
      namespace === 'network' ? {} : { facts: { status: 500 } },
    )
  return other
}

/**
 * Hard-links hosts, hostname and resolv.conf of the container whose network is shared, so that both see the same
 * files, as in Docker. They are not copied, because the other container may change them.
 */
function shareHostFiles(context: EngineContext, container: Container, other: Container): void {
  const from = hostFilePaths(context.records.directory(other.id))
  const to = hostFilePaths(context.records.directory(container.id))
  // A container that version 0.1.0 started has them in its bundle, on another file system.
  const before = hostFilePaths(bundleDirectory(context, other.id))
  for (const key of ['hosts', 'hostname', 'resolvConf'] as const) {
    removeHostFile(to[key])
    if (pathExists(from[key])) linkSync(from[key], to[key])
    else copyFileSync(before[key], to[key])
  }
}
