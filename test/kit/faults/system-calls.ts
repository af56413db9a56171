/** The system calls that the fault injector can fail, with their numbers on x86-64. */
import type { constants } from 'node:os'

export type ErrorName = keyof typeof constants.errno

/** Says which arguments name the subject of a call. The numbers are their positions. */
export type Subject =
  /** A path, which may be relative to the file descriptor at `directory`. */
  | { readonly path: number; readonly directory?: number }
  /** A file descriptor. Calls on pipes, sockets and devices are never failed. */
  | { readonly file: number }
  /** An array of strings. */
  | { readonly words: number }
  | { readonly number: number }

export interface SystemCall {
  readonly name: string
  /** An error that a real kernel returns for this call when the machine is unhealthy. */
  readonly error: ErrorName
  readonly subject?: Subject
}

const FILE = { file: 0 }
const PATH = { path: 0 }
const PATH_AT = { directory: 0, path: 1 }

export const SYSTEM_CALLS: Readonly<Record<number, SystemCall>> = {
  0: { name: 'read', error: 'EIO', subject: FILE },
  1: { name: 'write', error: 'ENOSPC', subject: FILE },
  8: { name: 'seek', error: 'EIO', subject: FILE },
  16: { name: 'ioctl', error: 'EIO', subject: FILE },
  17: { name: 'read', error: 'EIO', subject: FILE }, // pread64
  18: { name: 'write', error: 'ENOSPC', subject: FILE }, // pwrite64
  20: { name: 'write', error: 'ENOSPC', subject: FILE }, // writev
  21: { name: 'access', error: 'EIO', subject: PATH },
  41: { name: 'socket', error: 'EMFILE', subject: { number: 0 } },
  42: { name: 'connect', error: 'ENOBUFS' },
  44: { name: 'sendto', error: 'ENOBUFS' },
  49: { name: 'bind', error: 'ENOMEM' },
  53: { name: 'socketpair', error: 'EMFILE' },
  56: { name: 'clone', error: 'EAGAIN' },
  59: { name: 'execve', error: 'ENOMEM', subject: { words: 1 } },
  73: { name: 'flock', error: 'ENOLCK', subject: FILE },
  74: { name: 'fsync', error: 'EIO', subject: FILE },
  75: { name: 'fsync', error: 'EIO', subject: FILE }, // fdatasync
  77: { name: 'truncate', error: 'EIO', subject: FILE },
  82: { name: 'rename', error: 'ENOSPC', subject: { path: 1 } },
  83: { name: 'mkdir', error: 'ENOSPC', subject: PATH },
  84: { name: 'rmdir', error: 'EIO', subject: PATH },
  86: { name: 'link', error: 'ENOSPC', subject: { path: 1 } },
  87: { name: 'unlink', error: 'EIO', subject: PATH },
  88: { name: 'symlink', error: 'ENOSPC', subject: { path: 1 } },
  89: { name: 'readlink', error: 'EIO', subject: PATH },
  90: { name: 'chmod', error: 'EIO', subject: PATH },
  91: { name: 'chmod', error: 'EIO', subject: FILE },
  92: { name: 'chown', error: 'EIO', subject: PATH },
  93: { name: 'chown', error: 'EIO', subject: FILE },
  137: { name: 'statfs', error: 'EIO', subject: PATH },
  165: { name: 'mount', error: 'ENOMEM', subject: { path: 1 } },
  166: { name: 'umount', error: 'EBUSY', subject: PATH },
  188: { name: 'setxattr', error: 'ENOSPC', subject: PATH },
  191: { name: 'getxattr', error: 'EIO', subject: PATH },
  194: { name: 'listxattr', error: 'EIO', subject: PATH },
  217: { name: 'readdir', error: 'EIO', subject: FILE }, // getdents64
  254: { name: 'inotify_add_watch', error: 'ENOSPC', subject: { path: 1 } },
  257: { name: 'open', error: 'EIO', subject: PATH_AT },
  258: { name: 'mkdir', error: 'ENOSPC', subject: PATH_AT },
  262: { name: 'stat', error: 'EIO', subject: PATH_AT }, // newfstatat
  263: { name: 'unlink', error: 'EIO', subject: PATH_AT },
  265: { name: 'link', error: 'ENOSPC', subject: { directory: 2, path: 3 } },
  272: { name: 'unshare', error: 'ENOMEM' },
  285: { name: 'fallocate', error: 'ENOSPC', subject: FILE },
  293: { name: 'pipe', error: 'EMFILE' },
  296: { name: 'write', error: 'ENOSPC', subject: FILE }, // pwritev
  306: { name: 'syncfs', error: 'EIO', subject: FILE },
  308: { name: 'setns', error: 'ENOMEM' },
  316: { name: 'rename', error: 'ENOSPC', subject: { directory: 2, path: 3 } },
  326: { name: 'copy_file_range', error: 'ENOSPC', subject: FILE },
  332: { name: 'stat', error: 'EIO', subject: PATH_AT }, // statx
  428: { name: 'open_tree', error: 'ENOMEM', subject: PATH_AT },
  429: { name: 'move_mount', error: 'ENOMEM', subject: { directory: 2, path: 3 } },
  434: { name: 'pidfd_open', error: 'EMFILE' },
  435: { name: 'clone3', error: 'EAGAIN' },
  437: { name: 'open', error: 'EIO', subject: PATH_AT }, // openat2
  442: { name: 'mount_setattr', error: 'ENOMEM', subject: PATH_AT },
}
