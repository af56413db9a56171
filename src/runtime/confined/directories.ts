/**
 * Passes directories to a sandbox as detached mounts.
 *
 * A path cannot leave a detached mount through `..`. The kernel removes the mount when its last file descriptor is
 * closed, so a crash leaves nothing behind.
 */
import { closeSync, openSync } from 'node:fs'
import { OPEN_DIRECTORY, type TreeAccess } from '../tree/index.ts'
import { maybeCloneMount } from '../userns/kernel.ts'
import { WRITE_FILES, type SandboxSpec } from './contract.ts'
import { asShiftedRoot, openSandboxNamespaces } from './privileges.ts'

/**
 * Returns sandbox settings that run a program as root of a user namespace. The program can write to one directory, has
 * no privileges on the host, and cannot create device files.
 *
 * Falls back to `WRITE_FILES` if the owners of the directory's files cannot be mapped. Dispose of the result once the
 * program has started.
 *
 * @throws the error of a system call
 */
export async function ownDirectory(
  source: string,
  target: string,
): Promise<Pick<SandboxSpec, 'privileges' | 'mounts'> & Disposable> {
  const namespaces = await openSandboxNamespaces()
  const fd =
    'problem' in namespaces ? undefined : maybeCloneMount(source, { namespaceFd: namespaces.shifted, isInert: true })
  if ('problem' in namespaces || fd === undefined)
    return { privileges: WRITE_FILES, mounts: [{ source, target, writable: true }], [Symbol.dispose]: () => undefined }
  return {
    privileges: { ...asShiftedRoot(namespaces), directory: { fd, target } },
    [Symbol.dispose]: () => closeSync(fd),
  }
}

/**
 * Opens a directory as a detached mount, so that no relative path leads from it to the host's files.
 *
 * Older kernels cannot clone a mount that is already detached. The directory is then opened directly, which is safe
 * because a detached mount has no parent on the host.
 *
 * @returns a file descriptor that the caller must close
 * @throws the error of a system call
 */
export function openAlone(path: string, access: TreeAccess): number {
  const options = { isRecursive: true, isReadOnly: access === 'read', isInert: true }
  return maybeCloneMount(path, options) ?? openSync(path, OPEN_DIRECTORY)
}
