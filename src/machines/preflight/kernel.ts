/** Checks kernel features by trying them. The kernel's configuration is less reliable, and often cannot be read. */
import { fit, limited, unfit, type Check, type CheckResult } from './contract.ts'

/** Oldest kernel version whose nftables supports all our rules. */
const OLDEST = [5, 10] as const

/** The purpose of the features that essaimd does not need with `--anti-spoofing=false`. */
export const ANTI_SPOOFING = 'protection against address spoofing by containers'

interface Feature {
  readonly name: string
  readonly purpose: string
  /** Shell commands that succeed when the kernel has the feature. */
  readonly script: string
  readonly remedy: string
  /** True when the cluster works without the feature. */
  readonly optional?: true
}

/** @param choice the expression that numbers the connections */
const toBalancingProbe = (choice: string): string => `nft 'table ip probe {
  chain out { type nat hook output priority -100; dnat to ${choice} mod 2 map { 0 : 127.0.0.1, 1 : 127.0.0.2 }; }
}'`

const NAT = `nft 'table ip probe {
  map m { type inet_proto . inet_service : ipv4_addr . inet_service; }
  chain pre { type nat hook prerouting priority dstnat; dnat ip to meta l4proto . th dport map @m; }
  chain out { type nat hook output priority -100; dnat to 127.0.0.1; }
  chain raw { type filter hook prerouting priority raw; ct zone set 1; }
  chain forward { type filter hook forward priority filter; limit rate over 1/second drop; reject with tcp reset;
    tcp flags syn tcp option maxseg size set rt mtu; }
}'`
const OVERLAYFS =
  `d=$(mktemp -d); trap 'umount -R $d; rmdir $d' EXIT; mount -t tmpfs probe $d; mkdir $d/l $d/u $d/w $d/m; ` +
  'mount -t overlay -o lowerdir=$d/l,upperdir=$d/u,workdir=$d/w probe $d/m'
const RAMFS = `d=$(mktemp -d); trap 'umount $d; rmdir $d' EXIT; mount -t tmpfs -o noswap probe $d || mount -t ramfs probe $d`

const FEATURES: readonly Feature[] = [
  {
    name: 'namespaces',
    purpose: 'every container',
    script: 'unshare --pid --fork --cgroup true',
    remedy:
      'run as root, on a kernel with CONFIG_NET_NS, CONFIG_PID_NS and CONFIG_CGROUPS, outside of an unprivileged container',
  },
  {
    name: 'bridges',
    purpose: 'local and overlay networks',
    script: 'ip link add probe type bridge',
    remedy: 'modprobe bridge',
  },
  {
    name: 'veth pairs',
    purpose: 'the link of a container to its network',
    script: 'ip link add probe type veth peer name probe2',
    remedy: 'modprobe veth',
  },
  {
    name: 'VXLAN',
    purpose: 'overlay networks between nodes',
    script: 'ip link add probe type vxlan id 1 dstport 4789 nolearning',
    remedy: 'modprobe vxlan',
  },
  {
    name: 'WireGuard',
    purpose: 'encrypted overlay networks (docker network create --opt encrypted)',
    script: 'ip link add probe type wireguard',
    remedy: 'modprobe wireguard',
    optional: true,
  },
  {
    name: 'nftables with NAT',
    purpose: 'published ports, load balancing',
    script: NAT,
    remedy: 'modprobe -a nf_tables nft_chain_nat nft_nat nft_ct nft_limit nft_reject_ipv4',
  },
  {
    name: 'nftables with balancing',
    purpose: 'services with several replicas',
    script: `${toBalancingProbe('numgen inc')} || ${toBalancingProbe('jhash meta random')}`,
    remedy: 'modprobe nft_numgen',
  },
  {
    name: 'nftables with numgen',
    purpose: 'load balancing in turns instead of at random',
    script: toBalancingProbe('numgen inc'),
    remedy: 'modprobe nft_numgen',
    optional: true,
  },
  {
    name: 'nftables with fib',
    purpose: ANTI_SPOOFING,
    script: `nft 'table ip probe { chain c { type filter hook prerouting priority 0; fib daddr type local accept; }; }'`,
    remedy: 'modprobe -a nf_tables nft_fib_ipv4',
  },
  {
    name: 'nftables in bridges',
    purpose: ANTI_SPOOFING,
    script: `nft 'table bridge probe { chain c { type filter hook prerouting priority 0; }; }'`,
    remedy: 'modprobe -a nf_tables bridge',
  },
  { name: 'overlayfs', purpose: 'root file systems of containers', script: OVERLAYFS, remedy: 'modprobe overlay' },
  {
    name: 'memory that is not swapped',
    purpose: 'secrets of services',
    script: RAMFS,
    remedy: 'a kernel with tmpfs noswap (6.4) or ramfs',
  },
  {
    name: 'macvlan',
    purpose: 'docker network create --driver macvlan',
    script: 'ip link add probe type veth peer name probe2; ip link add probe3 link probe type macvlan',
    remedy: 'modprobe macvlan',
    optional: true,
  },
  {
    name: 'ipvlan',
    purpose: 'docker network create --driver ipvlan',
    script: 'ip link add probe type veth peer name probe2; ip link add probe3 link probe type ipvlan',
    remedy: 'modprobe ipvlan',
    optional: true,
  },
]

/** Maps each program that the scripts use to its Debian package. */
const TOOLS = { ip: 'iproute2', nft: 'nftables' } as const

/**
 * Returns the program that is not installed, or undefined when the script failed for another reason.
 *
 * @param failure error of the shell, such as `sh: 1: nft: not found`
 */
function missingTool(failure: string): keyof typeof TOOLS | undefined {
  return /\b(ip|nft): (?:command )?not found$/.exec(failure)?.[1] as keyof typeof TOOLS | undefined
}

const check = ({ name, purpose, script, remedy, optional }: Feature): Check => ({
  name,
  purpose,
  async run(machine) {
    const failure = await machine.attempt(script)
    if (failure === undefined) return fit('works')
    const tool = missingTool(failure)
    const toFailure = optional ? limited : unfit
    return tool === undefined
      ? toFailure(failure, remedy)
      : {
          ...toFailure(`cannot be checked without ${tool}`, `apt-get install ${TOOLS[tool]}`),
          lacksPackage: true,
          isUnchecked: true,
        }
  },
})

/** @param release output of `uname -r` */
export function assessRelease(release: string): CheckResult {
  const [major = 0, minor = 0] = release.split('.').map(Number.parseFloat)
  const enough = major > OLDEST[0] || (major === OLDEST[0] && minor >= OLDEST[1])
  return enough ? fit(release) : unfit(release, `Linux ${OLDEST.join('.')} or newer`)
}

const RELEASE: Check = {
  name: 'kernel',
  purpose: 'everything',
  run: (machine) => assessRelease(machine.read('/proc/sys/kernel/osrelease')?.trim() ?? '0'),
}

const SECCOMP: Check = {
  name: 'seccomp',
  purpose: 'the system call filter of every container',
  run: (machine) =>
    machine.read('/proc/sys/kernel/seccomp/actions_avail')?.includes('errno')
      ? fit('works')
      : unfit('not in this kernel', 'a kernel with CONFIG_SECCOMP_FILTER'),
}

export const KERNEL: readonly Check[] = [RELEASE, ...FEATURES.map(check), SECCOMP]

// A machine has control groups of version 1, of version 2, or of version 1 beside an empty version 2 (hybrid).

/** Controllers that Essaim needs for resource limits, for killing a whole container and for pausing it. */
const NEEDED = { 1: ['cpu', 'memory', 'pids', 'devices', 'freezer'], 2: ['cpu', 'memory', 'pids'] } as const
const OPTIONAL_CONTROLLERS = { 1: ['cpuset', 'blkio', 'cpuacct'], 2: ['cpuset', 'io'] } as const

/**
 * Checks that the needed controllers are available.
 *
 * @param mountinfo text of /proc/self/mountinfo
 * @param unified text of cgroup.controllers at the root of version 2, or '' when there is none
 */
export function assessControlGroups(mountinfo: string, unified: string): CheckResult {
  const mounts = mountinfo.split('\n').map((line) => line.split(' - ')[1]?.split(' ') ?? [])
  const first = new Set(mounts.flatMap(([type, , options = '']) => (type === 'cgroup' ? options.split(',') : [])))
  const version = first.has('memory') || !mounts.some(([type]) => type === 'cgroup2') ? 1 : 2
  const present = version === 1 ? first : new Set(unified.trim().split(/\s+/))
  const missing = (names: readonly string[]): readonly string[] => names.filter((name) => !present.has(name))
  const remedy =
    version === 1
      ? 'mount the hierarchies below /sys/fs/cgroup, or boot with systemd.unified_cgroup_hierarchy=1'
      : 'remove cgroup_disable= from the command line of the kernel; on a Raspberry Pi, add cgroup_enable=memory to /boot/firmware/cmdline.txt'
  if (version === 1 && first.size === 0) return unfit('no hierarchy is mounted', 'mount -t cgroup2 none /sys/fs/cgroup')
  if (missing(NEEDED[version]).length > 0)
    return unfit(`version ${version} without ${missing(NEEDED[version]).join(', ')}`, remedy)
  if (missing(OPTIONAL_CONTROLLERS[version]).length > 0)
    return limited(
      `version ${version} without ${missing(OPTIONAL_CONTROLLERS[version]).join(', ')}: those limits are refused`,
      remedy,
    )
  return fit(`version ${version}`)
}

export const CONTROL_GROUPS: Check = {
  name: 'control groups',
  purpose: 'limits of memory, CPU and processes',
  run: (machine) =>
    assessControlGroups(
      machine.read('/proc/self/mountinfo') ?? '',
      machine.read('/sys/fs/cgroup/cgroup.controllers') ?? '',
    ),
}
