/**
 * Hands folders to a sandbox as mounts that are attached nowhere. `..` ends at the top of such a mount, and the kernel
 * removes it with its last descriptor, also after a crash.
 */
import { closeSync, openSync } from 'node:fs'
import { OPEN_FOLDER, type TreeAccess } from '../tree/index.ts'
import { createUserNamespace, maybeCloneMount } from '../userns/kernel.ts'
import { formatRange, type IdRanges } from '../userns/subordinate-ids.ts'
import { WRITE_FILES, type MappedRoot, type SandboxSpec } from './contract.ts'

/** The ids of the host's root, services and people. */
const HOST_IDS = 0x1_0000
/** The host's id of the namespace's root. The ids of stacks end here. */
const FIRST_ID = 0x7000_0000
const ID_COUNT = 2 ** 32 - 1
/**
 * Images may have any owner, such as 4294967294 from NFS. So the namespace has all ids except 65,536 from 2415919103 on,
 * which would be the `HOST_IDS`.
 */
const ID_MAP = [
  `0 ${FIRST_ID} ${ID_COUNT - FIRST_ID}`,
  `${ID_COUNT - FIRST_ID + HOST_IDS} ${HOST_IDS} ${FIRST_ID - HOST_IDS}`,
]

let namespace: Promise<number | undefined> | undefined

/** Returns undefined on a machine without user namespaces. A failure is not remembered, because it may pass. */
async function openNamespace(): Promise<number | undefined> {
  namespace ??= createUserNamespace({ uids: ID_MAP, gids: ID_MAP }).catch(() => undefined)
  const fd = await namespace
  if (fd === undefined) namespace = undefined
  return fd
}

/**
 * Makes a program root of one folder, and nobody on the host. It cannot create device files. Where the folder's owners
 * cannot be mapped, the program gets `WRITE_FILES` instead. Dispose of the result after the start.
 *
 * @throws the system's error
 */
export async function ownFolder(
  source: string,
  target: string,
): Promise<Pick<SandboxSpec, 'rights' | 'mounts'> & Disposable> {
  const namespaceFd = await openNamespace()
  const folderFd = namespaceFd === undefined ? undefined : maybeCloneMount(source, { namespaceFd, isInert: true })
  if (namespaceFd === undefined || folderFd === undefined)
    return { rights: WRITE_FILES, mounts: [{ source, target, writable: true }], [Symbol.dispose]: () => undefined }
  const folder = { fd: folderFd, target }
  return { rights: { kind: 'mapped-root', namespaceFd, folder }, [Symbol.dispose]: () => closeSync(folderFd) }
}

/**
 * Gives a program the rights on files that root has in a container with these ids. The namespace is a new one, so the
 * program has no capabilities in the container's. Dispose of the result after the start.
 *
 * @throws the system's error
 */
export async function asRootOf({ uids, gids }: IdRanges): Promise<MappedRoot & Disposable> {
  const namespaceFd = await createUserNamespace({ uids: [formatRange(uids)], gids: [formatRange(gids)] })
  return { kind: 'mapped-root', namespaceFd, [Symbol.dispose]: () => closeSync(namespaceFd) }
}

/**
 * Opens a folder so that no path leads from it to the host. The kernel clones neither the root of a running container
 * nor an unmounted folder, but the host is not above these.
 *
 * @returns a descriptor that the caller closes
 * @throws the system's error
 */
export function openAlone(path: string, access: TreeAccess): number {
  const options = { isRecursive: true, isReadOnly: access === 'read', isInert: true }
  return maybeCloneMount(path, options) ?? openSync(path, OPEN_FOLDER)
}
