/**
 * Hands directories to a sandbox as mounts that are attached nowhere. `..` ends at the top of such a mount, and the kernel
 * removes it with its last descriptor, also after a crash.
 */
import { closeSync, openSync } from 'node:fs'
import { OPEN_DIRECTORY, type TreeAccess } from '../tree/index.ts'
import { maybeCloneMount } from '../userns/kernel.ts'
import { WRITE_FILES, type SandboxSpec } from './contract.ts'
import { asShiftedRoot, openSandboxNamespaces } from './rights.ts'

/**
 * Makes a program root of one directory, and nobody on the host. It cannot create device files. Where the directory's owners
 * cannot be mapped, the program gets `WRITE_FILES` instead. Dispose of the result after the start.
 *
 * @throws the system's error
 */
export async function ownDirectory(
  source: string,
  target: string,
): Promise<Pick<SandboxSpec, 'rights' | 'mounts'> & Disposable> {
  const namespaces = await openSandboxNamespaces()
  const fd =
    'problem' in namespaces ? undefined : maybeCloneMount(source, { namespaceFd: namespaces.shifted, isInert: true })
  if ('problem' in namespaces || fd === undefined)
    return { rights: WRITE_FILES, mounts: [{ source, target, writable: true }], [Symbol.dispose]: () => undefined }
  return { rights: { ...asShiftedRoot(namespaces), directory: { fd, target } }, [Symbol.dispose]: () => closeSync(fd) }
}

/**
 * Opens a directory so that no path leads from it to the host. Older kernels do not clone a mount that is attached nowhere,
 * but the host is not above it.
 *
 * @returns a descriptor that the caller closes
 * @throws the system's error
 */
export function openAlone(path: string, access: TreeAccess): number {
  const options = { isRecursive: true, isReadOnly: access === 'read', isInert: true }
  return maybeCloneMount(path, options) ?? openSync(path, OPEN_DIRECTORY)
}
