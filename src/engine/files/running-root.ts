/** Opens the root file system of a running container, as its processes see it. */
import { closeSync, constants, openSync } from 'node:fs'
import { conflict } from '../../base/errors.ts'
import { isAlive } from '../../runtime/container/index.ts'
import { readAccounts } from '../../runtime/tree/index.ts'
import type { Container } from '../container.ts'

/** @returns a file descriptor, which the caller must close. @throws conflict `container-not-running` */
export function openRunningRoot(container: Container): number {
  const { process } = container.progress
  const ended = (cause?: unknown): Error =>
    conflict('container-not-running', `container ${container.id} is not running`, { cause })
  if (process === undefined) throw ended()
  let rootFd: number
  try {
    rootFd = openSync(`/proc/${process.pid}/root`, constants.O_RDONLY | constants.O_DIRECTORY)
  } catch (cause) {
    throw ended(cause)
  }
  // The pid may belong to another process now.
  if (isAlive(process)) return rootFd
  closeSync(rootFd)
  throw ended()
}

/** Reads the users and groups of a running container. @throws conflict `container-not-running` */
export function accountsOf(container: Container): ReturnType<typeof readAccounts> {
  const rootFd = openRunningRoot(container)
  try {
    return readAccounts(rootFd)
  } finally {
    closeSync(rootFd)
  }
}
