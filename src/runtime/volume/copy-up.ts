/** Fills an empty volume on its first use with the image's files from the mount path. */
import { closeSync, fstatSync } from 'node:fs'
import { internalError, messageOf, systemErrorCode } from '../../base/errors.ts'
import {
  copyAttributes,
  copyTree,
  isEmptyFolder,
  OPEN_FOLDER,
  openInRoot,
  RESOLVE_BENEATH,
  withRoot,
} from '../tree/index.ts'

/**
 * Copies the files with owners, modes, times and capabilities. The volume's folder gets the attributes of the image's
 * folder. Other containers may change the volume at the same time.
 *
 * @throws internal `copy-up-failed`
 */
export async function copyUp(options: {
  readonly rootfs: string
  readonly destination: string
  readonly target: string
  /** The folder within the volume that is mounted. */
  readonly subpath?: string | undefined
}): Promise<void> {
  const source = openFolder(options.rootfs, options.destination)
  if (source === undefined) return
  try {
    const volume = openFolder(options.target, options.subpath ?? '.', RESOLVE_BENEATH)
    if (volume === undefined) return
    try {
      if (!isEmptyFolder(volume)) return
      await copyTree(source, volume)
      copyAttributes(source, volume, fstatSync(source))
    } finally {
      closeSync(volume)
    }
  } catch (cause) {
    throw internalError(
      'copy-up-failed',
      `cannot copy the image's content at ${options.destination} into the volume: ${messageOf(cause)}`,
      { cause },
    )
  } finally {
    closeSync(source)
  }
}

/** Returns undefined when there is no folder at this path. */
function openFolder(root: string, path: string, resolve = 0): number | undefined {
  try {
    return withRoot(root, (rootFd) => openInRoot(rootFd, path, OPEN_FOLDER, resolve))
  } catch (error) {
    if (['ENOENT', 'ENOTDIR', 'ELOOP', 'EXDEV'].includes(systemErrorCode(error) ?? '')) return undefined
    throw error
  }
}
