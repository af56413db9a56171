/** Decides which user namespace a container has, and which of its mounts get that namespace's owners. */
import { canAnyUserRunNode, openSandboxNamespaces, type FileOwners } from '../runtime/confined/index.ts'
import { mayHang } from '../runtime/file-jobs/index.ts'
import type { MapDirectory } from '../runtime/layers/contract.ts'
import type { OciMount } from '../runtime/oci/runtime-spec.ts'
import {
  MappedDirectories,
  probeLayers,
  readLockedOptions,
  type DirectoryMapping,
  type IdRanges,
  type NamespaceUser,
  type Remapping,
} from '../runtime/userns/index.ts'
import type { Volume } from '../shared/api-types/volumes.ts'
import { messageOf, throwIfTransient } from '../shared/base/errors.ts'
import { isTimeZonePath, isTmpfsVolume } from '../shared/volumes/harmless-mounts.ts'
import { isKernelAtLeast } from '../runtime/spec/index.ts'
import type { Container } from './container.ts'
import type { EngineContext } from './context.ts'
import type { MountRecord } from './record.ts'

const PING_GROUPS = 'net.ipv4.ping_group_range'

/** Returns whether a volume can be any directory of the host, or a share on another machine. */
export function leadsOutside(driver: string | undefined, options: Volume['Options'] | undefined): boolean {
  return !['local', 'replicated'].includes(driver || 'local') || options?.['device'] !== undefined
}

/** Returns whether the volume cannot get the owners of a user namespace. Linux maps a tmpfs since version 6.3. */
function isOutsideVolume({ options, kernel }: EngineContext, name: string): boolean {
  const { Driver, Options } = options.volumes.inspect(name)
  return isTmpfsVolume(Driver, Options ?? {}) ? !isKernelAtLeast(kernel, 6, 3) : leadsOutside(Driver, Options)
}

/**
 * Returns the stack whose namespace a new container or a build gets on this node, if it asks for the namespace of
 * `stack`.
 */
export function grantNamespace(
  context: EngineContext,
  stack: string | undefined,
  mounts: readonly MountRecord[],
): string | undefined {
  if (stack === undefined || context.userNamespaces.problem !== '') return undefined
  // The managers cannot see what an external volume is. Only an admin can create such a volume, or grant it to a stack.
  const outside = mounts.find(({ name }) => name !== undefined && isOutsideVolume(context, name))
  if (outside === undefined) return stack
  const facts = { stack, volume: outside.name }
  context.options.logger.info(facts, "task keeps the host's user ids, because its volume has a device or a plugin")
  return undefined
}

/** Adapts sysctls to a container's user namespace. Leaves out, with a warning, those that this kernel hides there. */
export function adaptSysctls(
  { userNamespaces, options }: EngineContext,
  { id, progress: { remapped } }: Container,
  sysctls: Readonly<Record<string, string>>,
): Readonly<Record<string, string>> {
  if (remapped === undefined) return sysctls
  const adapted = new Map(Object.entries(sysctls))
  for (const sysctl of userNamespaces.hiddenSysctls) {
    if (adapted.delete(sysctl))
      options.logger.warn({ container: id, sysctl }, 'this kernel cannot set the sysctl in a user namespace')
  }
  // The kernel refuses a range with groups that the namespace does not have.
  const limit = (gid: string): string => String(Math.min(Number(gid), remapped.gids.count - 1))
  const pingGroups = adapted.get(PING_GROUPS)
  if (pingGroups !== undefined) adapted.set(PING_GROUPS, pingGroups.replaceAll(/\d+/g, limit))
  return Object.fromEntries(adapted)
}

/**
 * Adapts a mount to a container's user namespace. runc 1.1 makes a bind read-only with exactly the given options. The
 * kernel refuses that there if it would clear one of the source, such as the `nodev` of a hardened /var.
 */
export function adaptMount({ facts, progress }: Container, mount: OciMount): OciMount {
  if (progress.remapped === undefined || mount.type !== 'bind' || !mount.options.includes('ro')) return mount
  const mayBeOfHost = facts.userNamespace === undefined
  if (mayBeOfHost && mayHang(mount.source)) return mount
  return { ...mount, options: [...mount.options, ...readLockedOptions(mount.source)] }
}

export function listNamespaceUsers(containers: readonly Container[]): readonly NamespaceUser[] {
  return containers.flatMap(({ facts: { userNamespace: stack }, progress, running }) =>
    stack === undefined ? [] : { stack, ids: running ? progress.remapped?.uids : undefined },
  )
}

const optsOut = ({ facts }: Container): boolean =>
  facts.userNamespace === undefined && facts.hostConfig.UsernsMode === 'host'

/**
 * Returns the host ids of a container, or undefined if its ids are the host's. A running container keeps the ids with
 * which it started, even if the daemon's settings have changed.
 */
export function hostIdsOf({ userNamespaces }: EngineContext, container: Container): IdRanges | undefined {
  if (container.running) return container.progress.remapped
  return optsOut(container) ? undefined : userNamespaces.idsOf(container.facts.userNamespace)
}

/**
 * Decides the privileges of the helper that copies a container's files. With `--userns-remap`, a container may have
 * directories of the host, which `docker cp` reaches as in Docker.
 *
 * @param ids the container's ids on the host
 */
export function chooseOwners({ facts }: Container, ids: IdRanges | undefined): FileOwners {
  if (ids === undefined) return { kind: 'unchanged' }
  const { uids, gids } = ids
  if (facts.userNamespace !== undefined && canAnyUserRunNode()) return { kind: 'stack', ids: { uids, gids } }
  return { kind: 'unchanged', user: { uid: uids.first, gid: gids.first } }
}

/**
 * Creates the user namespaces of the sandbox for files, and logs what the machine cannot do. Call this after
 * `UserNamespaces.start`.
 *
 * @returns see `EngineProcess.sandboxMapping`
 */
export async function probeSandbox({ options, retries }: EngineContext): Promise<DirectoryMapping | undefined> {
  const namespaces = await openSandboxNamespaces()
  if ('problem' in namespaces) {
    options.logger.warn({ reason: namespaces.problem }, "all copies of files keep the host's user 0 on this node")
    return undefined
  }
  const mapping = {
    mapDirectories: () => new MappedDirectories({ execRoot: options.execRoot, retries }, namespaces.forMounts),
  }
  let reason = "only their owner can read Essaim's own files"
  try {
    probeLayers(mapping, options)
    if (canAnyUserRunNode()) return mapping
  } catch (error) {
    throwIfTransient(error)
    reason = messageOf(error)
  }
  options.logger.info({ reason }, "COPY and ADD keep the host's user 0 on this node")
  return undefined
}

/**
 * Converts the paths of a container's files to paths that have its host ids. They are valid until this is disposed of.
 */
export interface ContainerMapping extends Disposable {
  /** Undefined if the container has the host's ids. All paths then stay the same. */
  readonly remapping: Remapping | undefined
  readonly layers: MapDirectory
  readonly bind: MapDirectory
  volume(name: string): MapDirectory
}

const SAME_PATH: MapDirectory = (path) => path

/** @throws resource-exhausted `no-free-ids`; failed-precondition `cannot-remap` */
export async function openMapping(context: EngineContext, container: Container): Promise<ContainerMapping> {
  const opened = new DisposableStack()
  const held = optsOut(container) ? undefined : await context.userNamespaces.hold(container.facts.userNamespace)
  const remapping = opened.use(held)?.remapping
  const place = opened.use(remapping?.mapDirectories())?.place ?? SAME_PATH
  return {
    remapping,
    layers: place,
    bind: (path) => (remapping && isDaemonDirectory(context, container, path) ? place(path) : path),
    volume: (name) => (remapping && !isOutsideVolume(context, name) ? place : SAME_PATH),
    [Symbol.dispose]: () => opened.dispose(),
  }
}

/**
 * Builds, restore tests and database upgrades bind directories of essaimd. Directories of the host are never mapped.
 */
function isDaemonDirectory({ options }: EngineContext, { facts }: Container, path: string): boolean {
  // A database's upgrade also has the bind mounts of its service.
  if (facts.userNamespace !== undefined) return facts.temporary === true && !isTimeZonePath(path)
  return path.startsWith(`${options.dataRoot}/`) && !mayHang(path)
}
