/**
 * Decides what a node evicts when it needs disk space, and in which order. Pure. src/daemon/disk/collection.ts carries
 * the plans out, and docs/design/disk.md gives the reasons.
 */
import { computeRoom, computeThreshold, DISK_LIMITS, findLack } from '../base/disk-limits.ts'
import type { Amount, Space, SpaceLimit } from '../base/disk-limits.ts'

/** `rankForDeletion` says which points have which rank. The loss of one of the last two ranks raises an alert. */
export const POINT_RANKS = [
  'old-periodic-points',
  'best-effort-points',
  'restore-points',
  'last-best-effort-points',
  'protected-points',
] as const
export type PointRank = (typeof POINT_RANKS)[number]

/** The first kind is evicted first. A preview is only stopped. */
export const SPARE_KINDS = [
  'ended-tasks',
  'unpacked-layers',
  'uploads',
  'build-caches',
  'unused-images',
  'moved-volumes',
  'old-releases',
  'previews',
  'old-logs',
  ...POINT_RANKS,
] as const
export type SpareKind = (typeof SPARE_KINDS)[number]

/** The data root, the local volumes, and the pool of replicated ones. The first two usually share a file system. */
export type Place = 'root' | 'disk' | 'pool'

export interface EvictionPlan {
  /** For the log, as a clause. */
  readonly reason: string
  readonly place: Place
  /** In the order of their eviction. */
  readonly kinds: readonly SpareKind[]
  /** Younger leftovers of tasks stay. */
  readonly minAgeMs: number
  /** The stack that takes the space. Within each rank, its points are evicted first. */
  readonly stack?: string | undefined
  /** Returns how many bytes this kind should still free. */
  computeLack(space: Space, kind: SpareKind): number
}

/** These kinds are no longer needed, so they are evicted even while a large disk has `PLENTY_BYTES` free. */
const LEFTOVERS: readonly SpareKind[] = ['ended-tasks', 'unused-images']
/** Just above `DISK_LIMITS.short`. */
const PLENTY_BYTES = 12e9
/**
 * A cleanup frees this much beyond `--collect-at`, so that the next cleanup has nothing to do. A retry gets the same
 * amount of extra room.
 */
const MARGIN_PERCENT = 5
const MAX_RETRY_BYTES = 5e9
/**
 * Younger leftovers may still be needed: an image whose container is not created yet, or a task that a user inspects.
 */
const MIN_AGE_MS = 10 * 60_000
/** At this disk use, even logs may soon fail to be written. */
const URGENT_PERCENT = 95
const MIN_AGE_WHEN_URGENT_MS = 60_000
/** Less than this share of `DISK_LIMITS.critical` neither causes a shortage nor ends one. */
const NEGLIGIBLE_SHARE = 0.1

const toBytes = ({ totalBytes }: Space, percent: number): number => (totalBytes * percent) / 100
const upTo = (last: SpareKind): readonly SpareKind[] => SPARE_KINDS.slice(0, SPARE_KINDS.indexOf(last) + 1)

/** Stopping a preview makes no room. It only keeps a shortage from growing. */
const deletableUpTo = (last: SpareKind): readonly SpareKind[] => upTo(last).filter((kind) => kind !== 'previews')

function untilFits(bytes: number, limit: SpaceLimit): Pick<EvictionPlan, 'minAgeMs' | 'computeLack'> {
  return { minAgeMs: MIN_AGE_WHEN_URGENT_MS, computeLack: (space) => bytes - computeRoom(space, limit) }
}

/** Returns true if the disk is about as full as a cleanup leaves it. More spare data would only push other data out. */
export function isCrowded(space: Space, atPercent: number): boolean {
  return (
    atPercent > 0 && space.freeBytes < Math.min(toBytes(space, 100 - atPercent + 3 * MARGIN_PERCENT), 2 * PLENTY_BYTES)
  )
}

/**
 * Brings the disk below `--collect-at`. Logs and the data of volumes cannot be made again, so they wait for a real
 * need.
 */
export function planCleanup(before: Space, atPercent: number): EvictionPlan {
  const isDue = before.freeBytes <= toBytes(before, 100 - atPercent)
  const targetBytes = toBytes(before, 100 - atPercent + MARGIN_PERCENT)
  return {
    reason: `the disk is ${atPercent} % full`,
    place: 'root',
    kinds: isDue ? upTo('old-releases').filter((kind) => kind !== 'moved-volumes') : [],
    minAgeMs: before.freeBytes <= toBytes(before, 100 - URGENT_PERCENT) ? MIN_AGE_WHEN_URGENT_MS : MIN_AGE_MS,
    computeLack: ({ freeBytes }, kind) =>
      (LEFTOVERS.includes(kind) ? targetBytes : Math.min(targetBytes, PLENTY_BYTES)) - freeBytes,
  }
}

/** A preview evicts nothing that cannot be made again, except the images of old releases. */
export function planForBuild(bytes: number, isPreview = false): EvictionPlan {
  return {
    reason: 'a build or an upload needs space',
    place: 'root',
    kinds: deletableUpTo(isPreview ? 'old-releases' : 'restore-points'),
    ...untilFits(bytes, isPreview ? DISK_LIMITS.short : DISK_LIMITS.builds),
  }
}

/** Gives work that has failed on a full disk more room than it had `before`. */
export function planForRetry(before: Space, isPreview: boolean): EvictionPlan {
  const targetBytes = before.freeBytes + Math.min(toBytes(before, MARGIN_PERCENT), MAX_RETRY_BYTES)
  return {
    ...planForBuild(0, isPreview),
    reason: 'an image did not fit',
    computeLack: ({ freeBytes }) => targetBytes - freeBytes,
  }
}

export interface CopyNeed extends Pick<EvictionPlan, 'stack'> {
  readonly purpose: keyof typeof COPY_TERMS
  readonly place: Place
  readonly bytes: number
}

/** How far a copy may fill the disk, and the last kind that it may evict. */
export const COPY_TERMS = {
  'periodic point': { limit: DISK_LIMITS.periodic, last: 'old-periodic-points' },
  'best-effort point': { limit: DISK_LIMITS.short, last: 'best-effort-points' },
  'manual point': { limit: DISK_LIMITS.short, last: 'restore-points' },
  // A release stops without its restore point, so points that nobody has asked for must not block it.
  'restore point': { limit: DISK_LIMITS.short, last: 'last-best-effort-points' },
  // A user waits for a restore, so it may fill the disk further than a precaution may.
  'restore or backup': { limit: DISK_LIMITS.copies, last: 'restore-points' },
  // For a preview or a staging stack. The copy is permanent, so it must not make space short either.
  'data copy': { limit: DISK_LIMITS.short, last: 'old-releases' },
  // For the test of a backup.
  'test copy': { limit: DISK_LIMITS.copies, last: 'old-periodic-points' },
  move: { limit: DISK_LIMITS.moves, last: 'restore-points' },
} as const satisfies Record<string, { limit: SpaceLimit; last: SpareKind }>

/** Returns how many bytes must be freed for a copy; 0 or less if it fits. */
export const computeCopyLack = ({ purpose, bytes }: CopyNeed, space: Space): number =>
  bytes - computeRoom(space, COPY_TERMS[purpose].limit)

/**
 * Makes room for a copy. If it would not fit anyway, nothing irreplaceable is evicted.
 *
 * @param spareBytes how much the kinds up to `last` can free. It does not count unused images, so a restore tries those
 */
export function planForCopy(need: CopyNeed, space: Space, spareBytes: number, last: SpareKind): EvictionPlan {
  const { purpose, place, bytes, stack } = need
  const whenTooLarge = purpose === 'restore or backup' || purpose === 'move' ? upTo('moved-volumes') : []
  // Periodic points are created all day. Over time, they would evict every cache and old release.
  const allowed = deletableUpTo(last)
    .filter((kind) => upTo(COPY_TERMS[purpose].last).includes(kind))
    .filter((kind) => purpose !== 'periodic point' || kind === 'old-periodic-points')
  const kinds = computeCopyLack(need, space) <= spareBytes ? allowed : whenTooLarge
  return { reason: `a ${purpose} needs space`, place, kinds, stack, ...untilFits(bytes, COPY_TERMS[purpose].limit) }
}

/**
 * A backup, or a look into old data, must not evict restore points only because its copy makes space short for a while.
 */
export function isLastingShortage(space: Space, temporaryBytes: number): boolean {
  const afterwards = { ...space, freeBytes: space.freeBytes + temporaryBytes }
  return (findLack(space, DISK_LIMITS.copies) ?? findLack(afterwards, DISK_LIMITS.short)) !== undefined
}

/** Ends a shortage that no work of the node has asked for. @param last the last kind that may be evicted */
export function planForShortage(place: Place, last: Exclude<SpareKind, 'protected-points'>): EvictionPlan {
  return { reason: 'space is short', place, kinds: upTo(last), ...untilFits(0, DISK_LIMITS.short) }
}

/** The old copies of moved volumes must not cause a warning in `essaim status`. */
export function planForMovedCopies(): EvictionPlan {
  return {
    reason: 'the disk is filling up',
    place: 'disk',
    kinds: ['moved-volumes'],
    ...untilFits(0, DISK_LIMITS.fillingUp),
  }
}

/** Every database grows a little, and that does not cause a shortage. */
const MIN_GROWTH_BYTES = 16e6

/** Returns the stack whose volumes have grown most; undefined if none has grown much. */
export function findGrowingStack(
  volumes: readonly { readonly stack: string; readonly grownBytes: number }[],
): string | undefined {
  const byStack = new Map<string, number>()
  for (const { stack, grownBytes } of volumes) byStack.set(stack, (byStack.get(stack) ?? 0) + grownBytes)
  const [largest] = [...byStack].filter(([, bytes]) => bytes >= MIN_GROWTH_BYTES).sort(([, a], [, b]) => b - a)
  return largest?.[0]
}

/** The state of a place at one time. Comparing two baselines shows who has used its space. */
export interface Baseline {
  readonly freeBytes: number
  /** The size of the volumes in this place, except the volumes of previews. */
  readonly liveBytes: number
}

/** Returns true if space is critical and has halved. Only then is it worth measuring the volumes. */
export const isRunningOut = (before: Baseline, space: Space): boolean =>
  computeRoom(space, DISK_LIMITS.critical) < 0 && before.freeBytes > 2 * space.freeBytes

/** Protected points are evicted only if the growth of live data explains at least half of the lost space. */
export function planForLiveData(place: Place, before: Baseline, now: Baseline): EvictionPlan {
  const isCause = now.liveBytes - before.liveBytes >= (before.freeBytes - now.freeBytes) / 2
  return {
    reason: 'live data needs the space',
    place,
    kinds: isCause ? SPARE_KINDS : [],
    ...untilFits(0, DISK_LIMITS.critical),
  }
}

/**
 * Returns the pieces that matter for a shortage, in their order. It leaves out the smallest ones, as long as their sum
 * is negligible. Evicting those would not help, and they are not to blame.
 */
export function listSignificant<Piece extends Amount>(pieces: readonly Piece[], space: Space): readonly Piece[] {
  const unit = findLack(space, DISK_LIMITS.critical) ?? findLack(space, DISK_LIMITS.short) ?? 'bytes'
  let allowance = computeThreshold(space, DISK_LIMITS.critical)[unit] * NEGLIGIBLE_SHARE
  const significant = new Set<Piece>()
  for (const piece of pieces.toSorted((a, b) => a[unit] - b[unit])) {
    allowance -= piece[unit]
    if (allowance < 0) significant.add(piece)
  }
  return pieces.filter((piece) => significant.has(piece))
}

/** Returns true if a preview must not run. The amount that it may write shrinks with the free space. */
export function causesShortage(written: Amount, space: Space): boolean {
  const unit = findLack(space, DISK_LIMITS.short)
  if (unit === undefined || listSignificant([written], space).length === 0) return false
  const free = unit === 'bytes' ? space.freeBytes : (space.freeInodes ?? 0)
  return written[unit] >= Math.min(free, computeThreshold(space, DISK_LIMITS.critical)[unit])
}
