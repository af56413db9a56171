/** Tells the directories of an image from those that were created in a container, such as mount points. */
import type { Stats } from 'node:fs'
import type { Rootfs } from '../../runtime/layers/contract.ts'
import { followLinks, statInRoot, toBytes, toText, withRoot } from '../../runtime/tree/index.ts'

const isDirectory = (root: number, path: string): boolean => statInRoot(root, path)?.isDirectory() === true

/** Returns the attributes of a directory in a mounted root file system, or undefined if the image lacks it. */
export function statImageDirectory({ merged, lowerDirs }: Rootfs, path: string): Stats | undefined {
  // The path may lead through a link of another layer, as `/var/run/sshd` does.
  const directory = withRoot(merged, (root) =>
    isDirectory(root, path) ? followLinks(root, toBytes(path), true).way.at(-1) : undefined,
  )
  if (directory === undefined) return undefined
  const isInImage = lowerDirs.some((layer) => withRoot(layer, (root) => isDirectory(root, toText(directory.path))))
  return isInImage ? directory.stats : undefined
}
