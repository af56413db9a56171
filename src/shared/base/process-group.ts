/** Kills a child process together with the processes that it has started. */
import type { ChildProcess } from 'node:child_process'
import { systemErrorCode } from './errors.ts'

/**
 * Kills the group of a child that was spawned with `detached`. Sandboxes such as bubblewrap and unshare need this:
 * while they start, their own child does not yet die with them.
 */
export function killGroup({ pid }: ChildProcess): void {
  try {
    if (pid !== undefined) process.kill(process.platform === 'win32' ? pid : -pid, 'SIGKILL')
  } catch (error) {
    if (systemErrorCode(error) !== 'ESRCH') throw error
  }
}
