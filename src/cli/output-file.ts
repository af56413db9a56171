/** Writes a command's output to a file that the user names. */
import { createWriteStream, statSync } from 'node:fs'
import { rename, rm } from 'node:fs/promises'
import type { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { getSystemErrorMessage } from 'node:util'
import { failedPrecondition } from '../shared/base/errors.ts'

/**
 * Writes a file atomically: to a temporary file, which is synced and renamed. Until then, an existing file remains
 * unchanged. Writes directly to pipes and devices.
 *
 * @throws failed-precondition `output` that names the user's path: `open /backups/today: no such file or directory`
 */
export async function writeOutput(source: Readable, path: string): Promise<void> {
  try {
    const present = statSync(path, { throwIfNoEntry: false })
    await (present === undefined || present.isFile()
      ? writeAtomically(source, path)
      : pipeline(source, createWriteStream(path)))
  } catch (error) {
    const { errno, syscall } = error as NodeJS.ErrnoException
    // The engine's response failed, not the file.
    if (errno === undefined || syscall === undefined || syscall === 'read') throw error
    throw failedPrecondition('output', `${syscall} ${path}: ${getSystemErrorMessage(errno)}`)
  }
}

async function writeAtomically(source: Readable, path: string): Promise<void> {
  const temporary = `${path}.part-${process.pid}`
  try {
    await pipeline(source, createWriteStream(temporary, { flags: 'wx', mode: 0o600, flush: true }))
    await rename(temporary, path)
  } catch (error) {
    await rm(temporary, { force: true })
    throw error
  }
}
