/** Visits another mount namespace with the calling thread. Source: setns(2). */
import { closeSync, openSync } from 'node:fs'
import { abortProcess, libc, systemError } from '../../shared/base/libc.ts'
import { mount, MS_REC, MS_SLAVE } from '../layers/linux/syscalls.ts'

const CLONE_FS = 0x200
const CLONE_NEWNS = 0x2_0000

/**
 * Makes a system call in the namespace. Other threads stay where they are.
 *
 * @param call must open no file and create no error, because each path leads into the container meanwhile
 * @throws the system's error
 */
export function inMountNamespace<T>(namespaceFd: number, call: () => T): T {
  const enter = (): void => {
    if (libc.setns(namespaceFd, CLONE_NEWNS) < 0) throw systemError('setns')
  }
  return visit(enter, call)
}

/**
 * Runs synchronous work in a copy of the host's mount namespace. The host never sees what the work mounts, and the
 * kernel unmounts it when the work or the process ends.
 *
 * @throws the system's error; the error of `work`
 */
export function inTemporaryMountNamespace<T>(work: () => T): T {
  const enter = (): void => {
    if (libc.unshare(CLONE_NEWNS) < 0) throw systemError('unshare')
  }
  return visit(enter, () => {
    // The copy of a shared mount would pass new mounts on to the host.
    mount('', '/', '', MS_SLAVE | MS_REC, '')
    return work()
  })
}

function visit<T>(enter: () => void, call: () => T): T {
  using opened = new DisposableStack()
  const open = (path: string): number => opened.adopt(openSync(path, 'r'), closeSync)
  const ownNamespace = open('/proc/thread-self/ns/mnt')
  const root = open('/')
  const workingDirectory = open('.')
  // Threads share their root and working directory, and then cannot change the namespace.
  if (libc.unshare(CLONE_FS) < 0) throw systemError('unshare')
  enter()
  try {
    return call()
  } finally {
    const results = [libc.setns(ownNamespace, CLONE_NEWNS), libc.fchdir(root), libc.chroot('.')]
    if (results.includes(-1) || libc.fchdir(workingDirectory) < 0)
      abortProcess("cannot return to the host's mount namespace")
  }
}
