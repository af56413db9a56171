/**
 * Opens a tree as a mount that is attached nowhere. There the kernel follows no link, opens no device, and ends `..` at
 * the top. So code that forgets a check still stays in the tree. Before Linux 5.14, the tree is opened as it is.
 */
import { closeSync, openSync } from 'node:fs'
import { maybeCloneMount } from '../userns/kernel.ts'
import { OPEN_DIRECTORY } from './syscalls.ts'

export type TreeAccess = 'read' | 'write'

/**
 * @param root a path that only the host can change
 * @returns a descriptor (OPEN_DIRECTORY) that the caller closes
 * @throws the system's error
 */
export function openSealed(root: string, access: TreeAccess): number {
  const options = { isRecursive: true, isReadOnly: access === 'read', isInert: true, refusesLinks: true }
  // The slash refuses a file.
  return maybeCloneMount(root && `${root}/`, options) ?? openSync(root, OPEN_DIRECTORY)
}

export interface SealedTree extends Disposable {
  readonly fd: number
  /** Valid in this process. Append hostile names with a slash: `join` would resolve their `..` without the kernel. */
  readonly path: string
}

/** Works as `openSealed`. @throws the system's error */
export function sealTree(root: string, access: TreeAccess): SealedTree {
  const fd = openSealed(root, access)
  return { fd, path: `/proc/self/fd/${fd}`, [Symbol.dispose]: () => closeSync(fd) }
}
