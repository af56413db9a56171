/** Computes the mounts of a container, in the order in which they are made. */
import { invalidArgument } from '../../shared/base/errors.ts'
import type { OciMount } from '../oci/runtime-spec.ts'

/** A mount for the user or the engine. Its source is already resolved. */
export interface PlannedMount {
  readonly kind: 'bind' | 'volume' | 'image' | 'tmpfs' | 'file'
  /** Path on the host; empty for tmpfs. */
  readonly source: string
  readonly destination: string
  readonly readOnly: boolean
  /** Mount propagation such as `rprivate` or `rslave`. The default is rprivate. */
  readonly propagation?: string
  readonly nonRecursive?: boolean
  /** Whether mounts below this one stay writable when it is read-only. */
  readonly readOnlyNonRecursive?: boolean
  /** Mount options of a tmpfs: `size=64m`, `mode=1777`, `exec` … */
  readonly options?: readonly string[]
}

export interface MountPlan {
  readonly privileged: boolean
  readonly readOnlyRoot: boolean
  /** Whether the kernel can make all mounts below a read-only mount read-only, too (mount_setattr, Linux 5.12). */
  readonly recursiveReadOnly: boolean
  /** Whether the container may change its own cgroups without being privileged. */
  readonly writableCgroups?: boolean
  /** Undefined for no /dev/shm (`--ipc none`). */
  readonly shmBytes: number | undefined
  /** Path on the host of another container's /dev/shm, or of the host's. Absent when the container has its own. */
  readonly shmSource?: string
  readonly mounts: readonly PlannedMount[]
}

const SAFE_OPTIONS = ['nosuid', 'noexec', 'nodev']
/** The kernel has 3,072 terminals for all containers together. Beyond this number, a container gets ENOSPC. */
const MAX_TERMINALS = 1_024

/**
 * Returns the default mounts and the requested ones. A requested mount replaces a default at the same path. As in
 * Docker, a bind of the host's /dev also replaces the defaults below it.
 *
 * @throws invalid-argument `volume-in-system-folder`
 */
export function planMounts(plan: MountPlan): readonly OciMount[] {
  refuseNestingInSystemDirectories(plan)
  const own = plan.mounts.map((mount) => toMount(mount, plan.recursiveReadOnly))
  const taken = new Set(own.map((mount) => mount.destination))
  // The host's /dev has its own mounts. The runtime would create missing directories in it, or fail if it is read-only.
  const hasHostDevices = plan.mounts.some(
    ({ kind, source, destination }) => kind === 'bind' && source === '/dev' && destination === '/dev',
  )
  // A shared /dev/shm is a bind, which the user has asked for.
  const isReplaced = ({ destination, type }: OciMount): boolean =>
    taken.has(destination) || (hasHostDevices && destination.startsWith('/dev/') && type !== 'bind')
  const base = baseMounts(plan).filter((mount) => !isReplaced(mount))
  return inMountOrder([...base, ...own])
}

export const isInSystemDirectory = (path: string): boolean => /^\/(dev|proc|sys)(\/|$)/.test(path)

/**
 * Sorts mounts, so that none is hidden by a later mount on its parent directory.
 *
 * The system directories come last, so that they cover any mount that has landed there. With a link in the
 * destination's path, a container can redirect another mount, and so its own files, to `/dev` or `/proc`. The runtime
 * trusts these directories: for example, it opens `/dev/null` with full privileges and passes the descriptor to the
 * container.
 */
export function inMountOrder(mounts: readonly OciMount[]): readonly OciMount[] {
  const phaseOf = ({ destination }: OciMount): number => Number(isInSystemDirectory(destination))
  return mounts.toSorted(
    (left, right) => phaseOf(left) - phaseOf(right) || depthOf(left.destination) - depthOf(right.destination),
  )
}

/**
 * Refuses a mount inside a volume that is itself in a system directory. A link in the volume could redirect it, and no
 * later mount would cover the result.
 */
function refuseNestingInSystemDirectories({ mounts, shmSource }: MountPlan): void {
  const foreign = mounts.filter(
    ({ kind, source, destination }) =>
      kind !== 'tmpfs' && kind !== 'file' && isInSystemDirectory(destination) && !isInSystemDirectory(source),
  )
  const nested =
    mounts.find((inner) => foreign.some((outer) => inner.destination.startsWith(`${outer.destination}/`))) ??
    foreign.find(({ destination }) => shmSource !== undefined && destination.startsWith('/dev/shm/'))
  if (nested !== undefined)
    throw invalidArgument(
      'volume-in-system-folder',
      `nothing can be mounted at ${nested.destination}: it is inside another mount in a system directory; choose another path`,
    )
}

function baseMounts(plan: MountPlan): readonly OciMount[] {
  const writable = plan.privileged ? [] : ['ro']
  const shm: OciMount =
    plan.shmSource === undefined
      ? {
          destination: '/dev/shm',
          type: 'tmpfs',
          source: 'shm',
          options: [...SAFE_OPTIONS, 'mode=1777', `size=${plan.shmBytes ?? 0}`],
        }
      : { destination: '/dev/shm', type: 'bind', source: plan.shmSource, options: ['rbind', 'rprivate'] }
  // The mount belongs to the container's IPC namespace. With `--ipc=host`, it shows the host's queues.
  const mqueue: OciMount = { destination: '/dev/mqueue', type: 'mqueue', source: 'mqueue', options: SAFE_OPTIONS }
  return [
    { destination: '/proc', type: 'proc', source: 'proc', options: SAFE_OPTIONS },
    {
      destination: '/dev',
      type: 'tmpfs',
      source: 'tmpfs',
      options: ['nosuid', 'strictatime', 'mode=755', 'size=65536k'],
    },
    {
      destination: '/dev/pts',
      type: 'devpts',
      source: 'devpts',
      options: ['nosuid', 'noexec', 'newinstance', 'ptmxmode=0666', 'mode=0620', 'gid=5', `max=${MAX_TERMINALS}`],
    },
    { destination: '/sys', type: 'sysfs', source: 'sysfs', options: [...SAFE_OPTIONS, ...writable] },
    {
      destination: '/sys/fs/cgroup',
      type: 'cgroup',
      source: 'cgroup',
      options: [...(plan.writableCgroups ? [] : writable), ...SAFE_OPTIONS],
    },
    mqueue,
    ...(plan.shmBytes === undefined ? [] : [shm]),
  ]
}

function toMount(mount: PlannedMount, recursiveReadOnly: boolean): OciMount {
  if (mount.kind === 'tmpfs') {
    return {
      destination: mount.destination,
      type: 'tmpfs',
      source: 'tmpfs',
      options: [...(mount.readOnly ? ['ro'] : []), ...tmpfsOptions(mount.options ?? [])],
    }
  }
  const bind = mount.nonRecursive ? 'bind' : 'rbind'
  // A file has no mounts below it, and crun refuses the recursive option for files.
  const deep = recursiveReadOnly && mount.kind !== 'file' && !mount.nonRecursive && !mount.readOnlyNonRecursive
  const readOnly = deep ? 'rro' : 'ro'
  // A non-recursive bind needs `private` instead of `rprivate`: crun 1.8 binds recursively if it sees the `r`.
  const propagation = mount.propagation || 'rprivate'
  return {
    destination: mount.destination,
    type: 'bind',
    source: mount.source,
    options: [bind, mount.readOnly ? readOnly : 'rw', mount.nonRecursive ? propagation.replace(/^r/, '') : propagation],
  }
}

/** Returns the options of a tmpfs. Each of Docker's defaults can be replaced by its opposite. */
function tmpfsOptions(asked: readonly string[]): readonly string[] {
  const opposite = new Map([
    ['noexec', 'exec'],
    ['nosuid', 'suid'],
    ['nodev', 'dev'],
  ])
  const defaults = [...SAFE_OPTIONS].filter(
    (name) => !asked.includes(name) && !asked.includes(opposite.get(name) ?? ''),
  )
  return [...defaults, ...asked]
}

function depthOf(path: string): number {
  return path.split('/').filter((part) => part !== '').length
}
