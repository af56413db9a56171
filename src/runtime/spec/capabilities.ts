/**
 * Computes a container's Linux capabilities from Docker's default set, `--cap-add`, `--cap-drop` and `--privileged`.
 */
import { invalidArgument } from '../../shared/base/errors.ts'
import type { OciCapabilities } from '../oci/runtime-spec.ts'

/** Names in the kernel's order: the index is the bit number (include/uapi/linux/capability.h). */
const KERNEL_ORDER = `CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID KILL SETGID SETUID SETPCAP LINUX_IMMUTABLE NET_BIND_SERVICE
  NET_BROADCAST NET_ADMIN NET_RAW IPC_LOCK IPC_OWNER SYS_MODULE SYS_RAWIO SYS_CHROOT SYS_PTRACE SYS_PACCT SYS_ADMIN SYS_BOOT SYS_NICE
  SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG MKNOD LEASE AUDIT_WRITE AUDIT_CONTROL SETFCAP MAC_OVERRIDE MAC_ADMIN SYSLOG WAKE_ALARM
  BLOCK_SUSPEND AUDIT_READ PERFMON BPF CHECKPOINT_RESTORE`

export const ALL_CAPABILITIES: readonly string[] = words(KERNEL_ORDER).map((name) => `CAP_${name}`)

/** Default capabilities of a container, the same as Docker's. */
export const DEFAULT_CAPABILITIES: readonly string[] = words(
  'CHOWN DAC_OVERRIDE FSETID FOWNER MKNOD NET_RAW SETGID SETUID SETFCAP SETPCAP NET_BIND_SERVICE SYS_CHROOT KILL AUDIT_WRITE',
).map((name) => `CAP_${name}`)

function words(text: string): string[] {
  return text.split(/\s+/)
}

/** Returns the capabilities in a hexadecimal mask of `/proc/self/status`, such as `CapBnd`. */
export function capabilitiesOfMask(mask: string): readonly string[] {
  const bits = BigInt(`0x${mask.trim()}`)
  return ALL_CAPABILITIES.filter((_, bit) => ((bits >> BigInt(bit)) & 1n) === 1n)
}

export interface CapabilityRequest {
  readonly privileged: boolean
  readonly add: readonly string[]
  readonly drop: readonly string[]
}

/**
 * Returns the container's capabilities.
 *
 * @param available capabilities that this machine can grant: the daemon's bounding set
 * @throws invalid-argument `unknown-capability`, `capability-unavailable`
 */
export function planCapabilities(requested: CapabilityRequest, available: readonly string[]): readonly string[] {
  const add = requested.add.map((name) => normaliseCapability(name, available))
  const drop = new Set(requested.drop.map((name) => normaliseCapability(name, ALL_CAPABILITIES)))
  const granted = (names: readonly string[]): readonly string[] => names.filter((name) => available.includes(name))
  if (requested.privileged) return granted(ALL_CAPABILITIES)
  if (add.includes('ALL')) return granted(ALL_CAPABILITIES.filter((name) => !drop.has(name)))
  const base = drop.has('ALL') ? [] : DEFAULT_CAPABILITIES.filter((name) => !drop.has(name))
  return granted([...new Set([...base, ...add])])
}

/** Returns the full name for `net_admin`, `NET_ADMIN` or `CAP_NET_ADMIN`. Returns `ALL` unchanged. */
function normaliseCapability(name: string, available: readonly string[]): string {
  const upper = name.trim().toUpperCase()
  if (upper === 'ALL' || upper === 'CAP_ALL') return 'ALL'
  const full = upper.startsWith('CAP_') ? upper : `CAP_${upper}`
  if (!ALL_CAPABILITIES.includes(full))
    throw invalidArgument('unknown-capability', `invalid capability: unknown capability: "${name}"`)
  if (!available.includes(full)) {
    throw invalidArgument(
      'capability-unavailable',
      `invalid capability: capability not supported by your kernel or not available in the current environment: "${full}"`,
    )
  }
  return full
}

/**
 * Returns the capability sets of a process. For users other than root, only the bounding set is filled, as after
 * execve.
 */
export function processCapabilities(names: readonly string[], uid: number): OciCapabilities {
  if (uid !== 0) return { bounding: names }
  return { bounding: names, effective: names, permitted: names }
}
