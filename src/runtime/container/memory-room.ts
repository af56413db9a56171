/** Measures how much more memory containers can take before the kernel kills one. */
import { readFileSync } from 'node:fs'
import { totalmem } from 'node:os'
import type { Cgroups } from './cgroups.ts'
import { machineMemory, readMemoryLimit } from './memory.ts'
import { readHeldMemory } from './stats.ts'

/**
 * Returns the memory of all containers together, and its free part. Both include swap. Either the limit of the
 * containers' parent or the machine may run out first.
 */
export function readMemoryRoom(
  cgroups: Cgroups,
  parent: string,
): { readonly totalBytes: number; readonly freeBytes: number } {
  const meminfo = readFileSync('/proc/meminfo', 'latin1')
  const bytes = (name: string): number => Number(new RegExp(`^${name}: +(\\d+)`, 'm').exec(meminfo)?.[1] ?? 0) * 1_024
  const machineBytes = machineMemory(cgroups)
  const limitBytes = Math.min(machineBytes, readMemoryLimit(cgroups, parent))
  const freeBytes = Math.min(
    bytes('MemAvailable'),
    limitBytes - readHeldMemory(cgroups, parent).residentBytes,
    machineBytes < totalmem() ? machineBytes - readHeldMemory(cgroups, '/').residentBytes : Infinity,
  )
  if (bytes('SwapTotal') === 0 || !maySwap(cgroups, parent)) return { totalBytes: limitBytes, freeBytes }
  // A page in the swap cache is both in memory and in swap, and the kernel can free either copy.
  return { totalBytes: limitBytes + bytes('SwapTotal'), freeBytes: freeBytes + bytes('SwapFree') + bytes('SwapCached') }
}

/** With a swappiness of 0, a cgroup at its limit gets an OOM kill although swap is free. */
function maySwap(cgroups: Cgroups, cgroup: string): boolean {
  if (cgroups.version === 1) return Number(cgroups.read('memory', cgroup, 'memory.swappiness')) !== 0
  const isForbidden = ['/', cgroup].some((each) => Number(cgroups.read('memory', each, 'memory.swap.max')) === 0)
  return !isForbidden && Number(readFileSync('/proc/sys/vm/swappiness', 'latin1')) !== 0
}

/**
 * Returns the highest use of a cgroup that the kernel has seen, minus its present page cache. That is too much if cache
 * was dropped since then. Returns 0 with version 2 before Linux 5.19.
 */
export function readMemoryPeak(cgroups: Cgroups, cgroup: string): number {
  const read = (version2: string, version1: string): number =>
    Number(cgroups.read('memory', cgroup, cgroups.version === 2 ? version2 : version1) ?? 0)
  const cacheBytes = read('memory.current', 'memory.usage_in_bytes') - readHeldMemory(cgroups, cgroup).residentBytes
  return Math.max(0, read('memory.peak', 'memory.max_usage_in_bytes') - cacheBytes)
}
