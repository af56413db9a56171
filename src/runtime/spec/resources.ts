/**
 * Computes the resource limits for the OCI runtime. Limits that this machine's cgroups do not support are left out,
 * with a warning.
 */
import type { Resources, ThrottleDevice } from '../../shared/api-types/containers.ts'
import type { OciDeviceRule, OciResources, OciThrottle } from '../oci/runtime-spec.ts'

/** Cgroup features of this machine. */
export interface CgroupFeatures {
  readonly version: 1 | 2
  /** Controllers that containers can use: memory, cpu, cpuset, pids, blkio (version 1) or io (version 2) … */
  readonly controllers: ReadonlySet<string>
  readonly swapLimit: boolean
  readonly blkioWeight: boolean
  readonly realtime: boolean
  readonly kernelTcpMemory: boolean
}

export type DeviceNumbers = (path: string) => {
  readonly type: 'c' | 'b'
  readonly major: number
  readonly minor: number
}

type ResourceRequest = { readonly [Key in keyof Resources]?: Resources[Key] | null }

/** CFS period for `--cpus`: 100 ms, in microseconds. */
const DEFAULT_CPU_PERIOD_US = 100_000

export function planResources(
  request: ResourceRequest,
  deviceRules: readonly OciDeviceRule[],
  features: CgroupFeatures,
  deviceNumbers: DeviceNumbers,
): { readonly resources: OciResources; readonly warnings: readonly string[] } {
  const warnings: string[] = []
  const drop = (condition: boolean, warning: string): boolean => {
    if (condition) warnings.push(warning)
    return condition
  }
  const memory = planMemory(request, features, drop)
  const cpu = planCpu(request, features, drop)
  const blockIo = planBlockIo(request, features, deviceNumbers, drop)
  const pidsLimit = request.PidsLimit ?? 0
  const noPids =
    pidsLimit > 0 &&
    drop(
      !features.controllers.has('pids'),
      'Your kernel does not support PIDs limit capabilities or the cgroup is not mounted. PIDs limit discarded.',
    )
  return {
    resources: {
      devices: deviceRules,
      ...(memory === undefined ? {} : { memory }),
      ...(cpu === undefined ? {} : { cpu }),
      ...(pidsLimit > 0 && !noPids ? { pids: { limit: pidsLimit } } : {}),
      ...(blockIo === undefined ? {} : { blockIO: blockIo }),
    },
    warnings,
  }
}

/** Adds the warning if the condition holds, and returns the condition. */
type Drop = (condition: boolean, warning: string) => boolean

function planMemory(request: ResourceRequest, features: CgroupFeatures, drop: Drop): OciResources['memory'] {
  const limit = request.Memory ?? 0
  const reservation = request.MemoryReservation ?? 0
  const swappiness = request.MemorySwappiness ?? -1
  const asks =
    limit > 0 ||
    reservation > 0 ||
    swappiness >= 0 ||
    request.OomKillDisable === true ||
    (request.KernelMemoryTCP ?? 0) > 0
  if (!asks) return undefined
  if (
    drop(
      !features.controllers.has('memory'),
      'Your kernel does not support memory limit capabilities or the cgroup is not mounted. Limitation discarded.',
    )
  )
    return undefined
  const swap = planSwap(limit, request.MemorySwap ?? 0)
  const noSwap =
    swap !== undefined &&
    drop(
      !features.swapLimit,
      'Your kernel does not support swap limit capabilities or the cgroup is not mounted. Memory limited without swap.',
    )
  const noSwappiness =
    swappiness >= 0 &&
    drop(
      features.version === 2,
      'Your kernel does not support memory swappiness capabilities or the cgroup is not mounted. Memory swappiness discarded.',
    )
  const noOom =
    request.OomKillDisable === true &&
    drop(features.version === 2, 'Your kernel does not support OomKillDisable. OomKillDisable discarded.')
  const tcp = request.KernelMemoryTCP ?? 0
  const noTcp =
    tcp > 0 &&
    drop(
      !features.kernelTcpMemory,
      'Your kernel does not support kernel memory TCP limit capabilities or the cgroup is not mounted. Kernel memory TCP limit discarded.',
    )
  return {
    ...(limit > 0 ? { limit } : {}),
    ...(reservation > 0 ? { reservation } : {}),
    ...(swap === undefined || noSwap ? {} : { swap }),
    ...(swappiness >= 0 && !noSwappiness ? { swappiness } : {}),
    ...(tcp > 0 && !noTcp ? { kernelTCP: tcp } : {}),
    ...(request.OomKillDisable === true && !noOom ? { disableOOMKiller: true } : {}),
  }
}

/**
 * Returns the limit for memory and swap together, as OCI expects it. As in Docker, the default is twice the memory
 * limit, and -1 means no limit.
 */
function planSwap(limit: number, memorySwap: number): number | undefined {
  if (memorySwap !== 0) return memorySwap
  return limit > 0 ? limit * 2 : undefined
}

function planCpu(request: ResourceRequest, features: CgroupFeatures, drop: Drop): OciResources['cpu'] {
  const nano = request.NanoCpus ?? 0
  const period = nano > 0 ? DEFAULT_CPU_PERIOD_US : (request.CpuPeriod ?? 0)
  const quota = nano > 0 ? Math.round((nano * DEFAULT_CPU_PERIOD_US) / 1e9) : (request.CpuQuota ?? 0)
  const shares = request.CpuShares ?? 0
  const cpus = request.CpusetCpus ?? ''
  const mems = request.CpusetMems ?? ''
  const rtRuntime = request.CpuRealtimeRuntime ?? 0
  const rtPeriod = request.CpuRealtimePeriod ?? 0
  const wantsCpu = period > 0 || quota !== 0 || shares > 0
  const noCpu =
    wantsCpu &&
    drop(
      !features.controllers.has('cpu'),
      'Your kernel does not support CPU CFS scheduler or the cgroup is not mounted. CPU limits discarded.',
    )
  const wantsSet = cpus !== '' || mems !== ''
  const noSet =
    wantsSet &&
    drop(
      !features.controllers.has('cpuset'),
      'Your kernel does not support cpuset or the cgroup is not mounted. Cpuset discarded.',
    )
  const wantsRealtime = rtRuntime > 0 || rtPeriod > 0
  const noRealtime =
    wantsRealtime &&
    drop(!features.realtime, 'Your kernel does not support CPU real-time scheduler. CPU real-time limits discarded.')
  const cpu = {
    ...(noCpu || period === 0 ? {} : { period }),
    ...(noCpu || quota === 0 ? {} : { quota }),
    ...(noCpu || shares === 0 ? {} : { shares }),
    ...(noSet || cpus === '' ? {} : { cpus }),
    ...(noSet || mems === '' ? {} : { mems }),
    ...(noRealtime || rtRuntime === 0 ? {} : { realtimeRuntime: rtRuntime }),
    ...(noRealtime || rtPeriod === 0 ? {} : { realtimePeriod: rtPeriod }),
  }
  return Object.keys(cpu).length > 0 ? cpu : undefined
}

function planBlockIo(
  request: ResourceRequest,
  features: CgroupFeatures,
  deviceNumbers: DeviceNumbers,
  drop: Drop,
): OciResources['blockIO'] {
  const weight = request.BlkioWeight ?? 0
  const weightDevices = request.BlkioWeightDevice ?? []
  const throttles = {
    throttleReadBpsDevice: request.BlkioDeviceReadBps ?? [],
    throttleWriteBpsDevice: request.BlkioDeviceWriteBps ?? [],
    throttleReadIOPSDevice: request.BlkioDeviceReadIOps ?? [],
    throttleWriteIOPSDevice: request.BlkioDeviceWriteIOps ?? [],
  }
  const asksWeight = weight > 0 || weightDevices.length > 0
  const asksThrottle = Object.values(throttles).some((list) => list.length > 0)
  if (!asksWeight && !asksThrottle) return undefined
  const controller = features.version === 2 ? 'io' : 'blkio'
  if (
    drop(
      !features.controllers.has(controller),
      'Your kernel does not support Block I/O limits or the cgroup is not mounted. Block I/O limits discarded.',
    )
  )
    return undefined
  const noWeight =
    asksWeight &&
    drop(
      !features.blkioWeight,
      'Your kernel does not support Block I/O weight or the cgroup is not mounted. Weight discarded.',
    )
  const throttled = (list: readonly ThrottleDevice[]): OciThrottle[] =>
    list.map((each) => {
      const { major, minor } = deviceNumbers(each.Path)
      return { major, minor, rate: each.Rate }
    })
  return {
    ...(noWeight || weight === 0 ? {} : { weight }),
    ...(noWeight || weightDevices.length === 0
      ? {}
      : {
          weightDevice: weightDevices.map((each) => {
            const { major, minor } = deviceNumbers(each.Path)
            return { major, minor, weight: each.Weight }
          }),
        }),
    ...Object.fromEntries(
      Object.entries(throttles)
        .filter(([, list]) => list.length > 0)
        .map(([name, list]) => [name, throttled(list)]),
    ),
  }
}
