/**
 * Converts the driver options of local volumes (`type`, `o`, `device`) to a mount. Pure. Source: mount(8); Docker's
 * local volume driver.
 */
import { invalidArgument } from '../../shared/base/errors.ts'

export interface VolumeMount {
  readonly type: string
  readonly device: string
  /** Flags for mount(2). */
  readonly flags: number
  /** Options that the filesystem parses, such as `size=…` for a tmpfs. */
  readonly data: string
  /** Whether this is a bind mount. */
  readonly isBind: boolean
  /**
   * Host name of an NFS or CIFS server, which must be resolved before mounting. Undefined when the options have an
   * address.
   */
  readonly serverName: string | undefined
}

/** Mount flags from the kernel's `include/uapi/linux/mount.h`. A negative value clears the flag. */
const FLAGS: Readonly<Record<string, number>> = {
  ro: 1,
  rw: -1,
  nosuid: 2,
  suid: -2,
  nodev: 4,
  dev: -4,
  noexec: 8,
  exec: -8,
  sync: 16,
  async: -16,
  remount: 32,
  mand: 64,
  nomand: -64,
  dirsync: 128,
  noatime: 1024,
  atime: -1024,
  nodiratime: 2048,
  diratime: -2048,
  bind: 4096,
  rbind: 4096 | 16384,
  private: 1 << 18,
  rprivate: (1 << 18) | 16384,
  slave: 1 << 19,
  rslave: (1 << 19) | 16384,
  shared: 1 << 20,
  rshared: (1 << 20) | 16384,
  relatime: 1 << 21,
  norelatime: -(1 << 21),
  strictatime: 1 << 24,
  nostrictatime: -(1 << 24),
  defaults: 0,
}

const KNOWN_OPTIONS = ['type', 'o', 'device', 'size']

/**
 * Returns the mount for driver options, or undefined for a plain volume.
 *
 * @throws invalid-argument `bad-volume-option`, with Docker's error messages
 */
export function planVolumeMount(options: Readonly<Record<string, string>>): VolumeMount | undefined {
  for (const key of Object.keys(options))
    if (!KNOWN_OPTIONS.includes(key)) throw bad(`invalid option: ${JSON.stringify(key)}`)
  if (options['size'] !== undefined) {
    throw bad(
      'quota size requested but no quota support',
      'give the size in the mount options of a tmpfs: --opt type=tmpfs --opt o=size=100m',
    )
  }
  if (Object.keys(options).length === 0) return undefined
  const { device = '', type = '', o = '' } = options
  if (device === '') throw bad('missing device in volume options')
  const { flags, data } = readOptions(o)
  const isBind = (flags & 4096) !== 0
  if (type === '' && !isBind) throw bad('missing type in volume options')
  return { type: isBind ? '' : type, device, flags, data, isBind, serverName: serverName(type, data) }
}

function bad(message: string, hint?: string): Error {
  return invalidArgument('bad-volume-option', message, hint === undefined ? {} : { hint })
}

function readOptions(text: string): { readonly flags: number; readonly data: string } {
  let flags = 0
  const data: string[] = []
  for (const option of text.split(',').filter((part) => part !== '')) {
    const flag = FLAGS[option]
    if (flag === undefined) data.push(option)
    else if (flag < 0) flags &= ~-flag
    else flags |= flag
  }
  return { flags, data: data.join(',') }
}

/** Returns the host name in `addr=`. The kernel does not resolve names, so NFS and CIFS mounts need an address. */
function serverName(type: string, data: string): string | undefined {
  if (!['nfs', 'nfs4', 'cifs'].includes(type)) return undefined
  const name = /(?:^|,)addr=([^,]+)/.exec(data)?.[1]
  return name === undefined || /^[\d.]+$|:/.test(name) ? undefined : name
}

/** Replaces the server's name in the mount options with its address. */
export function withServerAddress(data: string, address: string): string {
  return data.replace(/(^|,)addr=[^,]+/, `$1addr=${address}`)
}
