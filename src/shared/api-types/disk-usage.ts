/** Engine API: the totals of `GET /system/df`. Daemons compute them since version 1.52, and clients did before. */
import type { DiskUsage } from './system.ts'

/** Sizes are in bytes. */
export interface UsageTotals {
  readonly TotalCount: number
  readonly ActiveCount: number
  readonly TotalSize: number
  readonly Reclaimable: number
}

/** dockerd sends null for an empty list. */
export type DiskUsageReply = { readonly [Key in keyof DiskUsage]?: DiskUsage[Key] | null }

export function usageTotals(
  usage: DiskUsageReply,
): Readonly<Record<'images' | 'containers' | 'volumes' | 'buildCache', UsageTotals>> {
  const images = computeTotals(
    usage.Images,
    ({ Containers }) => Containers > 0,
    ({ Size, SharedSize }) => Size - SharedSize,
  )
  return {
    // Shared layers do not count as reclaimable, because an image in use may need them.
    images: { ...images, TotalSize: usage.LayersSize ?? 0 },
    containers: computeTotals(
      usage.Containers,
      ({ State }) => ['running', 'paused', 'restarting'].includes(State),
      ({ SizeRw = 0 }) => SizeRw,
    ),
    // The size is -1 if the volume's driver does not know it.
    volumes: computeTotals(
      usage.Volumes,
      ({ UsageData }) => UsageData.RefCount > 0,
      ({ UsageData }) => Math.max(0, UsageData.Size),
    ),
    // Shared files are counted with their image.
    buildCache: computeTotals(
      usage.BuildCache,
      ({ InUse }) => InUse,
      ({ Shared, Size }) => (Shared ? 0 : Size),
    ),
  }
}

function computeTotals<T>(
  items: readonly T[] | null | undefined,
  isActive: (item: T) => boolean,
  sizeOf: (item: T) => number,
): UsageTotals {
  const all = items ?? []
  const unused = all.filter((item) => !isActive(item))
  const sum = (list: readonly T[]): number => list.reduce((total, item) => total + sizeOf(item), 0)
  return {
    TotalCount: all.length,
    ActiveCount: all.length - unused.length,
    TotalSize: sum(all),
    Reclaimable: sum(unused),
  }
}
