/** Checks settings and sizes that cause problems only under load. */
import { formatBytes } from '../../shared/base/units.ts'
import { fit, limited, unfit, type Check, type CheckResult } from './contract.ts'

const MIB = 1024 ** 2
const GIB = 1024 ** 3
/** Starting a container needs about ten file descriptors of the daemon. Each connection to the API needs one. */
const OPEN_FILES = 16_384
const TRACKED_CONNECTIONS = 65_536
/** A manager and an agent use 170 MB. Containers need more. */
const MEMORY = 512 * MIB
const DISK = 2 * GIB
const DATA_ROOT = '/var/lib/essaim'

/** @param text content of /proc/self/limits */
export function assessOpenFiles(text: string): CheckResult {
  const hard = /^Max open files\s+\S+\s+(\S+)/m.exec(text)?.[1] ?? '0'
  if (hard === 'unlimited' || Number(hard) >= OPEN_FILES) return fit(hard)
  return limited(`${hard} files at most`, `LimitNOFILE=${OPEN_FILES * 16} in the unit of essaimd, or ulimit -Hn`)
}

/** @param maximum content of nf_conntrack_max, or undefined when connection tracking is not loaded yet */
export function assessTracking(maximum: string | undefined): CheckResult {
  if (maximum === undefined) return fit('not loaded yet')
  const most = Number(maximum)
  if (most >= TRACKED_CONNECTIONS) return fit(`${most} connections`)
  return limited(
    `${most} connections at most; further ones are dropped`,
    `sysctl -w net.netfilter.nf_conntrack_max=${TRACKED_CONNECTIONS * 4}`,
  )
}

/**
 * Strict reverse path filtering drops replies on machines with several links. The value 1 means strict, 2 means loose
 * (Linux documentation, ip-sysctl).
 */
export function assessReversePath(value: string | undefined): CheckResult {
  if (value?.trim() !== '1') return fit(value?.trim() === '2' ? 'loose' : 'off')
  return limited(
    'strict: drops packets whose replies would leave through another interface',
    'sysctl -w net.ipv4.conf.all.rp_filter=2',
  )
}

/** @param output output of `timedatectl show --property NTPSynchronized --value` */
export function assessClock(output: string | undefined): CheckResult {
  if (output === 'yes') return fit('synchronised')
  const detail = output === 'no' ? 'not synchronised' : 'cannot be determined'
  const remedy = 'apt-get install systemd-timesyncd, or chrony: with a wrong clock, certificates are refused'
  return { ...limited(detail, remedy), lacksPackage: true }
}

const bytes = (text: string | undefined, key: string): number =>
  Number(new RegExp(`^${key}:\\s+(\\d+) kB`, 'm').exec(text ?? '')?.[1] ?? 0) * 1024

export const LIMITS: readonly Check[] = [
  {
    name: 'open files',
    purpose: 'connections and containers',
    run: (machine) => assessOpenFiles(machine.read('/proc/self/limits') ?? ''),
  },
  {
    name: 'connection tracking',
    purpose: 'published ports and load balancing',
    run: (machine) => assessTracking(machine.read('/proc/sys/net/netfilter/nf_conntrack_max')),
  },
  {
    name: 'reverse path filter',
    purpose: 'packets between nodes',
    run: (machine) => assessReversePath(machine.read('/proc/sys/net/ipv4/conf/all/rp_filter')),
  },
  {
    name: 'clock',
    purpose: 'certificates',
    run: async (machine) =>
      assessClock(await machine.ask('timedatectl', 'show', '--property', 'NTPSynchronized', '--value')),
  },
  {
    name: 'memory',
    purpose: 'daemon, manager and containers',
    run(machine) {
      const total = bytes(machine.read('/proc/meminfo'), 'MemTotal')
      return total >= MEMORY ? fit(formatBytes(total)) : limited(formatBytes(total), `${formatBytes(MEMORY)} or more`)
    },
  },
  {
    name: 'disk',
    purpose: 'images, volumes and the log of managers',
    run(machine) {
      const { dataRoot = DATA_ROOT } = machine
      const free = machine.freeBytes(dataRoot)
      if (free === 0) return unfit(`${dataRoot} is full`, 'make room')
      const detail = `${formatBytes(free)} free in ${dataRoot}`
      return free >= DISK ? fit(detail) : limited(detail, `${formatBytes(DISK)} or more`)
    },
  },
]
