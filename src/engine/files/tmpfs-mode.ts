/** Chooses the mode of a tmpfs. */
import { dirname } from 'node:path'
import type { Rootfs } from '../../runtime/layers/contract.ts'
import { isInSystemDirectory } from '../../runtime/spec/mounts.ts'
import { statImageDirectory } from './image-directories.ts'

/**
 * Returns the options with a mode. As with runc, a tmpfs gets the mode of the image's directory that it covers: sshd,
 * for example, refuses a directory that everybody may write. Without such a directory, the mode is 1777, also at later
 * starts, when the runtime has created one.
 */
export function withTmpfsMode(options: readonly string[], rootfs: Rootfs, destination: string): readonly string[] {
  if (options.some((option) => option.startsWith('mode='))) return options
  // The image has a `/dev/shm` too, but the container's own `/dev` hides it.
  const isHidden = isInSystemDirectory(dirname(destination))
  const directory = isHidden ? undefined : statImageDirectory(rootfs, destination)
  return [...options, `mode=${directory ? (directory.mode & 0o7777).toString(8) : '1777'}`]
}
