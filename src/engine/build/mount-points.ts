/** Keeps the empty files and folders out of an image that the OCI runtime creates for the mounts of a RUN. */
import { closeSync, lstatSync, rmdirSync, unlinkSync } from 'node:fs'
import { posix } from 'node:path'
import { unlessErrno } from '../../shared/base/errors.ts'
import type { RunMount } from '../../shared/dockerfile/index.ts'
import type { BuildImages } from '../../runtime/image/index.ts'
import { followLinks, openFolderAt, toBytes, within, withRoot } from '../../runtime/tree/index.ts'

/** A target that the image lacks. All names are byte strings. */
export interface NewMountPoint {
  /** The last folder on its way that the image has. The path has no links. */
  readonly folder: string
  readonly missing: readonly string[]
}

/** Returns what the runtime will create for these mounts. @throws invalid-argument `too-many-links` */
export async function listMountPoints(
  images: BuildImages,
  imageId: string,
  mounts: readonly RunMount[],
): Promise<readonly NewMountPoint[]> {
  if (mounts.length === 0) return []
  const tree = await images.openImage(imageId, false)
  try {
    const trails = withRoot(tree.folder, (root) => mounts.map(({ target }) => followLinks(root, toBytes(target), true)))
    return trails.map(({ way, missing }) => ({ folder: way.at(-1)?.path ?? '', missing }))
  } finally {
    tree.close()
  }
}

/** Removes the mount points from a container's changes. Those that the command has filled belong to the image. */
export function removeMountPoints(changes: string, points: readonly NewMountPoint[]): void {
  withRoot(changes, (root) => {
    for (const { folder, missing } of points) {
      const names = [...missing]
      while (names.length > 0 && removeIfEmpty(root, posix.join('/', folder, names.join('/')))) names.pop()
    }
  })
}

function removeIfEmpty(root: number, path: string): boolean {
  const parent = openFolderAt(root, posix.dirname(path))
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
