/** Chooses the mode of a tmpfs. */
import { followLinks, statInRoot, toBytes, toText, withRoot } from '../../runtime/tree/index.ts'
import type { Rootfs } from '../../runtime/layers/contract.ts'

/**
 * Returns the options with a mode. As with runc, a tmpfs gets the mode of the image's directory that it covers: sshd,
 * for example, refuses a directory that everybody may write. Without such a directory, the mode is 1777, also at later
 * starts, when the runtime has created one.
 */
export function withTmpfsMode(options: readonly string[], rootfs: Rootfs, destination: string): readonly string[] {
  if (options.some((option) => option.startsWith('mode='))) return options
  const isDirectory = (root: number, path: string): boolean => statInRoot(root, path)?.isDirectory() === true
  // The path may lead through a link of another layer, as `/var/run/sshd` does.
  const directory = withRoot(rootfs.merged, (root) =>
    isDirectory(root, destination) ? followLinks(root, toBytes(destination), true).way.at(-1) : undefined,
  )
  const isInImage =
    directory && rootfs.lowerDirs.some((layer) => withRoot(layer, (root) => isDirectory(root, toText(directory.path))))
  return [...options, `mode=${isInImage ? (directory.stats.mode & 0o7777).toString(8) : '1777'}`]
}
