import { readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { systemErrorCode } from '../../shared/base/errors.ts'

/** Removes a folder of the swarm's state. Mount points in it are emptied and stay: the Raft log may have its own disk. */
export async function removeFolder(folder: string): Promise<void> {
  try {
    await rm(folder, { recursive: true, force: true })
  } catch (error) {
    if (systemErrorCode(error) !== 'EBUSY') throw error
    for (const name of await readdir(folder)) await removeFolder(join(folder, name))
  }
}
