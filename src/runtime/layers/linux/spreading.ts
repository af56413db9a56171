/** Spreads the subdirectories of a directory over the disk. */
import { closeSync, openSync } from 'node:fs'
import { libc } from '../../../shared/base/libc.ts'

/** _IOR('f', 1, long) and _IOW('f', 2, long) on 64-bit machines. The argument is nevertheless an int. */
const FS_IOC_GETFLAGS = 0x8008_6601
const FS_IOC_SETFLAGS = 0x4008_6602
const FS_TOPDIR_FL = 0x0002_0000

/**
 * Asks ext4 to put each new subdirectory into its own block group, as for users' home directories (`chattr +T`).
 *
 * Otherwise the inodes of all containers are in one group. To find a free inode, ext4 then searches all inodes that
 * were deleted within the last minute. After 50 short-lived containers, creating the next container's directories takes
 * five times the CPU time.
 *
 * Errors are ignored, because other filesystems do not have this flag.
 */
export function spreadSubdirectories(directory: string): void {
  const fd = openSync(directory, 'r')
  try {
    const flags = Buffer.alloc(8)
    if (libc.ioctl(fd, FS_IOC_GETFLAGS, flags) !== 0) return
    const before = flags.readUInt32LE(0)
    if ((before & FS_TOPDIR_FL) !== 0) return
    flags.writeUInt32LE((before | FS_TOPDIR_FL) >>> 0, 0)
    libc.ioctl(fd, FS_IOC_SETFLAGS, flags)
  } finally {
    closeSync(fd)
  }
}
