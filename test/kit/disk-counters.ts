/**
 * A shell command that makes the kernel count the I/O of cgroups. With cgroup v1, Linux 6.10 and later does that only
 * for disks that have had a limit. The limit 0 restricts nothing.
 */
export const COUNT_DISKS = `limit=/sys/fs/cgroup/blkio/blkio.throttle.read_bps_device
  if [ -e $limit ]; then for disk in /sys/block/*/dev; do echo "$(cat $disk) 0" 2>/dev/null >$limit || true; done; fi`
