/** Samples a container's resource usage from its cgroups and its network namespace. */
import { readdirSync, readFileSync } from 'node:fs'
import { cpus, freemem, totalmem } from 'node:os'
import type { BlkioStatEntry, ContainerStats, CpuStats, InterfaceStats } from '../../shared/api-types/containers.ts'
import { pathExists, readKernelFile } from '../../shared/base/read-state.ts'
import { withoutCache, type HeldMemory, type ResourceCounters } from '../../shared/base/resource-counters.ts'
import { Cgroups } from './cgroups.ts'
import { machineMemory } from './memory.ts'

const NEVER = '0001-01-01T00:00:00Z'
const NO_CPU: CpuStats = {
  cpu_usage: { total_usage: 0, usage_in_kernelmode: 0, usage_in_usermode: 0 },
  throttling_data: { periods: 0, throttled_periods: 0, throttled_time: 0 },
}
const NO_BLKIO: ContainerStats['blkio_stats'] = {
  io_service_bytes_recursive: null,
  io_serviced_recursive: null,
  io_queue_recursive: null,
  io_service_time_recursive: null,
  io_wait_time_recursive: null,
  io_merged_recursive: null,
  io_time_recursive: null,
  sectors_recursive: null,
}
/**
 * Page-aligned limit that an unlimited memory cgroup reports on 64-bit machines. The machine's memory is then the
 * limit.
 */
const UNLIMITED = 9_223_372_036_854_771_712
const NS_PER_TICK = 10_000_000
const NS_PER_US = 1000

/** Returns the sample of a container that does not run: zeros, as in Docker. */
export function idleSample(id: string, name: string): ContainerStats {
  return {
    name,
    os_type: 'linux',
    id,
    read: NEVER,
    preread: NEVER,
    pids_stats: {},
    blkio_stats: NO_BLKIO,
    num_procs: 0,
    storage_stats: {},
    cpu_stats: NO_CPU,
    precpu_stats: NO_CPU,
    memory_stats: {},
  }
}

/**
 * Returns a container's current usage for `GET /containers/{id}/stats`. The fields of the previous sample are empty.
 *
 * @param identity `pid` is a process in the container's network namespace; undefined when the container uses the host's
 * @param readAt current time in RFC 3339
 */
export function sample(
  cgroups: Cgroups,
  cgroup: string,
  identity: { readonly id: string; readonly name: string; readonly pid: number | undefined },
  readAt: string,
): ContainerStats {
  const networks = identity.pid === undefined ? undefined : readInterfaces(identity.pid)
  return {
    name: identity.name,
    os_type: 'linux',
    id: identity.id,
    read: readAt,
    preread: NEVER,
    pids_stats: readPids(cgroups, cgroup),
    blkio_stats: { ...NO_BLKIO, ...readBlockIo(cgroups, cgroup) },
    num_procs: 0,
    storage_stats: {},
    cpu_stats: readCpu(cgroups, cgroup),
    precpu_stats: NO_CPU,
    memory_stats: readMemory(cgroups, cgroup),
    ...(networks === undefined ? {} : { networks }),
  }
}

function parseNumber(text: string | undefined): number | undefined {
  const value = Number(text?.trim())
  return text === undefined || Number.isNaN(value) ? undefined : value
}

function table(text: string | undefined): Readonly<Record<string, number>> {
  return Object.fromEntries(
    (text ?? '')
      .trim()
      .split('\n')
      .filter((line) => line !== '')
      .map((line) => {
        const [key = '', value = '0'] = line.split(' ')
        return [key, Number(value)]
      }),
  )
}

function readCpu(cgroups: Cgroups, cgroup: string): CpuStats {
  const common = { system_cpu_usage: systemCpuNs(), online_cpus: cpus().length }
  const throttle = table(cgroups.read('cpu', cgroup, 'cpu.stat'))
  if (cgroups.version === 2) {
    return {
      cpu_usage: {
        total_usage: (throttle['usage_usec'] ?? 0) * NS_PER_US,
        usage_in_kernelmode: (throttle['system_usec'] ?? 0) * NS_PER_US,
        usage_in_usermode: (throttle['user_usec'] ?? 0) * NS_PER_US,
      },
      ...common,
      throttling_data: {
        periods: throttle['nr_periods'] ?? 0,
        throttled_periods: throttle['nr_throttled'] ?? 0,
        throttled_time: (throttle['throttled_usec'] ?? 0) * NS_PER_US,
      },
    }
  }
  const modes = table(cgroups.read('cpuacct', cgroup, 'cpuacct.stat'))
  const perCpu = cgroups.read('cpuacct', cgroup, 'cpuacct.usage_percpu')
  return {
    cpu_usage: {
      total_usage: parseNumber(cgroups.read('cpuacct', cgroup, 'cpuacct.usage')) ?? 0,
      ...(perCpu === undefined ? {} : { percpu_usage: perCpu.trim().split(/\s+/).map(Number) }),
      usage_in_kernelmode: (modes['system'] ?? 0) * NS_PER_TICK,
      usage_in_usermode: (modes['user'] ?? 0) * NS_PER_TICK,
    },
    ...common,
    throttling_data: {
      periods: throttle['nr_periods'] ?? 0,
      throttled_periods: throttle['nr_throttled'] ?? 0,
      throttled_time: throttle['throttled_time'] ?? 0,
    },
  }
}

function systemCpuNs(): number {
  const fields = (readFileSync('/proc/stat', 'utf8').split('\n')[0] ?? '').trim().split(/\s+/).slice(1, 8).map(Number)
  return fields.reduce((sum, ticks) => sum + ticks, 0) * NS_PER_TICK
}

function readMemory(cgroups: Cgroups, cgroup: string): ContainerStats['memory_stats'] {
  const version2 = cgroups.version === 2
  const usage = parseNumber(cgroups.read('memory', cgroup, version2 ? 'memory.current' : 'memory.usage_in_bytes'))
  if (usage === undefined) return {}
  const limit = parseNumber(cgroups.read('memory', cgroup, version2 ? 'memory.max' : 'memory.limit_in_bytes'))
  const max = parseNumber(cgroups.read('memory', cgroup, version2 ? 'memory.peak' : 'memory.max_usage_in_bytes'))
  const failures = version2
    ? table(cgroups.read('memory', cgroup, 'memory.events'))['max']
    : parseNumber(cgroups.read('memory', cgroup, 'memory.failcnt'))
  return {
    usage,
    ...(max === undefined ? {} : { max_usage: max }),
    stats: table(cgroups.read('memory', cgroup, 'memory.stat')),
    ...(failures === undefined ? {} : { failcnt: failures }),
    limit: limit === undefined || limit >= UNLIMITED ? machineMemory(cgroups) : limit,
  }
}

function readPids(cgroups: Cgroups, cgroup: string): ContainerStats['pids_stats'] {
  const current = parseNumber(cgroups.read('pids', cgroup, 'pids.current'))
  const limit = parseNumber(cgroups.read('pids', cgroup, 'pids.max'))
  return { ...(current === undefined ? {} : { current }), ...(limit === undefined ? {} : { limit }) }
}

function readBlockIo(cgroups: Cgroups, cgroup: string): Partial<ContainerStats['blkio_stats']> {
  if (cgroups.version === 2) return blockIoOfVersion2(cgroups.read('io', cgroup, 'io.stat') ?? '')
  return {
    io_service_bytes_recursive: blkioEntries(
      cgroups.read('blkio', cgroup, 'blkio.throttle.io_service_bytes_recursive') ??
        cgroups.read('blkio', cgroup, 'blkio.throttle.io_service_bytes'),
    ),
    io_serviced_recursive: blkioEntries(
      cgroups.read('blkio', cgroup, 'blkio.throttle.io_serviced_recursive') ??
        cgroups.read('blkio', cgroup, 'blkio.throttle.io_serviced'),
    ),
  }
}

function blkioEntries(text: string | undefined): readonly BlkioStatEntry[] {
  return [...(text ?? '').matchAll(/^(\d+):(\d+) (\w+) (\d+)$/gm)].map(([, major, minor, op = '', value]) => ({
    major: Number(major),
    minor: Number(minor),
    op: op.toLowerCase(),
    value: Number(value),
  }))
}

function blockIoOfVersion2(text: string): Partial<ContainerStats['blkio_stats']> {
  const bytes: BlkioStatEntry[] = []
  const operations: BlkioStatEntry[] = []
  for (const line of text.trim().split('\n')) {
    const [device = '', ...pairs] = line.split(' ')
    const [major, minor] = device.split(':').map(Number)
    if (major === undefined || minor === undefined) continue
    for (const pair of pairs) {
      const [key, value] = pair.split('=')
      const entry = { major, minor, value: Number(value) }
      if (key === 'rbytes' || key === 'wbytes') bytes.push({ ...entry, op: key === 'rbytes' ? 'read' : 'write' })
      if (key === 'rios' || key === 'wios') operations.push({ ...entry, op: key === 'rios' ? 'read' : 'write' })
    }
  }
  return { io_service_bytes_recursive: bytes, io_serviced_recursive: operations }
}

function readInterfaces(pid: number): Readonly<Record<string, InterfaceStats>> | undefined {
  const text = readKernelFile(`/proc/${pid}/net/dev`)
  if (text === undefined) return undefined
  const entries = [...text.matchAll(/^\s*([^\s:]+):\s*(.+)$/gm)]
    .filter(([, name]) => name !== 'lo')
    .map(([, name = '', rest = '']): [string, InterfaceStats] => {
      const [
        rxBytes = 0,
        rxPackets = 0,
        rxErrors = 0,
        rxDropped = 0,
        ,
        ,
        ,
        ,
        txBytes = 0,
        txPackets = 0,
        txErrors = 0,
        txDropped = 0,
      ] = rest.trim().split(/\s+/).map(Number)
      return [
        name,
        {
          rx_bytes: rxBytes,
          rx_packets: rxPackets,
          rx_errors: rxErrors,
          rx_dropped: rxDropped,
          tx_bytes: txBytes,
          tx_packets: txPackets,
          tx_errors: txErrors,
          tx_dropped: txDropped,
        },
      ]
    })
  return Object.fromEntries(entries)
}

/** Returns the bytes that a cgroup uses, without cache. */
export function readMemoryUse(cgroups: Cgroups, cgroup: string): number {
  return readHeldMemory(cgroups, cgroup).memoryBytes
}

/**
 * Returns the memory of a cgroup that the kernel cannot drop, and the figure for the metrics. All are 0 if it is gone.
 */
export function readHeldMemory(cgroups: Cgroups, cgroup: string): HeldMemory & Pick<ResourceCounters, 'memoryBytes'> {
  const usage = cgroups.read('memory', cgroup, cgroups.version === 2 ? 'memory.current' : 'memory.usage_in_bytes')
  const stat = table(cgroups.read('memory', cgroup, 'memory.stat'))
  const bytes = (name: string): number => stat[name] ?? 0
  const memoryBytes = withoutCache(Number(usage ?? 0), stat)
  if (cgroups.version === 1) {
    // Version 1 does not say which kernel memory is reclaimable. Most of it is, so none counts.
    const residentBytes = bytes('total_active_anon') + bytes('total_inactive_anon') + bytes('total_unevictable')
    return { memoryBytes, residentBytes, swappedBytes: bytes('total_swap') }
  }
  // Pages in the swap cache are also resident.
  const swappedBytes = Number(cgroups.read('memory', cgroup, 'memory.swap.current') ?? 0) - bytes('swapcached')
  return { memoryBytes, residentBytes: memoryBytes, swappedBytes: Math.max(0, swappedBytes) }
}

/** Returns the bytes that are available on this machine. If it is itself a container, its limit counts. */
export function freeMemory(cgroups = Cgroups.read()): number {
  const limit = machineMemory(cgroups)
  return Math.min(freemem(), limit < totalmem() ? limit - readMemoryUse(cgroups, '/') : Infinity)
}

const sumMatches = (text: string | undefined, pattern: RegExp): number =>
  [...(text ?? '').matchAll(pattern)].reduce((sum, [, value]) => sum + Number(value), 0)

/** By `major:minor`. */
const stackedDevices = new Map<string, boolean>()

function isStacked(device: string): boolean {
  const directory = `/sys/dev/block/${device}`
  const stacked =
    stackedDevices.get(device) ??
    (pathExists(`${directory}/loop`) ||
      (pathExists(`${directory}/slaves`) && readdirSync(`${directory}/slaves`).length > 0))
  stackedDevices.set(device, stacked)
  return stacked
}

/**
 * Leaves out the rows of LVM, RAID and loop devices, because the kernel counts their bytes again on the disks below.
 */
function withoutStacked(text = ''): string {
  const rows = [...text.matchAll(/^(\d+:\d+) .*/gm)].filter(([, device = '']) => !isStacked(device))
  return rows.length === 0 ? text : rows.map(([row]) => row).join('\n')
}

/**
 * Returns a container's main counters, from fewer files than `sample` reads. Undefined if its cgroup is gone.
 *
 * @param pid as for `sample`
 */
export function readCounters(
  cgroups: Cgroups,
  cgroup: string,
  pid: number | undefined,
): (ResourceCounters & HeldMemory) | undefined {
  const version2 = cgroups.version === 2
  const cpu = cgroups.read(version2 ? 'cpu' : 'cpuacct', cgroup, version2 ? 'cpu.stat' : 'cpuacct.usage')
  if (cpu === undefined) return undefined
  const io = withoutStacked(
    cgroups.read('blkio', cgroup, version2 ? 'io.stat' : 'blkio.throttle.io_service_bytes_recursive'),
  )
  const interfaces = Object.values((pid === undefined ? undefined : readInterfaces(pid)) ?? {})
  return {
    cpuUs: version2 ? sumMatches(cpu, /^usage_usec (\d+)/gm) : Number(cpu) / NS_PER_US,
    ...readHeldMemory(cgroups, cgroup),
    readBytes: sumMatches(io, / (?:rbytes=|Read )(\d+)/g),
    writtenBytes: sumMatches(io, / (?:wbytes=|Write )(\d+)/g),
    receivedBytes: interfaces.reduce((sum, each) => sum + each.rx_bytes, 0),
    sentBytes: interfaces.reduce((sum, each) => sum + each.tx_bytes, 0),
  }
}
