/** The node resources that a build may use. docs/reference/build.md lists the limits. */
import { statfsSync } from 'node:fs'
import type { Node, StoredUser } from '../../../proto/gen/objects.ts'
import { limitsOf } from '../../shared/access/index.ts'
import type { HostConfig } from '../../shared/api-types/containers.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { deadlineExceeded, resourceExhausted } from '../../shared/base/errors.ts'
import type { BuildOrder } from '../../shared/peer/calls/builds.ts'
import { formatMebibytes } from '../../shared/base/units.ts'

type BuildLimits = BuildOrder['limits']

/** Compilers need much memory for a short time. If the node runs out, the kernel kills the build first. */
const MEMORY_SHARE = 0.75
const CPU_SHARE = 0.75
const DISK_BYTES = 20 * 2 ** 30
const TIME_MS = 3_600_000
const MAX_PROCESSES = 4_096
/** A tenth of the default, so that tasks and the manager get the CPU first. */
const CPU_WEIGHT = 102
/** A fast disk writes 200 MB in this time. */
const DISK_CHECK_MS = 100

export function computeLimits({ description }: Node, deployer: StoredUser | undefined): BuildLimits {
  const { memoryBytes = 0, nanoCpus = 0 } = description?.resources ?? {}
  const own = deployer && limitsOf(deployer)
  const forTasks = memoryBytes - (description?.reservedMemoryBytes ?? 0)
  return {
    memoryBytes: Math.floor(Math.min(forTasks * MEMORY_SHARE, own?.memoryBytes ?? Infinity)),
    nanoCpus: Math.floor(Math.min(nanoCpus * CPU_SHARE, own?.nanoCpus ?? Infinity)),
    diskBytes: own?.imageBytes ?? DISK_BYTES,
    timeMs: TIME_MS,
  }
}

/** Returns the settings of the containers that execute RUN. */
export function toHostConfig({ limits, extraHosts, shmBytes }: BuildOrder, network: string): Partial<HostConfig> {
  return {
    NetworkMode: network,
    Memory: limits.memoryBytes,
    MemorySwap: limits.memoryBytes,
    NanoCpus: limits.nanoCpus,
    CpuShares: CPU_WEIGHT,
    PidsLimit: MAX_PROCESSES,
    OomScoreAdj: 1_000,
    // `fallocate` fills a disk faster than any check can see.
    Ulimits: [{ Name: 'fsize', Soft: limits.diskBytes, Hard: limits.diskBytes }],
    // The output may have secrets in it, and has no limit.
    LogConfig: { Type: 'none', Config: {} },
    ExtraHosts: extraHosts,
    ...(shmBytes > 0 && { ShmSize: shmBytes }),
  }
}

/**
 * Returns a signal that aborts when a build has used up its time or its disk space. overlayfs has no quotas, so this
 * watches the disk's free space. Other writers count too. The builder itself guards the node's reserve.
 */
export function watchLimits(clock: Clock, directory: string, { diskBytes, timeMs }: BuildLimits) {
  const abort = new AbortController()
  const measureFree = (): number => {
    const { bavail, bsize } = statfsSync(directory)
    return bavail * bsize
  }
  const freeAtStart = measureFree()
  const checkDisk = (): void => {
    if (freeAtStart - measureFree() > diskBytes)
      abort.abort(resourceExhausted('build-too-large', `it has written more than ${formatMebibytes(diskBytes)}`))
  }
  const timers = [
    clock.every(DISK_CHECK_MS, checkDisk),
    clock.after(timeMs, () =>
      abort.abort(deadlineExceeded('build-timeout', `it took more than ${timeMs / 60_000} minutes`)),
    ),
  ]
  return {
    signal: abort.signal,
    [Symbol.dispose](): void {
      for (const timer of timers) timer.clear()
    },
  }
}
