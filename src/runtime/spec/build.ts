/** Builds the OCI runtime spec of a container from the parts that the other files of this directory compute. */
import type { Resources } from '../../shared/api-types/containers.ts'
import type { OciIdMapping, OciNamespace, OciSeccomp, OciSpec } from '../oci/runtime-spec.ts'
import { planCapabilities, processCapabilities } from './capabilities.ts'
import { planDevices, type GrantedDevice } from './devices.ts'
import { planMounts, type MountPlan } from './mounts.ts'
import { planResources, type CgroupFeatures, type DeviceNumbers } from './resources.ts'
import { customSeccomp, defaultSeccomp, type ForeignCalls } from './seccomp.ts'
import { planUlimits, type UlimitRequest } from './ulimits.ts'
import type { ResolvedUser } from './user.ts'

/** Features and limits of this machine and daemon. */
export interface KernelFeatures {
  readonly cgroups: CgroupFeatures
  /** Capabilities in the daemon's bounding set. */
  readonly capabilities: readonly string[]
  /** Go's name of the architecture: amd64, arm64 … */
  readonly architecture: string
  /** Kernel version, for example `6.1`. */
  readonly kernel: string
  readonly seccomp: boolean
  /** Whether the default AppArmor profile is loaded. */
  readonly apparmor: boolean
  /** Whether that profile refuses the same address families as the default seccomp profile. */
  readonly apparmorChecksSockets: boolean
  /** Hard limits that the daemon cannot raise, by ulimit name. Absent when it can raise them. */
  readonly hardCeiling?: Readonly<Record<string, number>>
  /** Whether the daemon may set an OOM score below its own, which needs CAP_SYS_RESOURCE. */
  readonly lowerOomScore: boolean
  /** Number of CPUs, which is the maximum for `--cpus`. */
  readonly cpuCount: number
  /** CPUs in the root cgroup, in the kernel's format (`0-3,8`). Absent without a cpuset controller. */
  readonly cpuSet?: string
  readonly memoryNodes?: string
}

export interface SpecInput {
  readonly rootfs: string
  readonly readOnlyRoot: boolean
  readonly args: readonly string[]
  readonly env: readonly string[]
  readonly cwd: string
  readonly user: ResolvedUser
  readonly terminal: boolean
  /** Height and width; zeros when unknown. */
  readonly consoleSize: readonly [number, number]
  readonly hostname: string
  readonly domainname: string
  readonly privileged: boolean
  readonly capAdd: readonly string[]
  readonly capDrop: readonly string[]
  /** `undefined` for the default profile, `unconfined`, or the text of a profile. */
  readonly seccomp: string | undefined
  /** Name of an AppArmor profile, or `unconfined`. Undefined for the default. */
  readonly apparmor: string | undefined
  /** Whether the image has programs for another architecture that the machine can run (32-bit ones). */
  readonly foreignPrograms: boolean
  readonly noNewPrivileges: boolean
  /** Undefined for the default paths. A privileged container has none by default. */
  readonly maskedPaths: readonly string[] | undefined
  readonly readonlyPaths: readonly string[] | undefined
  readonly namespaces: readonly OciNamespace[]
  /** Id mappings of the user namespace in `namespaces`. */
  readonly idMappings?: { readonly uidMappings: readonly OciIdMapping[]; readonly gidMappings: readonly OciIdMapping[] }
  readonly mounts: Omit<MountPlan, 'privileged' | 'readOnlyRoot' | 'recursiveReadOnly'>
  readonly devices: readonly GrantedDevice[]
  readonly deviceRules: readonly string[]
  readonly deviceNumbers: DeviceNumbers
  readonly resources: { readonly [Key in keyof Resources]?: Resources[Key] | null }
  readonly cgroupsPath: string
  readonly ulimits: readonly UlimitRequest[]
  readonly defaultUlimits: readonly UlimitRequest[]
  readonly oomScoreAdj: number
  /** Without it, the runtime uses 022. */
  readonly umask?: number | undefined
  readonly sysctls: Readonly<Record<string, string>>
  readonly annotations: Readonly<Record<string, string>>
}

export const DEFAULT_MASKED_PATHS: readonly string[] = [
  '/proc/asound',
  '/proc/acpi',
  '/proc/interrupts',
  '/proc/kcore',
  '/proc/keys',
  '/proc/latency_stats',
  '/proc/timer_list',
  '/proc/timer_stats',
  '/proc/sched_debug',
  '/proc/scsi',
  '/sys/firmware',
  '/sys/devices/virtual/powercap',
]
export const DEFAULT_READONLY_PATHS: readonly string[] = [
  '/proc/bus',
  '/proc/fs',
  '/proc/irq',
  '/proc/sys',
  '/proc/sysrq-trigger',
]

/**
 * Builds the spec.
 *
 * @throws invalid-argument for invalid capabilities, ulimits, devices or seccomp profiles
 */
export function buildSpec(
  input: SpecInput,
  features: KernelFeatures,
): { readonly spec: OciSpec; readonly warnings: readonly string[] } {
  const capabilities = planCapabilities(
    { privileged: input.privileged, add: input.capAdd, drop: input.capDrop },
    features.capabilities,
  )
  const ulimits = planUlimits(input.ulimits, input.defaultUlimits, features.hardCeiling)
  const devices = planDevices(input.privileged, input.devices, input.deviceRules, capabilities)
  const limits = planResources(input.resources, devices.rules, features.cgroups, input.deviceNumbers)
  const seccomp = chooseSeccomp(input, features, capabilities)
  const apparmorProfile = chooseAppArmor(input, features)
  const cannotLowerOomScore = input.oomScoreAdj < 0 && !features.lowerOomScore
  const warnings = [
    ...ulimits.warnings,
    ...limits.warnings,
    ...(cannotLowerOomScore ? ['The OOM score was left at 0: the daemon may not lower it here.'] : []),
  ]
  const mountPlan = {
    ...input.mounts,
    privileged: input.privileged,
    readOnlyRoot: input.readOnlyRoot,
    recursiveReadOnly: hasRecursiveReadOnly(features),
  }
  const [height, width] = input.consoleSize
  const uts = input.namespaces.some((each) => each.type === 'uts' && each.path === undefined)
  const spec: OciSpec = {
    ociVersion: '1.0.2',
    process: {
      terminal: input.terminal,
      ...(input.terminal && height > 0 && width > 0 ? { consoleSize: { height, width } } : {}),
      user: {
        uid: input.user.uid,
        gid: input.user.gid,
        ...(input.umask !== undefined && { umask: input.umask }),
        ...(input.user.additionalGids.length > 0 ? { additionalGids: input.user.additionalGids } : {}),
      },
      args: input.args,
      env: input.env,
      cwd: input.cwd,
      capabilities: processCapabilities(capabilities, input.user.uid),
      rlimits: ulimits.rlimits,
      noNewPrivileges: input.noNewPrivileges,
      oomScoreAdj: cannotLowerOomScore ? 0 : input.oomScoreAdj,
      ...(apparmorProfile === undefined ? {} : { apparmorProfile }),
    },
    root: { path: input.rootfs, readonly: input.readOnlyRoot },
    ...(uts ? { hostname: input.hostname } : {}),
    ...(uts && input.domainname !== '' ? { domainname: input.domainname } : {}),
    mounts: planMounts(mountPlan),
    ...(Object.keys(input.annotations).length > 0 ? { annotations: input.annotations } : {}),
    linux: {
      namespaces: input.namespaces,
      ...input.idMappings,
      devices: devices.devices,
      cgroupsPath: input.cgroupsPath,
      resources: limits.resources,
      sysctl: input.sysctls,
      ...(seccomp === undefined ? {} : { seccomp }),
      ...(needsSharedRoot(input)
        ? { rootfsPropagation: 'shared' }
        : needsSlaveRoot(input)
          ? { rootfsPropagation: 'slave' }
          : {}),
      maskedPaths: input.maskedPaths ?? (input.privileged ? [] : DEFAULT_MASKED_PATHS),
      readonlyPaths: input.readonlyPaths ?? (input.privileged ? [] : DEFAULT_READONLY_PATHS),
    },
  }
  return { spec, warnings }
}

function chooseSeccomp(
  input: SpecInput,
  features: KernelFeatures,
  capabilities: readonly string[],
): OciSeccomp | undefined {
  if (!features.seccomp || input.seccomp === 'unconfined') return undefined
  if (input.seccomp !== undefined)
    return customSeccomp(input.seccomp, capabilities, features.architecture, features.kernel)
  return input.privileged
    ? undefined
    : defaultSeccomp(capabilities, features.architecture, foreignCalls(input, features))
}

function foreignCalls(input: SpecInput, features: KernelFeatures): ForeignCalls {
  if (!input.foreignPrograms) return 'none'
  const checked = features.apparmorChecksSockets && chooseAppArmor(input, features) === DEFAULT_APPARMOR_PROFILE
  return checked ? 'all' : 'no-socketcall'
}

export const DEFAULT_APPARMOR_PROFILE = 'docker-default'

/**
 * Returns the container's AppArmor profile.
 *
 * @returns undefined when AppArmor is not available
 */
export function chooseAppArmor(
  { apparmor, privileged }: Pick<SpecInput, 'apparmor' | 'privileged'>,
  features: Pick<KernelFeatures, 'apparmor'>,
): string | undefined {
  if (!features.apparmor) return undefined
  return apparmor ?? (privileged ? 'unconfined' : DEFAULT_APPARMOR_PROFILE)
}

/** Returns whether the kernel can make a tree of mounts read-only (Linux 5.12 and later). */
export function hasRecursiveReadOnly(features: Pick<KernelFeatures, 'kernel'>): boolean {
  return isKernelAtLeast(features, 5, 12)
}

export function isKernelAtLeast({ kernel }: Pick<KernelFeatures, 'kernel'>, major: number, minor: number): boolean {
  const [ownMajor = 0, ownMinor = 0] = kernel.split('.').map(Number)
  return ownMajor > major || (ownMajor === major && ownMinor >= minor)
}

function needsSharedRoot(input: SpecInput): boolean {
  return input.mounts.mounts.some((mount) => mount.propagation === 'shared' || mount.propagation === 'rshared')
}

function needsSlaveRoot(input: SpecInput): boolean {
  return input.mounts.mounts.some((mount) => mount.propagation === 'slave' || mount.propagation === 'rslave')
}
