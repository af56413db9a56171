/** Checks the control groups: version 1, version 2, or version 1 beside an empty version 2 (hybrid). */
import { fit, limited, unfit, type Check, type Judgement } from './contract.ts'

/** Controllers that Essaim needs for resource limits, for killing a whole container and for pausing it. */
const NEEDED = { 1: ['cpu', 'memory', 'pids', 'devices', 'freezer'], 2: ['cpu', 'memory', 'pids'] } as const
const WANTED = { 1: ['cpuset', 'blkio', 'cpuacct'], 2: ['cpuset', 'io'] } as const

/**
 * Checks that the needed controllers are available.
 *
 * @param mountinfo text of /proc/self/mountinfo
 * @param unified text of cgroup.controllers at the root of version 2, or '' when there is none
 */
export function judgeControlGroups(mountinfo: string, unified: string): Judgement {
  const mounts = mountinfo.split('\n').map((line) => line.split(' - ')[1]?.split(' ') ?? [])
  const first = new Set(mounts.flatMap(([type, , options = '']) => (type === 'cgroup' ? options.split(',') : [])))
  const version = first.has('memory') || !mounts.some(([type]) => type === 'cgroup2') ? 1 : 2
  const present = version === 1 ? first : new Set(unified.trim().split(/\s+/))
  const missing = (names: readonly string[]): readonly string[] => names.filter((name) => !present.has(name))
  const remedy =
    version === 1
      ? 'mount the hierarchies below /sys/fs/cgroup, or boot with systemd.unified_cgroup_hierarchy=1'
      : 'remove cgroup_disable= from the command line of the kernel'
  if (version === 1 && first.size === 0) return unfit('no hierarchy is mounted', 'mount -t cgroup2 none /sys/fs/cgroup')
  if (missing(NEEDED[version]).length > 0)
    return unfit(`version ${version} without ${missing(NEEDED[version]).join(', ')}`, remedy)
  if (missing(WANTED[version]).length > 0)
    return limited(
      `version ${version} without ${missing(WANTED[version]).join(', ')}: those limits are refused`,
      remedy,
    )
  return fit(`version ${version}`)
}

export const CONTROL_GROUPS: Check = {
  name: 'control groups',
  purpose: 'limits of memory, CPU and processes',
  look: (machine) =>
    judgeControlGroups(
      machine.read('/proc/self/mountinfo') ?? '',
      machine.read('/sys/fs/cgroup/cgroup.controllers') ?? '',
    ),
}
