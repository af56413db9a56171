/** Refuses invalid create requests, with Docker's messages. Pure. Each check names the wrong field. */
import { invalidArgument } from '../../shared/base/errors.ts'
import type { ContainerConfig, HostConfig, Resources } from '../../shared/api-types/containers.ts'
import { describeTooManyPorts } from '../../shared/syntax/ports.ts'
import type { KernelFeatures } from '../../runtime/spec/index.ts'
import { securityOptions } from '../lifecycle/spec-input.ts'

type Check = (hostConfig: HostConfig, config: ContainerConfig) => string | undefined

/** Docker's minimum of 6 MiB. A container cannot start with less. */
export const MIN_MEMORY_BYTES = 6 * 1024 * 1024

const ISOLATIONS = ['', 'default', 'process']

const CHECKS: readonly Check[] = [
  ({ RestartPolicy: policy }) => {
    if (!['no', 'always', 'unless-stopped', 'on-failure'].includes(policy.Name))
      return `invalid restart policy: unknown policy '${policy.Name}'; use one of 'no', 'always', 'on-failure', or 'unless-stopped'`
    if (policy.MaximumRetryCount < 0) return `invalid restart policy: maximum retry count cannot be negative`
    if (policy.MaximumRetryCount > 0 && policy.Name !== 'on-failure')
      return `invalid restart policy: maximum retry count can only be used with 'on-failure'`
    return undefined
  },
  ({ RestartPolicy: policy, AutoRemove }) =>
    AutoRemove && policy.Name !== 'no' ? `can't create 'AutoRemove' container with restart policy` : undefined,
  ({ PortBindings, PublishAllPorts }, { ExposedPorts }) => {
    const bound = Object.values(PortBindings ?? {}).flat().length
    return describeTooManyPorts(Math.max(bound, PublishAllPorts ? Object.keys(ExposedPorts ?? {}).length : 0))
  },
  ({ ShmSize }) => (ShmSize < 0 ? 'SHM size can not be less than 0' : undefined),
  ({ Umask = 0 }) =>
    Umask < 0 || Umask > 0o777 ? `Invalid value ${Umask}, range for umask is [0, 511] (0777)` : undefined,
  ({ OomScoreAdj }) =>
    OomScoreAdj < -1000 || OomScoreAdj > 1000
      ? `Invalid value ${OomScoreAdj}, range for oom score adj is [-1000, 1000]`
      : undefined,
  ({ Isolation }) => (ISOLATIONS.includes(Isolation) ? undefined : `invalid isolation '${Isolation}' on linux`),
  ({ UTSMode }) => (['', 'host'].includes(UTSMode) ? undefined : `invalid UTS mode: ${UTSMode}`),
  ({ UsernsMode }) => (['', 'host'].includes(UsernsMode) ? undefined : `invalid user namespace mode: ${UsernsMode}`),
  ({ CgroupnsMode }) =>
    ['private', 'host'].includes(CgroupnsMode) ? undefined : `invalid cgroup namespace mode: ${CgroupnsMode}`,
  ({ PidMode }) =>
    PidMode === '' || PidMode === 'host' || PidMode === 'private' || /^container:.+/.test(PidMode)
      ? undefined
      : `invalid PID mode: ${PidMode}`,
  ({ IpcMode }) =>
    ['none', 'private', 'shareable', 'host'].includes(IpcMode) || /^container:.+/.test(IpcMode)
      ? undefined
      : `invalid IPC mode: ${IpcMode}`,
  ({ Cgroup }) => (Cgroup === '' ? undefined : `invalid cgroup: joining another container's cgroup is not supported`),
  ({ Annotations }) =>
    Object.hasOwn(Annotations ?? {}, '')
      ? 'invalid Annotations: the empty string is not permitted as an annotation key'
      : undefined,
  ({ StorageOpt }) =>
    Object.keys(StorageOpt ?? {}).length > 0
      ? `--storage-opt is supported only for overlay over xfs with 'pquota' mount option`
      : undefined,
  ({ CpuCount, CpuPercent, IOMaximumIOps, IOMaximumBandwidth }) =>
    CpuCount || CpuPercent || IOMaximumIOps || IOMaximumBandwidth
      ? 'invalid option: CpuCount, CpuPercent, IOMaximumIOps and IOMaximumBandwidth are only supported on Windows'
      : undefined,
  (hostConfig, config) => conflictingModes(hostConfig, config),
  ({ ExtraHosts }) => badExtraHost(ExtraHosts ?? []),
  ({ SecurityOpt }) => (SecurityOpt ?? []).map(badSecurityOption).find((problem) => problem !== undefined),
  ({ Sysctls, NetworkMode, IpcMode }) => badSysctl(Sysctls ?? {}, NetworkMode, IpcMode),
  (hostConfig) => badResources(hostConfig),
  (_, config) => badHealth(config),
  (_, { WorkingDir }) =>
    WorkingDir === '' || WorkingDir.startsWith('/')
      ? undefined
      : `the working directory '${WorkingDir}' is invalid, it needs to be an absolute path`,
  (_, { Env }) => {
    const nameless = Env.find((entry) => entry.startsWith('='))
    return nameless === undefined ? undefined : `invalid environment variable: ${nameless} (it has no name)`
  },
  (_, { StopTimeout }) =>
    StopTimeout !== undefined && StopTimeout < -1
      ? `invalid stop timeout: ${StopTimeout}; use seconds, or -1 for no limit`
      : undefined,
  (_, { Hostname }) =>
    Hostname.length > 63 || (Hostname !== '' && !/^[a-zA-Z0-9_.-]+$/.test(Hostname))
      ? `invalid hostname: ${Hostname}; use up to 63 letters, digits, "_", "." and "-"`
      : undefined,
  (_, { MacAddress }) =>
    MacAddress === undefined || /^([0-9a-f]{2}:){5}[0-9a-f]{2}$/i.test(MacAddress)
      ? undefined
      : `${MacAddress} is not a valid mac address`,
]

/** @throws invalid-argument `bad-container` with the first problem */
export function validateContainer(config: ContainerConfig, hostConfig: HostConfig): void {
  for (const check of CHECKS) {
    const problem = check(hostConfig, config)
    if (problem !== undefined) throw invalidArgument('bad-container', problem)
  }
}

/**
 * Checks only the limits, for `docker update`.
 *
 * @throws invalid-argument `bad-container` for an invalid limit
 */
export function validateResources(resources: Resources): void {
  const problem = badResources(resources)
  if (problem !== undefined) throw invalidArgument('bad-container', problem)
}

/**
 * In a user namespace, refuses host namespaces and privileged mode unless the request sets `--userns=host`.
 * @throws invalid-argument `bad-container`
 */
export function validateRemapped({ UsernsMode, Privileged, NetworkMode, PidMode, IpcMode }: HostConfig): void {
  if (UsernsMode === 'host') return
  const shared =
    NetworkMode === 'host'
      ? 'network namespace'
      : PidMode === 'host'
        ? 'PID namespace'
        : IpcMode === 'host'
          ? 'IPC namespace'
          : undefined
  const problem = Privileged
    ? 'privileged mode is incompatible with user namespaces.  You must run the container in the host namespace when running privileged mode'
    : shared === undefined
      ? undefined
      : `cannot share the host's ${shared} when user namespaces are enabled`
  if (problem !== undefined) throw invalidArgument('bad-container', problem, { hint: '--userns=host' })
}

/**
 * Refuses an AppArmor profile if AppArmor is not enabled. Docker ignores the profile, but the user would then think
 * that the container is confined.
 * @throws invalid-argument `bad-container`
 */
export function validateAppArmor({ SecurityOpt }: HostConfig, { apparmor }: Pick<KernelFeatures, 'apparmor'>): void {
  const profile = securityOptions(SecurityOpt ?? []).apparmor
  if (apparmor || profile === undefined || profile === 'unconfined') return
  throw invalidArgument(
    'bad-container',
    `AppArmor profile "${profile}" cannot be applied: AppArmor is not enabled on this node; remove the option, or use apparmor=unconfined`,
  )
}

type CpuFeatures = Pick<KernelFeatures, 'cpuCount' | 'cpuSet' | 'memoryNodes'>

/** Refuses CPUs and memory nodes that this machine does not have. @throws invalid-argument `bad-container` */
export function validateCpus(
  {
    NanoCpus = 0,
    CpusetCpus = '',
    CpusetMems = '',
  }: Partial<Pick<Resources, 'NanoCpus' | 'CpusetCpus' | 'CpusetMems'>>,
  { cpuCount, cpuSet, memoryNodes }: CpuFeatures,
): void {
  const refuse = (problem: string): never => {
    throw invalidArgument('bad-container', problem)
  }
  if (NanoCpus > cpuCount * 1e9)
    refuse(`range of CPUs is from 0.01 to ${cpuCount}.00, as there are only ${cpuCount} CPUs available`)
  if (cpuSet !== undefined && !within(CpusetCpus, cpuSet))
    refuse(`Requested CPUs are not available - requested ${CpusetCpus}, available: ${cpuSet}`)
  if (memoryNodes !== undefined && !within(CpusetMems, memoryNodes))
    refuse(`Requested memory nodes are not available - requested ${CpusetMems}, available: ${memoryNodes}`)
}

/** @param available the kernel's list, in which adjacent numbers form one range */
function within(requested: string, available: string): boolean {
  const whole = parseRanges(available)
  return parseRanges(requested).every(([from, to]) =>
    whole.some(([first, last]) => first <= from && from <= to && to <= last),
  )
}

function parseRanges(list: string): readonly (readonly [number, number])[] {
  return list
    .split(',')
    .filter((part) => part !== '')
    .map((part) => {
      const [from = 0, to = from] = part.split('-').map(Number)
      return [from, to]
    })
}

function badResources(limits: Resources): string | undefined {
  const {
    Memory,
    MemorySwap,
    MemoryReservation,
    MemorySwappiness,
    NanoCpus,
    CpuPeriod,
    CpuQuota,
    CpuShares,
    BlkioWeight,
  } = limits
  if (Memory !== 0 && Memory < MIN_MEMORY_BYTES) return 'Minimum memory limit allowed is 6MB'
  if (Memory > 0 && MemorySwap > 0 && MemorySwap < Memory)
    return 'Minimum memoryswap limit should be larger than memory limit, see usage'
  if (Memory === 0 && MemorySwap > 0)
    return 'You should always set the Memory limit when using Memoryswap limit, see usage'
  if (MemoryReservation !== 0 && MemoryReservation < MIN_MEMORY_BYTES)
    return 'Minimum memory reservation allowed is 6MB'
  if (Memory > 0 && MemoryReservation > Memory)
    return 'Minimum memory limit can not be less than memory reservation limit, see usage'
  if (MemorySwappiness !== null && MemorySwappiness !== undefined && (MemorySwappiness < -1 || MemorySwappiness > 100))
    return `Invalid value: ${MemorySwappiness}, valid memory swappiness range is 0-100`
  if (NanoCpus < 0) return 'Range of CPUs is from 0.01: NanoCPUs cannot be negative'
  if (NanoCpus > 0 && CpuPeriod > 0) return 'Conflicting options: Nano CPUs and CPU Period cannot both be set'
  if (NanoCpus > 0 && CpuQuota > 0) return 'Conflicting options: Nano CPUs and CPU Quota cannot both be set'
  if (NanoCpus > 0 && NanoCpus < 10_000_000)
    return 'Range of CPUs is from 0.01: the kernel does not support a lower limit'
  if (CpuPeriod !== 0 && (CpuPeriod < 1000 || CpuPeriod > 1_000_000))
    return 'CPU cfs period can not be less than 1ms (i.e. 1000) or larger than 1s (i.e. 1000000)'
  if (CpuQuota > 0 && CpuQuota < 1000) return 'CPU cfs quota can not be less than 1ms (i.e. 1000)'
  if (CpuShares < 0) return `invalid CPU shares (${CpuShares}): value must be a positive integer`
  if (BlkioWeight !== 0 && (BlkioWeight < 10 || BlkioWeight > 1000)) return 'Range of blkio weight is from 10 to 1000'
  if (limits.CpusetCpus !== '' && !/^[0-9]+(-[0-9]+)?(,[0-9]+(-[0-9]+)?)*$/.test(limits.CpusetCpus))
    return `Invalid value ${limits.CpusetCpus} for cpuset cpus`
  if (limits.CpusetMems !== '' && !/^[0-9]+(-[0-9]+)?(,[0-9]+(-[0-9]+)?)*$/.test(limits.CpusetMems))
    return `Invalid value ${limits.CpusetMems} for cpuset mems`
  if (limits.CgroupParent.split('/').includes('..')) return `invalid cgroup parent: ${limits.CgroupParent}`
  return undefined
}

function conflictingModes(hostConfig: HostConfig, config: ContainerConfig): string | undefined {
  const { NetworkMode, UTSMode, Links, PortBindings, PublishAllPorts } = hostConfig
  const ofContainer = NetworkMode.startsWith('container:')
  if (UTSMode === 'host' && config.Hostname !== '') return 'conflicting options: hostname and the UTS mode'
  if (NetworkMode === 'host' && (Links?.length ?? 0) > 0)
    return "conflicting options: host type networking can't be used with links. This would result in undefined behavior"
  if (ofContainer && config.Hostname !== '') return 'conflicting options: hostname and the network mode'
  if (ofContainer && (Links?.length ?? 0) > 0)
    return "conflicting options: container type network can't be used with links. This would result in undefined behavior"
  if (ofContainer && (Object.keys(PortBindings ?? {}).length > 0 || PublishAllPorts))
    return 'conflicting options: port publishing and the container type network mode'
  if (ofContainer && (hostConfig.ExtraHosts?.length ?? 0) > 0)
    return 'conflicting options: custom host-to-IP mapping and the network mode'
  if (ofContainer && (hostConfig.Dns?.length ?? 0) > 0) return 'conflicting options: dns and the network mode'
  return undefined
}

function badExtraHost(lines: readonly string[]): string | undefined {
  for (const line of lines) {
    const [, name = '', address = ''] = /^([^:=]*)[:=](.*)$/.exec(line) ?? []
    if (name === '' || address === '') return `bad format for add-host: "${line}"`
    const plain = address.replace(/^\[(.*)\]$/, '$1')
    if (plain !== 'host-gateway' && !/^[0-9.]+$/.test(plain) && !/^[0-9a-fA-F:.]+$/.test(plain))
      return `invalid IP address in add-host: "${address}"`
  }
  return undefined
}

function badSecurityOption(option: string): string | undefined {
  const [name = '', value] = option.includes('=')
    ? [option.slice(0, option.indexOf('=')), option.slice(option.indexOf('=') + 1)]
    : option.split(':', 2)
  if (name === 'no-new-privileges' || name === 'writable-cgroups')
    return value === undefined || ['true', 'false'].includes(value)
      ? undefined
      : `invalid --security-opt 2: "${option}"`
  if (name === 'seccomp') return value ? undefined : `invalid --security-opt 1: "${option}"`
  if (name === 'apparmor') return value ? undefined : `invalid --security-opt 1: "${option}"`
  if (name === 'label')
    return value === 'disable' ? undefined : 'SELinux is not enabled on this node: only label=disable is accepted'
  if (name === 'systempaths') return value === 'unconfined' ? undefined : `invalid --security-opt 2: "${option}"`
  return `invalid --security-opt 2: "${option}"`
}

const IPC_SYSCTLS = [
  'kernel.msgmax',
  'kernel.msgmnb',
  'kernel.msgmni',
  'kernel.sem',
  'kernel.shmall',
  'kernel.shmmax',
  'kernel.shmmni',
  'kernel.shm_rmid_forced',
]

function badSysctl(
  sysctls: Readonly<Record<string, string>>,
  networkMode: string,
  ipcMode: string,
): string | undefined {
  for (const name of Object.keys(sysctls)) {
    const network = name.startsWith('net.')
    const ipc = IPC_SYSCTLS.includes(name) || name.startsWith('fs.mqueue.')
    if (!network && !ipc) return `invalid sysctl: sysctl '${name}' is not whitelisted`
    if (network && networkMode === 'host')
      return `invalid sysctl: sysctl '${name}' not allowed in host network namespace`
    if (ipc && ipcMode === 'host') return `invalid sysctl: sysctl '${name}' not allowed in host ipc namespace`
  }
  return undefined
}

function badHealth({ Healthcheck: health }: ContainerConfig): string | undefined {
  if (health === undefined) return undefined
  const [kind] = health.Test ?? []
  if (kind !== undefined && !['NONE', 'CMD', 'CMD-SHELL'].includes(kind))
    return `Unknown healthcheck type '${kind}' (expected 'CMD')`
  const minimumNs = 1_000_000
  for (const key of ['Interval', 'Timeout', 'StartPeriod', 'StartInterval'] as const) {
    const value = health[key] ?? 0
    if (value !== 0 && value < minimumNs) return `${key} in Healthcheck cannot be less than 1ms`
  }
  return (health.Retries ?? 0) < 0 ? 'Retries in Healthcheck cannot be negative' : undefined
}
