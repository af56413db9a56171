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

/**
 * Writes nothing to the data root. Otherwise a task that fills the disk could turn user namespaces off.
 *
 * @throws the error of the step that the machine refuses
 */
export async function probeRemapping(
  remapping: Remapping,
  { dataRoot, execRoot }: { readonly dataRoot: string; readonly execRoot: string },
): Promise<void> {
  removeReachableRoot(execRoot, NAME)
  try {
    tryOverlay(remapping, dataRoot, execRoot)
    const { path } = createReachableRoot(execRoot, NAME, remapping.gids.first)
    // Inside another container, the kernel refuses a new /proc or /sys if parts of the present one are hidden.
    const unshare = ['unshare', '--net', '--pid', '--fork', '--mount-proc']
    const mount = ['mount', '--no-mtab', '--read-only', '--types', 'sysfs', 'sysfs', path]
    await runProgram('nsenter', [`--user=${remapping.namespacePath}`, ...unshare, ...mount], { timeoutMs: TIMEOUT_MS })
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
