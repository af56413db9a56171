/**
 * Keeps a container's log within `max-size` × `max-file`. Renames the current file and tells conmon to open a new one.
 *
 * No lines are lost. Until conmon has created the new file, it writes to the renamed one. That file is not renamed
 * again or compressed before the new one exists.
 */
import { createReadStream, createWriteStream, statSync } from 'node:fs'
import { rename, unlink } from 'node:fs/promises'
import { pipeline } from 'node:stream/promises'
import { createGzip } from 'node:zlib'
import { ignoreErrno, systemErrorCode } from '../../shared/base/errors.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import { reopenLog } from '../container/control-pipe.ts'
import type { LogPlan } from './driver.ts'

/** Suffix of compressed rotated files. */
export const COMPRESSED = '.gz'

/** Gets the path of a file that is about to be deleted, and may move it away. The file may not exist. */
type BeforeDelete = (file: string) => Promise<void>

/** Rotates the log when it exceeds its limit. Returns whether it did. Do not call it concurrently for the same log. */
export async function maybeRotate(
  path: string,
  bundle: string,
  plan: LogPlan,
  beforeDelete?: BeforeDelete,
): Promise<boolean> {
  if (plan.maxBytes === undefined) return false
  // conmon has the file open, so this needs no disk. An asynchronous call would wake two threads for each container.
  const size = statSync(path, { throwIfNoEntry: false })?.size
  if (size === undefined) {
    // An earlier rotation was interrupted, or conmon has not created the new file yet.
    await reopenLog(bundle)
    return false
  }
  const full = size >= plan.maxBytes
  try {
    // The newest rotated file is complete, because conmon writes to a new one.
    if (plan.compress && pathExists(`${path}.1`)) await compressFile(`${path}.1`)
  } finally {
    // Rotate even when compression fails: on a full disk, the limit matters most.
    if (full) {
      await shift(path, plan.maxFiles, beforeDelete)
      await reopenLog(bundle)
    }
  }
  return full
}

async function shift(path: string, maxFiles: number, beforeDelete: BeforeDelete | undefined): Promise<void> {
  // With a single file, its content is deleted when it is full, as in Docker.
  const oldest = maxFiles === 1 ? path : `${path}.${maxFiles - 1}`
  for (const file of [oldest, `${oldest}${COMPRESSED}`]) {
    await beforeDelete?.(file)
    await ignoreMissing(unlink(file))
  }
  for (let index = maxFiles - 1; index > 1; index -= 1) {
    for (const suffix of ['', COMPRESSED])
      await ignoreMissing(rename(`${path}.${index - 1}${suffix}`, `${path}.${index}${suffix}`))
  }
  if (maxFiles > 1) await ignoreMissing(rename(path, `${path}.1`))
}

/** Compresses to a temporary name first. An interrupted compression is repeated. */
async function compressFile(file: string): Promise<void> {
  const part = `${file}${COMPRESSED}.part`
  try {
    await pipeline(createReadStream(file), createGzip(), createWriteStream(part, { mode: 0o600 }))
  } catch (error) {
    await ignoreMissing(unlink(part))
    if (systemErrorCode(error) === 'ENOENT') return
    throw error
  }
  await rename(part, `${file}${COMPRESSED}`)
  await unlink(file)
}

async function ignoreMissing(work: Promise<void>): Promise<void> {
  await work.catch(ignoreErrno('ENOENT'))
}
