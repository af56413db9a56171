/**
 * Computes the cgroup files to write when the limits of a running container change. Pure.
 *
 * Values are converted between cgroup versions as the OCI runtimes do it. A limit therefore has the same effect at the
 * start and later. Source: the kernel's cgroup-v1/*.rst and cgroup-v2.rst.
 */
import type { OciResources, OciThrottle } from '../oci/runtime-spec.ts'

export interface LimitWrite {
  readonly controller: string
  readonly file: string
  readonly value: string
}

const DEFAULT_CPU_PERIOD_US = 100_000

const when = <T>(
  asked: T | undefined,
  controller: string,
  file: string,
  text: (value: T) => string | number,
): readonly LimitWrite[] => (asked === undefined ? [] : [{ controller, file, value: String(text(asked)) }])
const same = <T>(value: T): T => value

/**
 * Returns the writes for cgroup version 1, in order.
 *
 * @param swapLimitBefore current limit for memory and swap together, in bytes
 */
export function version1Writes(
  { memory, cpu, pids, blockIO }: OciResources,
  unlimitedPids: boolean,
  swapLimitBefore: number,
): readonly LimitWrite[] {
  const limit = when(memory?.limit, 'memory', 'memory.limit_in_bytes', same)
  const swap = when(memory?.swap, 'memory', 'memory.memsw.limit_in_bytes', same)
  // The memory limit must never exceed the limit for memory and swap. The order therefore depends on the direction of
  // the change.
  const grows = memory?.limit !== undefined && memory.limit > swapLimitBefore
  return [
    ...(grows ? [...swap, ...limit] : [...limit, ...swap]),
    ...when(memory?.reservation, 'memory', 'memory.soft_limit_in_bytes', same),
    ...when(cpu?.period, 'cpu', 'cpu.cfs_period_us', same),
    ...when(cpu?.quota, 'cpu', 'cpu.cfs_quota_us', same),
    ...when(cpu?.shares, 'cpu', 'cpu.shares', same),
    ...when(cpu?.cpus, 'cpuset', 'cpuset.cpus', same),
    ...when(cpu?.mems, 'cpuset', 'cpuset.mems', same),
    ...pidsWrites(pids, unlimitedPids),
    ...when(blockIO?.weight, 'blkio', 'blkio.weight', same),
  ]
}

function pidsWrites(pids: OciResources['pids'], unlimited: boolean): readonly LimitWrite[] {
  return when(unlimited ? 'max' : pids?.limit, 'pids', 'pids.max', same)
}

/**
 * Returns the writes for cgroup version 2, in order.
 *
 * @param weightFile the I/O weight file that this kernel has
 */
export function version2Writes(
  { memory, cpu, pids, blockIO }: OciResources,
  unlimitedPids: boolean,
  weightFile: 'io.weight' | 'io.bfq.weight',
): readonly LimitWrite[] {
  const quota =
    cpu?.quota === undefined && cpu?.period === undefined
      ? undefined
      : `${cpu.quota === undefined || cpu.quota < 0 ? 'max' : cpu.quota} ${cpu.period ?? DEFAULT_CPU_PERIOD_US}`
  return [
    ...when(memory?.limit, 'memory', 'memory.max', bytesOrMax),
    // Version 1 limits memory and swap together, version 2 limits swap alone.
    ...when(memory?.swap, 'memory', 'memory.swap.max', (swap) =>
      swap < 0 ? 'max' : Math.max(0, swap - (memory?.limit ?? 0)),
    ),
    ...when(memory?.reservation, 'memory', 'memory.low', bytesOrMax),
    ...when(quota, 'cpu', 'cpu.max', same),
    ...when(cpu?.shares, 'cpu', 'cpu.weight', weightOfShares),
    ...when(cpu?.cpus, 'cpuset', 'cpuset.cpus', same),
    ...when(cpu?.mems, 'cpuset', 'cpuset.mems', same),
    ...pidsWrites(pids, unlimitedPids),
    // `io.bfq.weight` accepts 1 to 1000, which includes version 1's range of 10 to 1000. `io.weight` accepts 1 to
    // 10000.
    ...when(blockIO?.weight, 'io', weightFile, (weight) =>
      weightFile === 'io.bfq.weight' ? weight : `default ${weightOfBlockIo(weight)}`,
    ),
  ]
}

const THROTTLES = [
  { field: 'throttleReadBpsDevice', version1File: 'blkio.throttle.read_bps_device', version2Key: 'rbps' },
  { field: 'throttleWriteBpsDevice', version1File: 'blkio.throttle.write_bps_device', version2Key: 'wbps' },
  { field: 'throttleReadIOPSDevice', version1File: 'blkio.throttle.read_iops_device', version2Key: 'riops' },
  { field: 'throttleWriteIOPSDevice', version1File: 'blkio.throttle.write_iops_device', version2Key: 'wiops' },
] as const

/**
 * Returns the writes that set the limits of single block devices, and remove the limits of all other devices.
 *
 * @param read returns the content of one of the cgroup's files, or undefined if the kernel does not have it
 */
export function deviceLimitWrites(
  { blockIO }: OciResources,
  version: 1 | 2,
  read: (controller: string, file: string) => string | undefined,
): readonly LimitWrite[] {
  const controller = version === 1 ? 'blkio' : 'io'
  // The rate 0 means no limit.
  const replace = (
    file: string,
    desired: readonly OciThrottle[],
    text: (rate: number) => string | number,
  ): readonly LimitWrite[] => {
    const rates = new Map(
      read(controller, file)
        ?.match(/^\d+:\d+/gm)
        ?.map((device) => [device, 0]),
    )
    for (const { major, minor, rate } of desired) rates.set(`${major}:${minor}`, rate)
    return [...rates].map(([device, rate]) => ({ controller, file, value: `${device} ${text(rate)}` }))
  }
  const throttles = THROTTLES.flatMap(({ field, version1File, version2Key }) =>
    version === 1
      ? replace(version1File, blockIO?.[field] ?? [], same)
      : replace('io.max', blockIO?.[field] ?? [], (rate) => `${version2Key}=${rate || 'max'}`),
  )
  const weights = (blockIO?.weightDevice ?? []).map(({ weight, ...device }) => ({ ...device, rate: weight }))
  const weightFile = version === 1 ? 'blkio.bfq.weight_device' : 'io.bfq.weight'
  return [...throttles, ...replace(weightFile, weights, (weight) => weight || 'default')]
}

function bytesOrMax(bytes: number): string | number {
  return bytes < 0 ? 'max' : bytes
}

/** Converts shares of version 1 (2–262144) to weights of version 2 (1–10000). */
function weightOfShares(shares: number): number {
  return 1 + Math.floor(((shares - 2) * 9999) / 262142)
}

/** Converts I/O weights of version 1 (10–1000) to weights of version 2 (1–10000). */
function weightOfBlockIo(weight: number): number {
  return 1 + Math.floor(((weight - 10) * 9999) / 990)
}
