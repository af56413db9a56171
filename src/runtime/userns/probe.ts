/** Tries the steps of a container's start that a machine may refuse in a user namespace. */
import { join } from 'node:path'
import { runProgram } from '../../shared/base/program.ts'
import { mountOverlay } from '../layers/overlay-mount.ts'
import { createReachableRoot, removeReachableRoot } from './mounts.ts'
import type { Remapping } from './remapping.ts'

/** The folders of layers and volumes. Each may be a file system of its own. */
const DATA_FOLDERS = ['overlay2', 'volumes']
/** Stands for a container's id. */
const NAME = 'trial'
const TIMEOUT_MS = 60_000

/** Linux 6.1 has it only in networks that the host's user namespace owns. Its default, 4096, is above the usual settings. */
const BACKLOG_SYSCTL = 'net.core.somaxconn'
/** Inside another container, the kernel refuses a new /proc or /sys if parts of the present one are hidden. */
const SCRIPT = 'mount --no-mtab --read-only --types sysfs sysfs "$0" && echo /proc/sys/net/core/*'

export interface ProbeResult {
  /** Containers in a user namespace cannot set these, and work without them. */
  readonly hiddenSysctls: readonly string[]
}

/**
 * Writes nothing to the data root. Otherwise a task that fills the disk could turn user namespaces off.
 *
 * @throws the error of the step that the machine refuses
 */
export async function probeRemapping(
  remapping: Remapping,
  { dataRoot, execRoot }: { readonly dataRoot: string; readonly execRoot: string },
): Promise<ProbeResult> {
  removeReachableRoot(execRoot, NAME)
  try {
    tryOverlay(remapping, dataRoot, execRoot)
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

function tryOverlay(remapping: Remapping, dataRoot: string, execRoot: string): void {
  using mapped = remapping.mapFolders()
  // This overlay shows all volumes, so it is for the host's root only.
  using target = createReachableRoot(execRoot, NAME, 0)
  const lower = DATA_FOLDERS.map((name) => mapped.place(join(dataRoot, name)))
  mountOverlay({ lower, base: dataRoot, target: target.path })
}
