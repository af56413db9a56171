import { readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { systemErrorCode } from '../../shared/base/errors.ts'

/**
 * Removes a directory of the swarm's state. Mount points in it are emptied and stay: the Raft log may have its own
 * disk.
 */
export async function removeDirectory(directory: string): Promise<void> {
  try {
    await rm(directory, { recursive: true, force: true })
  } catch (error) {
    if (systemErrorCode(error) !== 'EBUSY') throw error
    for (const name of await readdir(directory)) await removeDirectory(join(directory, name))
  }
}
