/** Tries the steps of a container's start that a machine may refuse in a user namespace. */
import { join } from 'node:path'
import { runProgram } from '../../shared/base/program.ts'
import { mountOverlay } from '../layers/overlay-mount.ts'
import { createReachableRoot, removeReachableRoot, type DirectoryMapping } from './mounts.ts'
import type { Remapping } from './remapping.ts'

/** The directories of layers and volumes. Each may be a file system of its own. */
const DATA_DIRECTORIES = ['overlay2', 'volumes']
/** Stands for a container's id. */
const NAME = 'trial'
const TIMEOUT_MS = 60_000

/**
 * Linux 6.1 has it only in networks that the host's user namespace owns. Its default, 4096, is above the usual
 * settings.
 */
const BACKLOG_SYSCTL = 'net.core.somaxconn'
/** Inside another container, the kernel refuses a new /proc or /sys if parts of the present one are hidden. */
const SCRIPT = 'mount --no-mtab --read-only --types sysfs sysfs "$0" && echo /proc/sys/net/core/*'

interface Roots {
  readonly dataRoot: string
  readonly execRoot: string
}

export interface ProbeResult {
  /** Containers in a user namespace cannot set these, and work without them. */
  readonly hiddenSysctls: readonly string[]
}

/**
 * Writes nothing to the data root. Otherwise a task that fills the disk could turn user namespaces off.
 *
 * @throws the error of the step that the machine refuses
 */
export async function probeRemapping(remapping: Remapping, roots: Roots): Promise<ProbeResult> {
  const { execRoot } = roots
  probeLayers(remapping, roots)
  try {
    const { path } = createReachableRoot(execRoot, NAME, remapping.gids.first)
    const unshare = ['unshare', '--net', '--pid', '--fork', '--mount-proc']
    const args = [`--user=${remapping.namespacePath}`, ...unshare, 'sh', '-c', SCRIPT, path]
    const { stdout } = await runProgram('nsenter', args, { timeoutMs: TIMEOUT_MS })
    const sysctls = stdout.trim().split(' ')
    return { hiddenSysctls: sysctls.includes('/proc/sys/net/core/somaxconn') ? [] : [BACKLOG_SYSCTL] }
  } finally {
    removeReachableRoot(execRoot, NAME)
  }
}

/** Tries only an overlay on mapped layers. @throws the error of the step that the machine refuses */
export function probeLayers(mapping: DirectoryMapping, { dataRoot, execRoot }: Roots): void {
  removeReachableRoot(execRoot, NAME)
  using opened = new DisposableStack()
  opened.defer(() => removeReachableRoot(execRoot, NAME))
  const mapped = opened.use(mapping.mapDirectories())
  // This overlay shows all volumes, so it is for the host's root only.
  const target = createReachableRoot(execRoot, NAME, 0).path
  const lower = DATA_DIRECTORIES.map((name) => mapped.place(join(dataRoot, name)))
  mountOverlay({ lower, base: dataRoot, target })
}
