/** Computes a container's device nodes and the rules of its devices cgroup. */
import { invalidArgument } from '../../shared/base/errors.ts'
import type { OciDevice, OciDeviceRule } from '../oci/runtime-spec.ts'

/** A device node of the host. */
export interface HostDevice {
  readonly path: string
  readonly type: 'c' | 'b'
  readonly major: number
  readonly minor: number
  readonly fileMode: number
  readonly uid: number
  readonly gid: number
}

/** A device that the container can use, at `path`. */
export interface GrantedDevice extends HostDevice {
  /** Allowed access: a combination of `r`, `w` and `m`. */
  readonly access: string
}

const character = (major: number, minor: number | undefined, access: string): OciDeviceRule => ({
  allow: true,
  type: 'c',
  major,
  ...(minor === undefined ? {} : { minor }),
  access,
})

/**
 * Default rules. They allow null, zero, full, random, urandom, tty, console, ptmx and pts/*. Containers may create any
 * other device node, but cannot open it.
 */
const DEFAULT_RULES: readonly OciDeviceRule[] = [
  { allow: false, access: 'rwm' },
  { allow: true, type: 'c', access: 'm' },
  { allow: true, type: 'b', access: 'm' },
  ...[3, 5, 7, 8, 9].map((minor) => character(1, minor, 'rwm')),
  ...[0, 1, 2].map((minor) => character(5, minor, 'rwm')),
  character(136, undefined, 'rwm'),
]

/**
 * /dev/net/tun, which VPN images create themselves. Docker allows it to all containers, but a tunnel needs
 * CAP_NET_ADMIN.
 */
const TUN_RULE = character(10, 200, 'rwm')

/**
 * Parses a rule such as `c 1:3 rwm`, `b *:* r` or `a *:* rwm`.
 * @throws invalid-argument `bad-device-rule`
 */
export function parseDeviceRule(rule: string): OciDeviceRule {
  const match = /^([acb]) ([0-9]+|\*):([0-9]+|\*) ([rwm]{1,3})$/.exec(rule)
  if (!match) throw invalidArgument('bad-device-rule', `invalid device cgroup rule format: '${rule}'`)
  const [, type, major, minor, access] = match
  return {
    allow: true,
    type: type as 'a' | 'b' | 'c',
    ...(major === '*' ? {} : { major: Number(major) }),
    ...(minor === '*' ? {} : { minor: Number(minor) }),
    access: access ?? 'rwm',
  }
}

export function planDevices(
  privileged: boolean,
  granted: readonly GrantedDevice[],
  rules: readonly string[],
  capabilities: readonly string[],
): { readonly devices: readonly OciDevice[]; readonly rules: readonly OciDeviceRule[] } {
  const devices = granted.map(({ path, type, major, minor, fileMode, uid, gid }) => ({
    path,
    type,
    major,
    minor,
    fileMode,
    uid,
    gid,
  }))
  if (privileged) return { devices, rules: [{ allow: true, access: 'rwm' }] }
  const ofDevices = granted.map(({ type, major, minor, access }): OciDeviceRule => ({
    allow: true,
    type,
    major,
    minor,
    access,
  }))
  const ofCapabilities = capabilities.includes('CAP_NET_ADMIN') ? [TUN_RULE] : []
  return { devices, rules: [...DEFAULT_RULES, ...ofCapabilities, ...ofDevices, ...rules.map(parseDeviceRule)] }
}
