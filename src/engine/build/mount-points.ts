/** Keeps the empty files and directories out of an image that the OCI runtime creates for the mounts of a RUN. */
import { closeSync, fstatSync, lstatSync, rmdirSync, unlinkSync } from 'node:fs'
import { posix } from 'node:path'
import { invalidArgument, unlessErrno } from '../../shared/base/errors.ts'
import type { RunMount } from '../../shared/dockerfile/index.ts'
import type { BuildImages } from '../../runtime/image/index.ts'
import { followLinks, ON_PATH, openDirectoryAt, toBytes, within, withRoot } from '../../runtime/tree/index.ts'

/** Each is removed by its whole path, while essaimd does nothing else. */
const MAX_NEW_DIRECTORIES = 64

/** A target that the image lacks. All names are byte strings. */
export interface NewMountPoint {
  /** The last directory on its way that the image has. The path has no links. */
  readonly directory: string
  readonly missing: readonly string[]
}

/**
 * Returns the mount points that the runtime will create for these mounts.
 * @throws invalid-argument `too-many-links`, `tree-too-deep`
 */
export async function listMountPoints(
  images: BuildImages,
  imageId: string,
  mounts: readonly RunMount[],
): Promise<readonly NewMountPoint[]> {
  if (mounts.length === 0) return []
  const tree = await images.openImage(imageId, false)
  try {
    const trails = withRoot(tree.directory, (root) =>
      mounts.map(({ target }) => followLinks(root, toBytes(target), true)),
    )
    if (trails.some(({ missing }) => missing.length > MAX_NEW_DIRECTORIES))
      throw invalidArgument(
        'tree-too-deep',
        `the target of a mount needs more than ${MAX_NEW_DIRECTORIES} new directories`,
      )
    return trails.map(({ way, missing }) => ({ directory: way.at(-1)?.path ?? '', missing }))
  } finally {
    tree.close()
  }
}

/** Removes the mount points from a container's changes. Those that the command has filled belong to the image. */
export function removeMountPoints(changes: string, points: readonly NewMountPoint[]): void {
  withRoot(changes, (root) => {
    for (const { directory, missing } of points) {
      for (let length = missing.length; length > 0; length -= 1) {
        const path = posix.join('/', directory, missing.slice(0, length).join('/'))
        if (!removeIfEmpty(root, path)) clearStickyBit(root, path)
      }
    }
  })
}

/** crun creates directories with the mode 1755. */
function clearStickyBit(root: number, path: string): void {
  const directory = openDirectoryAt(root, path)
  if (directory === undefined) return
  try {
    const { mode } = fstatSync(directory)
    if ((mode & 0o1777) === 0o1755) ON_PATH.chmod(directory, mode & 0o6777)
  } finally {
    closeSync(directory)
  }
}

function removeIfEmpty(root: number, path: string): boolean {
  const parent = openDirectoryAt(root, posix.dirname(path))
  if (parent === undefined) return false
  try {
    const entry = within(parent, posix.basename(path))
    const isRemoved = unlessErrno(['ENOENT', 'ENOTDIR', 'ENOTEMPTY'], () => {
      const stats = lstatSync(entry)
      if (stats.isFile() && stats.size === 0) unlinkSync(entry)
      else rmdirSync(entry)
      return true
    })
    return isRemoved ?? false
  } finally {
    closeSync(parent)
  }
}
