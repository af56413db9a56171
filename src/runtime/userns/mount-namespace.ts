/** Visits the mount namespace of a container with the calling thread. Source: setns(2). */
import { closeSync, openSync } from 'node:fs'
import { abortProcess, libc, systemError } from '../../shared/base/libc.ts'

const CLONE_FS = 0x200
const CLONE_NEWNS = 0x2_0000

/**
 * Makes a system call in the namespace. Other threads stay where they are.
 *
 * @param call must open no file and create no error, because each path leads into the container meanwhile
 * @throws the system's error
 */
export function inMountNamespace<T>(namespaceFd: number, call: () => T): T {
  using opened = new DisposableStack()
  const open = (path: string): number => opened.adopt(openSync(path, 'r'), closeSync)
  const ownNamespace = open('/proc/thread-self/ns/mnt')
  const root = open('/')
  const workingDirectory = open('.')
  // Threads share their root and working directory, and then cannot change the namespace.
  if (libc.unshare(CLONE_FS) < 0) throw systemError('unshare')
  if (libc.setns(namespaceFd, CLONE_NEWNS) < 0) throw systemError('setns')
  try {
    return call()
  } finally {
    const results = [libc.setns(ownNamespace, CLONE_NEWNS), libc.fchdir(root), libc.chroot('.')]
    if (results.includes(-1) || libc.fchdir(workingDirectory) < 0)
      abortProcess("cannot return to the host's mount namespace")
  }
}
