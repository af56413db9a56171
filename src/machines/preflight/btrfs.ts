/** Checks the requirements of the volume driver `replicated`. */
import { fit, limited, type Check } from './contract.ts'

/** The kernel loads its module at the first mount, and lists the file system even if that mount fails. */
const KERNEL_HAS_BTRFS = 'mount -t btrfs /dev/null /tmp 2>/dev/null || true; grep -qw btrfs /proc/filesystems'

export const BTRFS: Check = {
  name: 'btrfs',
  purpose: 'replicated volumes',
  async run(machine) {
    const version = await machine.ask('btrfs', '--version')
    if (version === undefined)
      return { ...limited('not found', 'apt-get install btrfs-progs, and restart essaimd'), lacksPackage: true }
    if ((await machine.attempt(KERNEL_HAS_BTRFS)) !== undefined)
      return limited('the kernel has no btrfs', 'modprobe btrfs, or use a kernel with CONFIG_BTRFS_FS')
    if ((await machine.attempt('test -c /dev/loop-control')) !== undefined)
      return limited('no loop devices', 'modprobe loop, or start essaimd with --volume-pool on a btrfs file system')
    return fit(version)
  },
}
