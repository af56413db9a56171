/**
 * Reads and changes the machine's cgroups: version 1, version 2, or version 1 with an empty version 2 (hybrid), as
 * /proc/self/mountinfo lists them.
 *
 * crun refuses a hybrid machine while version 2 still holds a controller. No value of `--cgroup-manager` and no
 * annotation changes that. Therefore `adoptLeftControllers` mounts a version 1 hierarchy for each such controller, as
 * systemd does on hybrid machines.
 */
import { mkdirSync, readdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { internalError, messageOf, systemErrorCode, unlessErrno } from '../../shared/base/errors.ts'
import { killQuietly } from './children.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { pathExists, readKernelFile } from '../../shared/base/read-state.ts'
import type { CgroupFeatures } from '../spec/resources.ts'
import { freezerFiles, freezerState, type FreezerState } from './freezer.ts'
import { mountFilesystem } from './libc.ts'

/**
 * `cgroup.procs` files of one hierarchy: `inside` is the daemon's own cgroup, `outside` the one that processes move to.
 */
export interface CgroupMove {
  readonly inside: string
  readonly outside: string
}

interface Hierarchy {
  readonly mountPoint: string
  /** Path in the hierarchy that is visible at the mount point. It is '/' except in a container. */
  readonly root: string
  readonly version: 1 | 2
  readonly controllers: readonly string[]
}

/** If the machine is itself a container, as in LXC, its root cgroup may have a limit. */
function processIdsOfMachine(cgroups: Cgroups): number {
  const limits = ['pid_max', 'threads-max'].map((name) => Number(readFileSync(`/proc/sys/kernel/${name}`, 'utf8')))
  return Math.min(...limits, Number(cgroups.read('pids', '/', 'pids.max')) || Infinity)
}

const REMOVAL_LIMIT_MS = 5_000
const REMOVAL_RETRY_MS = 5

export class Cgroups {
  readonly #hierarchies: readonly Hierarchy[]
  readonly version: 1 | 2

  private constructor(hierarchies: readonly Hierarchy[]) {
    this.#hierarchies = hierarchies
    this.version = hierarchies.some((each) => each.version === 1 && each.controllers.includes('memory')) ? 1 : 2
  }

  /** @param mountinfo text of /proc/self/mountinfo */
  static read(mountinfo = readFileSync('/proc/self/mountinfo', 'utf8')): Cgroups {
    return new Cgroups(readHierarchies(mountinfo))
  }

  features(): CgroupFeatures {
    const controllers = new Set(this.#hierarchies.flatMap((each) => each.controllers))
    const has = (controller: string, file: string): boolean => {
      const directory = this.#directory(controller)
      return directory !== undefined && pathExists(join(directory, file))
    }
    if (this.version === 2) {
      return {
        version: 2,
        controllers,
        swapLimit: pathExists('/proc/swaps') && controllers.has('memory'),
        blkioWeight: controllers.has('io') && this.#hasIoWeights(),
        realtime: false,
        kernelTcpMemory: false,
      }
    }
    return {
      version: 1,
      controllers,
      swapLimit: has('memory', 'memory.memsw.limit_in_bytes'),
      blkioWeight: has('blkio', 'blkio.weight') || has('blkio', 'blkio.bfq.weight'),
      realtime: has('cpu', 'cpu.rt_runtime_us'),
      kernelTcpMemory: has('memory', 'memory.kmem.tcp.limit_in_bytes'),
    }
  }

  /**
   * Returns the directory of a cgroup for a controller, or undefined without that controller. Version 2 has one
   * directory for all controllers.
   */
  path(controller: string, cgroup: string): string | undefined {
    const directory = this.#directory(controller)
    return directory === undefined ? undefined : join(directory, cgroup)
  }

  /**
   * Returns whether the kernel supports I/O weights (bfq or the cost model). The root cgroup has no weight file, so
   * this looks at its children.
   */
  #hasIoWeights(): boolean {
    const root = this.#directory('io')
    if (root === undefined) return false
    return listChildren(root).some(
      (child) => pathExists(join(root, child, 'io.weight')) || pathExists(join(root, child, 'io.bfq.weight')),
    )
  }

  #directory(controller: string): string | undefined {
    // Files of the cgroup itself (cgroup.freeze, cgroup.procs) exist whichever controllers are enabled.
    if (this.version === 2) return this.#hierarchies.find((each) => each.version === 2)?.mountPoint
    return this.#hierarchies.find((each) => each.controllers.includes(controller))?.mountPoint
  }

  /** Returns the text of a cgroup's file, or undefined if it does not exist. @throws the system's error */
  read(controller: string, cgroup: string, file: string): string | undefined {
    const directory = this.path(controller, cgroup)
    if (directory === undefined) return undefined
    // The kernel lists the files of features that are switched off, such as swap accounting.
    return unlessErrno(['ENOTSUP'], () => readKernelFile(join(directory, file)))
  }

  /** Writes a cgroup's file. Does nothing without that controller. @throws the system's error */
  write(controller: string, cgroup: string, file: string, value: string): void {
    const directory = this.path(controller, cgroup)
    if (directory !== undefined) writeFileSync(join(directory, file), value)
  }

  /** Returns the host pids of all processes in the cgroup and in its children. */
  processes(cgroup: string): readonly number[] {
    const controller = this.version === 2 ? 'memory' : 'pids'
    const directory = this.path(controller, cgroup) ?? this.path('memory', cgroup)
    return directory === undefined ? [] : processesBelow(directory)
  }

  /**
   * Reserves a tenth of the machine's process ids for the host. Otherwise containers without a limit could together use
   * all process ids. Nobody could log in then, and the engine could start nothing.
   *
   * Sets no limit when the pids controller is missing.
   *
   * @param cgroup parent of all containers
   */
  reserveProcessIds(cgroup: string, available = processIdsOfMachine(this)): void {
    const directory = this.path('pids', cgroup)
    if (directory === undefined) return
    try {
      mkdirSync(directory, { recursive: true })
      writeFileSync(join(directory, 'pids.max'), String(Math.floor(available * 0.9)))
    } catch (error) {
      // Version 2 without the pids controller in this cgroup: the kernel refuses to create the file.
      if (!['EACCES', 'EPERM', 'ENOENT'].includes(systemErrorCode(error) ?? '')) throw error
    }
  }

  /**
   * Creates the cgroups that processes move to when they leave the daemon's cgroups. A process has to be moved in every
   * returned hierarchy. Hierarchies where the daemon is in the root cgroup are left out: the root has no limits and is
   * never stopped.
   */
  prepareOutside(cgroup: string, membership = readFileSync('/proc/self/cgroup', 'utf8')): readonly CgroupMove[] {
    const own = ownCgroups(membership)
    const moves: CgroupMove[] = []
    for (const hierarchy of this.#hierarchies) {
      const key = hierarchy.version === 2 ? '' : hierarchy.controllers.join(',')
      const path = own.get(key) ?? own.get(`name=${key}`)
      if (path === undefined || path === '/') continue
      // A new cpuset cgroup of version 1 has no CPUs and refuses processes.
      if (hierarchy.version === 1 && hierarchy.controllers.includes('cpuset')) continue
      const directory = join(hierarchy.mountPoint, cgroup)
      // In a container, a hierarchy may be read-only.
      unlessErrno(['EROFS', 'EACCES', 'EPERM', 'ENOENT'], () => {
        mkdirSync(directory, { recursive: true })
        moves.push({
          inside: join(hierarchy.mountPoint, path, 'cgroup.procs'),
          outside: join(directory, 'cgroup.procs'),
        })
      })
    }
    return moves
  }

  /**
   * Asks the kernel to freeze or thaw the cgroup. The kernel stops the processes one by one: `freezing` returns the
   * progress.
   *
   * @throws the system's error
   */
  freeze(cgroup: string, frozen: boolean): void {
    const { controller, request, values } = freezerFiles(this.version)
    this.write(controller, cgroup, request, frozen ? values.frozen : values.thawed)
  }

  /** Thaws the cgroup without reading its state, which could fail. Does nothing if it does not exist. */
  thaw(cgroup: string): void {
    unlessErrno(['ENOENT', 'ENODEV'], () => this.freeze(cgroup, false))
  }

  /** Returns the files, and the value that another process must write to them, to thaw the cgroups. */
  describeThaw(cgroups: readonly string[]): { readonly files: readonly string[]; readonly value: string } {
    const { controller, request, values } = freezerFiles(this.version)
    const directories = cgroups.flatMap((cgroup) => this.path(controller, cgroup) ?? [])
    return { files: directories.map((directory) => join(directory, request)), value: values.thawed }
  }

  /** Returns the progress of a freeze; `none` also when the cgroup does not exist. */
  freezing(cgroup: string): FreezerState {
    const { controller, state } = freezerFiles(this.version)
    return freezerState(
      this.version,
      this.read(controller, cgroup, state) ?? '',
      this.version === 2 ? (this.read(controller, cgroup, 'cgroup.freeze') ?? '') : '',
    )
  }

  /** Returns true as soon as the freeze was requested, even while some processes still run. */
  isFrozen(cgroup: string): boolean {
    return this.freezing(cgroup) !== 'none'
  }

  /** Removes the cgroup from every hierarchy in which it has no processes. */
  removeIfEmpty(cgroup: string): void {
    for (const { mountPoint } of this.#hierarchies) removeTree(join(mountPoint, cgroup))
  }

  /**
   * Kills all processes in the cgroup. Resolves only when it is known to be empty or gone.
   *
   * @throws internal `cgroup-busy`; the system's error
   */
  async killAll(cgroup: string, clock: Clock): Promise<void> {
    const untilMs = clock.monotonicMs() + REMOVAL_LIMIT_MS
    for (let pids = this.processes(cgroup); pids.length > 0; pids = this.processes(cgroup)) {
      if (clock.monotonicMs() > untilMs) throw internalError('cgroup-busy', `processes in ${cgroup} survive SIGKILL`)
      for (const pid of pids) killQuietly(pid)
      this.thaw(cgroup)
      await sleep(clock, REMOVAL_RETRY_MS)
    }
  }

  /**
   * Kills all processes in the cgroup and removes it from every hierarchy. An empty cgroup is removed immediately. A
   * killed process keeps its cgroup until the kernel has cleaned it up, so this retries.
   *
   * @throws internal `cgroup-busy`
   */
  async remove(cgroup: string, clock: Clock): Promise<void> {
    const untilMs = clock.monotonicMs() + REMOVAL_LIMIT_MS
    let directories = this.#hierarchies.map(({ mountPoint }) => join(mountPoint, cgroup))
    for (;;) {
      directories = directories.filter((directory) => !removeTree(directory))
      if (directories.length === 0) return
      if (clock.monotonicMs() > untilMs)
        throw internalError('cgroup-busy', `could not remove ${directories.join(', ')}`)
      for (const pid of new Set(directories.flatMap(processesBelow))) killQuietly(pid)
      await sleep(clock, REMOVAL_RETRY_MS)
    }
  }
}

/**
 * Returns the controllers that need a version 1 mount before a container can start on a hybrid machine:
 *
 * - controllers that version 2 still holds
 * - controllers of version 1 hierarchies that are not mounted in this mount namespace. Another engine may have created
 *   them in its own namespace, and the OCI runtime enters every hierarchy of /proc/self/cgroup.
 *
 * Returns none on a machine with version 2 only.
 *
 * @param mountinfo text of /proc/self/mountinfo
 * @param unified controllers in cgroup.controllers at the root of version 2
 * @param own text of /proc/self/cgroup
 */
export function controllersToMount(mountinfo: string, unified: readonly string[], own: string): readonly string[] {
  const versionOne = readHierarchies(mountinfo).filter((each) => each.version === 1)
  const seen = new Set(versionOne.flatMap((each) => each.controllers))
  if (!seen.has('memory')) return []
  const entered = [...ownCgroups(own).keys()]
    .flatMap((controllers) => controllers.split(','))
    .filter((name) => name !== '' && !name.startsWith('name='))
  return [...new Set([...unified, ...entered])].filter((controller) => !seen.has(controller))
}

/**
 * Mounts the hierarchies that `controllersToMount` returns. Calling it again changes nothing. When two engines in one
 * mount namespace do this concurrently, the kernel refuses the second mount (EBUSY), and the second engine uses the
 * first mount.
 *
 * The mounts stay when the engine stops: running containers and other engines use them. The kernel would not return a
 * controller to version 2 while containers have cgroups in it. A hierarchy without limits has no effect on processes.
 */
export function adoptLeftControllers(logger: Logger): void {
  const hierarchies = readHierarchies(readMounts())
  const base = hierarchies.find((each) => each.version === 1 && each.controllers.includes('memory'))
  if (!base) return
  const unified = hierarchies.find((each) => each.version === 2)?.controllers ?? []
  for (const controller of controllersToMount(readMounts(), unified, readFileSync('/proc/self/cgroup', 'utf8'))) {
    const directory = join(dirname(base.mountPoint), controller)
    try {
      mkdirSync(directory, { recursive: true })
      mountFilesystem('cgroup', directory, 'cgroup', 0, controller)
      logger.info({ controller, directory }, 'mounted a missing cgroup v1 hierarchy')
    } catch (error) {
      if (systemErrorCode(error) === 'EBUSY' && isMounted(controller)) continue
      logger.warn(
        { controller, reason: messageOf(error) },
        'a cgroup v1 hierarchy is missing; crun needs it, so use runc',
      )
    }
  }
}

function isMounted(controller: string): boolean {
  return readHierarchies(readMounts()).some((each) => each.version === 1 && each.controllers.includes(controller))
}

const readMounts = (): string => readFileSync('/proc/self/mountinfo', 'utf8')

function readHierarchies(mountinfo: string): readonly Hierarchy[] {
  const found = new Map<string, Hierarchy>()
  for (const line of mountinfo.split('\n')) {
    const [left = '', right = ''] = line.split(' - ')
    const fields = left.split(' ')
    const [type, , options = ''] = right.split(' ')
    const mountPoint = fields[4]
    if (mountPoint === undefined || (type !== 'cgroup' && type !== 'cgroup2')) continue
    const controllers =
      type === 'cgroup2'
        ? controllersOfUnified(mountPoint)
        : options
            .split(',')
            .filter(
              (each) =>
                !['rw', 'ro', 'xattr', 'clone_children', 'release_agent'].includes(each) &&
                !each.startsWith('release_agent'),
            )
    const key = type === 'cgroup2' ? '2' : controllers.join(',')
    if (!found.has(key))
      found.set(key, {
        mountPoint,
        root: fields[3] ?? '/',
        version: type === 'cgroup2' ? 2 : 1,
        controllers: controllers.map((each) => each.replace(/^name=/, '')),
      })
  }
  return [...found.values()]
}

function controllersOfUnified(mountPoint: string): readonly string[] {
  return readKernelFile(join(mountPoint, 'cgroup.controllers'))?.match(/\S+/g) ?? []
}

function ownCgroups(text: string): ReadonlyMap<string, string> {
  return new Map(
    text
      .trim()
      .split('\n')
      .map((line): [string, string] => {
        const [, controllers = '', path = '/'] = /^\d+:([^:]*):(.*)$/.exec(line) ?? []
        return [controllers, path]
      }),
  )
}

/** Returns the names of the direct child cgroups. */
function listChildren(directory: string): readonly string[] {
  const entries = unlessErrno(['ENOENT', 'ENODEV'], () => readdirSync(directory, { withFileTypes: true })) ?? []
  return entries.filter((entry) => entry.isDirectory()).map((entry) => entry.name)
}

function processesBelow(directory: string): readonly number[] {
  const names = listChildren(directory)
  const own = readProcs(join(directory, 'cgroup.procs'))
  return [...own, ...names.flatMap((name) => processesBelow(join(directory, name)))]
}

function readProcs(file: string): readonly number[] {
  // A threaded cgroup has no list of its own. Its parent lists its processes.
  const text = unlessErrno(['ENOTSUP'], () => readKernelFile(file))
  return text?.match(/\d+/g)?.map(Number) ?? []
}

/** Removes a cgroup and its children. Returns true when the directory is gone. */
function removeTree(directory: string): boolean {
  try {
    rmdirSync(directory)
    return true
  } catch (error) {
    const code = systemErrorCode(error)
    // On a read-only file system, no cgroup was created.
    if (code === 'ENOENT' || code === 'EROFS') return true
    if (code !== 'EBUSY' && code !== 'ENOTEMPTY') return false
  }
  for (const child of listChildren(directory)) removeTree(join(directory, child))
  try {
    rmdirSync(directory)
    return true
  } catch (error) {
    return systemErrorCode(error) === 'ENOENT'
  }
}
